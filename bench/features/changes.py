"""How well "What changed?" finds faults that are inserted into real logs.

    changes FILE… [--lines 5000] [--selected 0.2] [--periods 20]

The files are those of `real_logs.py`. A period is `--lines` consecutive lines. It has
no gap above `--gap`, and gaps above 10 s are closed. The last part of its time is the
selection, and the rest the baseline. Each period is tried untouched and with each
fault. Prints a JSON object per fault.
"""

import argparse
import json
import random
import sys
from collections import Counter, defaultdict
from dataclasses import dataclass
from pathlib import Path

import numpy as np
from msgspec.structs import replace

from bench.support.client import Pusher, QueryClient, Target, report
from bench.support.server import Server
from bench.workloads.bodies import Body, json_of
from bench.workloads.real_logs import ALL, Record, records_of

GAP_NS_MAX = 10 * 10**9
ERROR_LINES = 5
GAUGE_LINES = 100
SILENCED_SHARE_MIN = 0.05
RANK_MAX = 3
MESSAGES = (
    "ERROR connection to replica {} was refused",
    '{{"level":"error","msg":"lock wait exceeded {} ms"}}',
    'level=error msg="certificate {} has expired"',
)


@dataclass(frozen=True)
class Period:
    records: list[Record]
    selection_ns: int

    @property
    def end_ns(self) -> int:
        return self.records[-1].ns + 1

    def any_stream(self, rng: random.Random) -> dict[str, str]:
        """Return a stream of a random service, however few lines it has."""
        streams = {each.labels["service_name"]: each.labels for each in self.records}
        return rng.choice([*streams.values()])


def periods_of(
    files: list[Path], *, lines: int, selected: float, gap_s: int, count: int
):
    """Yield periods that are spread evenly over the files' lines."""
    starts = []
    for records in map(records_of, files):
        gaps_ns = np.diff([each.ns for each in records], prepend=records[0].ns)
        times_ns = records[0].ns + np.where(gaps_ns > GAP_NS_MAX, 1, gaps_ns).cumsum()
        for record, ns in zip(records, times_ns.tolist(), strict=True):
            record.ns = ns
        part = (gaps_ns > gap_s * 10**9).cumsum()
        starts += [
            (records, at) for at in np.flatnonzero(part[lines:] == part[:-lines])
        ]
    if not starts:
        sys.exit(f"no file has more than {lines} lines without a gap of {gap_s} s")
    for number in np.linspace(0, len(starts) - 1, count).astype(int):
        records, at = starts[number]
        own = records[at : at + lines]
        yield Period(own, own[-1].ns - int((own[-1].ns - own[0].ns) * selected))


def untouched(period: Period, _: random.Random):
    return period.records, ""


def errors(period: Period, rng: random.Random):
    """Add a few error lines of a new kind."""
    labels, text = period.any_stream(rng), rng.choice(MESSAGES)
    times_ns = rng.sample(range(period.selection_ns, period.end_ns), ERROR_LINES)
    added = [Record(labels, ns, text.format(rng.randrange(999))) for ns in times_ns]
    return period.records + added, labels["service_name"]


def stopped(period: Period, rng: random.Random):
    """Remove the selection's lines of one of the busier services."""
    counts = Counter(each.labels["service_name"] for each in period.records)
    least = min(SILENCED_SHARE_MIN * counts.total(), max(counts.values()))
    service = rng.choice([name for name, count in counts.items() if count >= least])
    return [
        each
        for each in period.records
        if each.ns < period.selection_ns or each.labels["service_name"] != service
    ], service


def jump(period: Period, rng: random.Random):
    """Add a line of plain text with a number that is 0 to 6, and later hundreds."""
    gauge, start_ns = Record(period.any_stream(rng), 0, ""), period.records[0].ns
    added = []
    for ns in rng.sample(range(start_ns, period.end_ns), GAUGE_LINES):
        jobs = rng.randint(0, 6) if ns < period.selection_ns else rng.randint(100, 900)
        added.append(replace(gauge, ns=ns, line=f"INFO {jobs} jobs are waiting"))
    return period.records + added, gauge.labels["service_name"]


FAULTS = {each.__name__: each for each in (untouched, errors, stopped, jump)}


def changes_in(target: Target, period: Period, records: list[Record]) -> dict:
    streams = defaultdict(list)
    for each in sorted(records, key=lambda record: record.ns):
        streams[*each.labels.items(),].append((each.ns, each.line, each.metadata or {}))
    body = json_of((dict(labels), entries) for labels, entries in streams.items())
    with Pusher(target) as pusher:
        pusher.push(Body(body, "application/json", len(records), len(body)))
    params = {
        "query": ALL,
        "baseline_start": period.records[0].ns,
        "start": period.selection_ns,
        "end": period.end_ns,
    }
    client = QueryClient(target)
    _, response = client.get("/loki/api/v1/insights/changes", params)
    client.close()
    return json.loads(response)["data"]


def names(changes: list[dict], category: str, service: str) -> bool:
    return any(
        each["category"] == category and each["services"][:1] == [service]
        for each in changes[:RANK_MAX]
    )


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("files", type=Path, nargs="+")
    parser.add_argument("--lines", type=int, default=5_000)
    parser.add_argument("--selected", type=float, default=0.2)
    parser.add_argument("--gap", type=int, default=3_600, help="seconds")
    parser.add_argument("--periods", type=int, default=20)
    parser.add_argument("--faults", nargs="+", choices=FAULTS, default=FAULTS)
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument("--findings", action="store_true", help="print each response")
    args = parser.parse_args()
    sizes = {"lines": args.lines, "selected": args.selected, "gap_s": args.gap}
    periods = list(periods_of(args.files, count=args.periods, **sizes))
    rng = random.Random(args.seed)
    with Server({"auth_enabled": "true"}) as server:
        server.start()
        for name in args.faults:
            counts = Counter()
            for number, period in enumerate(periods):
                records, service = FAULTS[name](period, rng)
                target = Target("127.0.0.1", server.port, f"{name}-{number}")
                data = changes_in(target, period, records)
                if args.findings:
                    report(fault=name, period=number, service=service, **data)
                found, listed = data["changes"], data["changes"] + data["weaker"]
                counts["with_findings"] += bool(found)
                counts["with_errors"] += any(e["category"] == "errors" for e in found)
                if service:
                    counts["in_first_three"] += names(found, name, service)
                    counts["with_weaker_signals"] += names(listed, name, service)
            report(fault=name, periods=len(periods), **sizes, **counts)
