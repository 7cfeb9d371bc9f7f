"""Summarize the records of `mixed.py` against the project's targets for speed.

Each target shows its worst value over all queries and storage states. A query that
failed or was wrong in this store counts as infinitely slow. A query that Loki or
VictoriaLogs got wrong is left out of the comparison with that system.
"""

import math
import statistics
from collections import ChainMap
from collections.abc import Iterator, Mapping, Sequence

LOKI_STATES = {
    "hot": "disk",
    "flushed": "disk",
    "compacted": "disk",
    "s3": "s3",
    "s3_compacted": "s3",
}
"""Maps each of our storage states to the Loki state that it is compared with.

`s3_replicas`, which has three copies of each entry, is absent because the benchmark
runs Loki with only one copy.
"""

PRUNED = ("id_in_metadata", "errors_of_one_hour", "errors_of_one_service")
NESTED = (
    "id_in_nested_field", "count_by_nested_field", "quantile_of_nested_field",
    "rate_by_json_path",
)  # fmt: skip
LIKE_LOKIS_BENCHMARK = (
    "newest_of_all", "newest_parsed", "newest_without_word", "newest_by_level",
    "newest_with_word", "newest_formatted", "id_in_lines", "count_by_pod",
    "count_by_logfmt_field", "count_by_formatted_label", "table_by_regexp",
    "sum_of_inner_series", "max_of_inner_series", "mean_of_inner_quantiles",
)  # fmt: skip
FULL_SCANS = ("word_in_any_case", "errors_by_service")
SELECTIVE = ("id_in_metadata", "volume_histogram", "newest_of_all")
S3_ALLOWANCE_S = 0.3
HEAP_MIB_MAX = 954

Figures = Mapping[str, float]
"""A value for each measured case, keyed by case name."""


class Records:
    """The benchmark records for one workload size."""

    def __init__(self, records: Sequence[dict], megabytes: float) -> None:
        self._records = [r for r in records if r.get("megabytes") == megabytes]

    def find(self, measured: str, **wanted: str) -> list[dict]:
        wanted = {"measured": measured, **wanted}.items()
        return [record for record in self._records if wanted <= record.items()]

    def queries(
        self, state: str, store: str = "this", **wanted: str
    ) -> dict[str, dict]:
        found = self.find("query", store=store, state=state, **wanted)
        return {r["name"]: r for r in found if store == "this" or not r["problem"]}

    def seconds(self, state: str, store: str = "this", **wanted: str) -> Figures:
        return self.figures("seconds", state, store, **wanted)

    def figures(
        self, field: str, state: str, store: str = "this", **wanted: str
    ) -> Figures:
        return {
            name: math.inf if record["problem"] else record[field]
            for name, record in self.queries(state, store, **wanted).items()
        }


def targets_of(all_records: Sequence[dict]) -> Iterator[dict]:
    """Yield a record for each target; its `worst` is None if it was not measured."""
    sizes = sorted({r["megabytes"] for r in all_records if "megabytes" in r})
    records = Records(all_records, sizes[-1])
    yield from _against_peers(records)
    yield from _reads(records)
    yield from _writes(records)
    yield from _at_volume(records)
    gil = {r["state"]: 100 * r["held_s"] / r["busy_s"] for r in records.find("gil")}
    yield _target("thread time of scans that holds the GIL, %", gil, max, None, 15)
    ours = records.find("query", store="this")
    memory = {f"{r['name']}, {r['state']}": r["memory_mib"] for r in ours}
    yield _target("highest resident memory during a query, MiB", memory, max, None)
    if len(sizes) > 1:
        yield _growth(Records(all_records, sizes[0]), records, sizes[-1] / sizes[0])
    wrong = [f"{r['name']}, {r['state']}" for r in ours if r["problem"]]
    yield _count("queries that failed or were wrong", wrong, len(ours))


def _against_peers(records: Records) -> Iterator[dict]:
    def speedups(**wanted: str) -> Figures:
        return {
            f"{name}, {state}": ratio
            for state, theirs in LOKI_STATES.items()
            for name, ratio in _ratios(
                records.seconds(theirs, "loki"), records.seconds(state, **wanted)
            ).items()
        }

    scans, limited = speedups(kind="scan"), speedups(kind="limit")
    yield _target("scanning queries, times as fast as Loki", scans, min, 3, 10)
    yield _target("queries that stop at their limit, the same", limited, min, 1, 3)
    ours = records.seconds("compacted")
    alike = _ratios(ours, records.seconds("disk", "loki"), LIKE_LOKIS_BENCHMARK)
    slower = [name for name, ratio in alike.items() if ratio > 1]
    yield _count(
        "kinds of Loki's own benchmark that are slower here", slower, len(alike)
    )
    throughput = {
        f"{name}, {state}": 0
        if r["problem"]
        else r["selected_bytes"] / 1e6 / r["cpu_s"]
        for state in ("hot", "flushed", "compacted")
        for name, r in records.queries(state).items()
        if name in NESTED
    }
    yield _target("fields of nested JSON, MB per CPU-second", throughput, min, 300, 800)
    theirs = records.seconds("disk", "victorialogs")
    sum_by = _ratios(ours, theirs, ["count_by_nested_field"])
    yield _target("`sum by` a JSON field, of VictoriaLogs' time", sum_by, max, 8, 1)


def _reads(records: Records) -> Iterator[dict]:
    shares, of_own = {}, {}
    for record in records.find("query_after_start"):
        stored = records.find("bucket", state=record["state"])[0]["stored_bytes"]
        share = math.inf if record["problem"] else record["read_bytes"] / stored
        own = record["selected_bytes"] / records.find("workload")[0]["line_bytes"]
        if record["name"] == "id_in_metadata":
            shares[record["name"]] = 100 * share
        else:
            of_own[record["name"]] = share / own
    yield _target("an id in metadata, % of the bucket read", shares, max, 3)
    yield _target(
        "one hour, one small service: bytes read, of their own", of_own, max, 3
    )
    beyond = {}
    for s3, disk in (("s3", "flushed"), ("s3_compacted", "compacted")):
        less = {n: max(0, s - S3_ALLOWANCE_S) for n, s in records.seconds(s3).items()}
        ratios = _ratios(less, records.seconds(disk), FULL_SCANS)
        beyond |= {f"{name}, {s3}": ratio for name, ratio in ratios.items()}
    yield _target(
        "a full scan on S3, less 0.3 s, of its time on disk", beyond, max, 1.5
    )
    copies = _ratios(records.seconds("s3_replicas"), records.seconds("s3"))
    yield _target("three unmerged copies, of the time of one", copies, max, 3.5, 1.5)


def _writes(records: Records) -> Iterator[dict]:
    def cpu_s(store: str) -> Figures:
        writes = records.find("write", store=store, state="disk")
        found = {record["name"]: record["cpu_s"] for record in writes}
        for record in records.find("compaction", store=store, state="disk"):
            found["compacted"] = found["json"] + record["cpu_s"]
        return found

    ours, theirs = cpu_s("this"), cpu_s("victorialogs")
    for name, text, must, aim in (
        ("json", "push + flush, JSON", 0.8, 0.5),
        ("otlp", "push + flush, OTLP protobuf", 0.8, 0.5),
        ("compacted", "push + flush + compaction, JSON", None, None),
    ):
        ratio = _ratios(ours, theirs, [name])
        yield _target(f"{text}, of VictoriaLogs' CPU", ratio, max, must, aim)


def _at_volume(records: Records) -> Iterator[dict]:
    """Yield the targets for a large day: cost follows what is read or has changed."""

    def relative(field: str, names: Sequence[str], unit: str) -> Figures:
        found = records.figures(field, "s3_compacted")
        return (
            _ratios(found, dict.fromkeys(names, found[unit])) if unit in found else {}
        )

    scans = relative("cpu_s", SELECTIVE, "errors_by_service")
    yield _target("a trace id, histogram, newest lines; scans", scans, max, 0.05, 0.01)
    scans = relative("cpu_s", ["changes"], "errors_by_service")
    yield _target("what changed in four hours; scans", scans, max, 1, 0.3)
    statuses = "count_by_json_status", "count_by_json_path"
    scans = relative("cpu_s", statuses, "errors_by_service")
    yield _target("`sum by` a status; scans", scans, max, 0.1, 0.03)
    written = {
        record["name"]: record["written_bytes"] / bucket["stored_bytes"]
        for record in records.find("change")
        for bucket in records.find("bucket", state="s3_compacted")
    }
    yield _target("written for a small change, of the bucket", written, max, 0.05, 0.01)
    seconds = {
        r["tenants"]: r["seconds"] for r in records.find("tenants", name="flush")
    }
    flushes = {f"{n} tenants": seconds[n] / seconds[1] for n in seconds if n > 1}
    yield _target("a flush of tiny tenants, of that of one", flushes, max, 20, 10)
    heaps = {
        " ".join(filter(None, map(r.get, ("measured", "name", "state")))): r["heap_mib"]
        for measured in ("write", "compaction", "query", "change", "tenants")
        for r in records.find(measured, store="this")
        if "heap_mib" in r
    }
    yield _target("heap of the server and its children, MiB", heaps, max, HEAP_MIB_MAX)
    reading = (records.seconds("compacted", kind=kind) for kind in ("scan", "limit"))
    speedups = _ratios(records.seconds("disk", "loki"), dict(ChainMap(*reading)))
    median = {"compacted": statistics.median(speedups.values())} if speedups else {}
    yield _target("median query of entries, times as fast as Loki", median, min, 6, 10)


def _growth(small: Records, large: Records, factor: float) -> dict:
    growth = {
        f"{name}, {state}": ratio / factor
        for state in (*LOKI_STATES, "s3_replicas")
        for name, ratio in _ratios(
            large.figures("cpu_s", state), small.figures("cpu_s", state)
        ).items()
    }
    return _target(f"CPU at {factor:.0f} times the data, of linear", growth, max, 1)


def _ratios(above: Figures, below: Figures, names: Sequence[str] = ()) -> Figures:
    both = [name for name in names or above if name in above and name in below]
    return {n: math.inf if above[n] == math.inf else above[n] / below[n] for n in both}


def _target(
    text: str, figures: Figures, worst_of, must: float | None, aim: float | None = None
) -> dict:
    record = {"target": text, "worst": None, "must": must, "aim": aim}
    if not figures:
        return record
    case = worst_of(figures, key=figures.get)
    record |= {"worst": _rounded(figures[case]), "case": case, "cases": len(figures)}
    record["median"] = _rounded(statistics.median(figures.values()))
    if must is not None:
        record["missed"] = sum(worst_of(f, must) != must for f in figures.values())
    return record


def _count(text: str, names: Sequence[str], total: int) -> dict:
    record = {"target": text, "worst": None, "must": 0, "aim": None}
    found = {"worst": len(names), "case": "; ".join(names), "missed": len(names)}
    return record | found | {"cases": total} if total else record


def _rounded(figure: float) -> float | str:
    return "failed" if figure == math.inf else float(f"{figure:.3g}")
