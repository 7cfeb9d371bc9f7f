"""Run short workloads against two installations, and list what became slower.

    compare.py OLD NEW                   two `loki-py` programs, or their environments
               --workloads month,live    only some of the workloads
               --real FILE ...           also real logs, see real_logs.py

Prints a JSON line for each figure that became more than 25% worse, and a summary line
for each workload. Exits with status 1 if any figure became that much worse, or if NEW
gave a wrong result.
"""

import argparse
import json
import math
import shutil
import subprocess
import sys
from collections.abc import Iterator, Mapping, Sequence
from itertools import chain
from pathlib import Path

from bench.support.options import some_of
from launcher.programs import find

RATIO_MAX = 1.25
ROUNDS_MAX = 3
"""The maximum number of runs of a workload.

Machines are noisy, so a slowdown is reported only if it shows in every run.
"""

NOISE = {
    "seconds": 0.005, "cpu_s": 0.2, "cores": 0.02, "push_ms": 5, "panel_ms": 5,
    "line_delay_ms": 5,
}  # fmt: skip
"""For each figure, the absolute difference up to which a change is ignored as noise."""

_QUERIES = "mixed.py", "--no-otlp", "--repeat=5"
_DISK = *_QUERIES, "--states=hot,flushed,compacted"
_LIVE = "live.py", "--seconds=7", "--settle=0"
_PHASES = "--phases=agents,tails,panels,most_panels,most_pushes"
WORKLOADS = {
    "mixed": (*_DISK, "--megabytes=40"),
    "varied": (*_QUERIES, "--varied", "--megabytes=40", "--states=flushed,compacted"),
    "month": (
        *_QUERIES, "--sparse", "--days=30", "--flushes=1", "--megabytes=150",
        "--states=compacted",
    ),
    "live": (*_LIVE, _PHASES, "--history=120"),
    # This one ends before its first cut, which slows the next of its few refreshes.
    "replicas": (*_LIVE, _PHASES, "--history=60", "--replicas=3", "--agents=40"),
}  # fmt: skip
FIGURES = {
    "query": ("seconds",),
    "write": ("cpu_s",),
    "compaction": ("cpu_s",),
    "agents": ("cores", "push_ms"),
    "tails": ("cores", "line_delay_ms"),
    "panels": ("cores", "panel_ms"),
    "most_panels": ("panels_per_s",),
    "most_pushes": ("pushes_per_s",),
}
"""The figures to compare in each kind of JSON record that the benchmarks print.

Lower is better, except for the rates (`*_per_s`).
"""

Figures = dict[tuple[str, str], float]
"""Measured values, keyed by (case, figure name); NaN if the result was wrong."""


def figures_of(records: Sequence[Mapping]) -> Figures:
    found: Figures = {}
    for record in records:
        kind = record.get("measured", "")
        case = " ".join(filter(None, (kind, record.get("name"), record.get("state"))))
        for name in FIGURES.get(kind, ()):
            found[case, name] = math.nan if record.get("problem") else record[name]
        if kind == "counts":
            found[case, "right"] = math.nan if record["problem"] else 1
    return found


def slower_of(old: Figures, new: Figures) -> Iterator[dict]:
    """Yield the cases whose result in `new` is wrong, or slower than in `old`."""
    for case, name in old | new:
        before, value = (each.get((case, name), math.nan) for each in (old, new))
        if math.isnan(value):
            yield {"case": case, "problem": "wrong or failed"}
            continue
        low, high = (value, before) if name.endswith("_per_s") else (before, value)
        if high > RATIO_MAX * low and high - low > NOISE.get(name, 0):
            values = {
                "old": before,
                "new": value,
                "ratio": low and round(high / low, 2),
            }
            yield {"case": case, "figure": name, **values}


def confirmed(rounds: Sequence[Sequence[dict]]) -> list[dict]:
    """Return the errors of any round, and the slowdowns that occurred in every round.

    Each slowdown is reported with its smallest ratio.
    """
    by_figure: dict[tuple, list[dict]] = {}
    for each in chain.from_iterable(rounds):
        by_figure.setdefault((each["case"], each.get("figure")), []).append(each)
    return [
        min(found, key=lambda each: each.get("ratio", 0))
        for (_, figure), found in by_figure.items()
        if figure is None or len(found) == len(rounds)
    ]


def measured(workload: Sequence[str], program: Path, seed: int) -> Figures:
    script, *options = workload
    command = [sys.executable, Path(__file__).with_name(script), *options]
    command += [f"--seed={seed}", f"--program={program}"]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    # Status 1 with an empty stderr is not a crash: it means that a query result was
    # wrong, which the script's JSON output reports.
    if done.returncode and (done.stderr or done.returncode != 1):
        sys.exit(f"{script} failed with {program}:\n{done.stderr[-3000:]}")
    return figures_of([*map(json.loads, done.stdout.splitlines())])


def compare(name: str, workload: Sequence[str], args: argparse.Namespace) -> bool:
    """Print what became slower in one workload; return whether anything did."""
    programs, rounds = [args.old, args.new], []
    while len(rounds) < ROUNDS_MAX and (not rounds or confirmed(rounds)):
        # Alternate which program runs first, because the machine's speed may drift.
        order = (1, 0) if len(rounds) % 2 else (0, 1)
        found = {at: measured(workload, programs[at], args.seed) for at in order}
        rounds.append([*slower_of(found[0], found[1])])
    slower = confirmed(rounds)
    for each in slower:
        print(json.dumps({"measured": "slower", "workload": name, **each}))
    counts = {"figures": len(found[1]), "slower": len(slower), "rounds": len(rounds)}
    print(json.dumps({"measured": "workload", "workload": name, **counts}), flush=True)
    return bool(slower)


def program_of(text: str) -> Path:
    """Return the `loki-py` executable, given its path, a virtualenv or a checkout."""
    for below in ("", "bin/loki-py", ".venv/bin/loki-py"):
        if shutil.which(path := Path(text).absolute() / below):
            return path
    raise argparse.ArgumentTypeError(f"{text} is no program, and has no bin/loki-py")


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("old", type=program_of, metavar="OLD")
    parser.add_argument("new", type=program_of, metavar="NEW")
    parser.add_argument("--workloads", **some_of(*WORKLOADS))
    parser.add_argument("--real", nargs="+", default=[], metavar="FILE")
    parser.add_argument("--seed", type=int, default=1)
    args = parser.parse_args()
    workloads = {name: WORKLOADS[name] for name in args.workloads}
    if "replicas" in workloads and not find("etcd"):
        parser.error("replicas needs etcd; run scripts/programs, or give --workloads")
    if args.real:
        workloads["real"] = (*_DISK, "--real", *args.real)
    results = [compare(name, workload, args) for name, workload in workloads.items()]
    return any(results)


if __name__ == "__main__":
    sys.exit(main())
