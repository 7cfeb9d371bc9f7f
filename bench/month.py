"""A month of logs: what queries about 30 days cost, and what the bucket holds.

    month.py                     18 million lines of 215 bytes, 720 flushes
    month.py --share 0.1         a tenth of the lines, which takes a minute
    month.py --folder DIR        keep the store there, and use it if it is there already
    month.py --only NAMES        some queries, with commas

Writes what hourly flushes would write, merges each day as the compactor does, and asks
a server of its own. Prints JSON lines: one for the store, then one for each query
with the first time it was asked, the medians of later ones and of the CPU that they
took the server.
"""

import argparse
import contextlib
import resource
import statistics
import tempfile
import time
from concurrent.futures import ProcessPoolExecutor
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path

import numpy as np
import polars as pl
import pyarrow as pa
from client import QueryClient, Target, report
from generate import Workload, labels_of, logfmt_lines
from server import Server, bytes_below, cpu_ms_of, settled_cpu_s_of
from uniform_queries import summary_of

from loki_py.chunks.pack_writer import PackWriter
from loki_py.compaction.day import DayMerger, TenantDay
from loki_py.index.files import PackEntry, decode_index_file, encode_index_file
from loki_py.model.batch import EntryBatch
from loki_py.model.labels import LabelSet
from loki_py.model.object_keys import index_key, pack_key, ulid_of
from loki_py.model.removals import NO_REMOVALS
from loki_py.runtime.clock import SystemClock
from loki_py.storage.filesystem import FilesystemStore

TENANT = "fake"
DAYS = 30
LINES = 18_000_000
STREAMS = 100
APPS = 20
HOUR_NS = 3_600_000_000_000
DAY_NS = 24 * HOUR_NS
STORE = Path("data/chunks")
ROUNDS = 7
LEVEL = "detected_level"
ALL = '{app=~".+"}'


@dataclass(frozen=True)
class Query:
    """One query about the whole month.

    Attributes:
        path: below /loki/api/v1/.
    """

    name: str
    path: str
    params: dict[str, str] = field(default_factory=dict)


def queries_of(needle: str) -> list[Query]:
    def counted(query: str, step: str) -> dict[str, str]:
        return {"query": query, "step": step}

    found = f'{ALL} |= "{needle}"'
    nowhere = f'{ALL} |= "{needle[::-1]}"'
    errors = f'sum by (app) (count_over_time({ALL} |= "level=error" [6h]))'
    statuses = 'sum by (status) (count_over_time({region="eu-west"} | logfmt [1h]))'
    apps = f"sum by (app) (count_over_time({ALL}[1h]))"
    levels = f"sum by ({LEVEL}) (count_over_time({ALL}[1h]))"
    return [
        Query("trace id", "query_range", {"query": found}),
        Query("id that is nowhere", "query_range", {"query": nowhere}),
        Query("count by app", "query_range", counted(apps, "3600")),
        Query("errors by app", "query_range", counted(errors, "21600")),
        Query("count by status", "query_range", counted(statuses, "3600")),
        Query("newest 100", "query_range", {"query": '{app="app7"}'}),
        Query("labels", "labels"),
        Query("series", "series", {"match[]": '{app="app7"}'}),
        Query("index/stats", "index/stats", {"query": ALL}),
        Query("volume", "index/volume", {"query": ALL}),
        Query("count by level", "query_range", counted(levels, "3600")),
    ]


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--share", type=float, default=1.0)
    parser.add_argument("--folder", type=Path)
    parser.add_argument("--only")
    parser.add_argument("--rounds", type=int, default=ROUNDS)
    args = parser.parse_args()
    end_ns = time.time_ns() // DAY_NS * DAY_NS
    with contextlib.ExitStack() as stack:
        folder = args.folder or Path(stack.enter_context(tempfile.TemporaryDirectory()))
        note = folder / "month"
        if note.exists():
            end_ns = int(note.read_text())
        hours = hours_of(end_ns, args.share)
        if not note.exists():
            report(**stored(folder, hours))
            note.write_text(str(end_ns))
        settings = {"common.path_prefix": str(folder / "data")}
        server = stack.enter_context(Server(settings))
        server.start()
        settled_cpu_s_of(server.pid)
        client = QueryClient(Target("127.0.0.1", server.port))
        span = {"start": str(end_ns - DAYS * DAY_NS), "end": str(end_ns)}
        for query in queries_of(hours[len(hours) // 2].needle()):
            if args.only is None or query.name in args.only.split(","):
                measure(client, server.pid, query, span, args.rounds)
        client.close()


def hours_of(end_ns: int, share: float) -> list[Workload]:
    """Return what each hour brings; with fewer lines come fewer streams."""
    streams = max(APPS, int(STREAMS * share))
    lines = int(LINES * share) // (DAYS * 24) // streams * streams
    return [
        Workload(
            start_ns,
            start_ns + HOUR_NS,
            lines_count=lines,
            streams_count=streams,
            body_lines=lines,
            body_streams=streams,
            seed=number,
        )
        for number, start_ns in enumerate(
            range(end_ns - DAYS * DAY_NS, end_ns, HOUR_NS)
        )
    ]


def stored(folder: Path, hours: list[Workload]) -> dict[str, object]:
    """Write the month; return what it came to."""
    FilesystemStore(folder / STORE).start()
    days = [hours[at : at + 24] for at in range(0, len(hours), 24)]
    with ProcessPoolExecutor() as pool:
        found = list(pool.map(partial(write_day, folder), days))
    line_mb = sum(line_bytes for line_bytes, _ in found) / 1e6
    bucket_mb = bytes_below(folder / STORE) / 1e6
    return {
        "bench": "month",
        "lines": sum(hour.lines_count for hour in hours),
        "lines_mb": round(line_mb),
        "bucket_mb": round(bucket_mb, 1),
        "ratio": round(line_mb / bucket_mb, 2),
        "objects": sum(1 for path in (folder / STORE).rglob("*") if path.is_file()),
        "merged_mb_per_cpu_s": round(line_mb / sum(cpu_s for _, cpu_s in found), 1),
    }


def write_day(folder: Path, hours: list[Workload]) -> tuple[int, float]:
    """Flush a day and merge it; return bytes of lines, and the merge's CPU seconds."""
    store = FilesystemStore(folder / STORE)
    line_bytes = sum(flush(store, hour) for hour in hours)
    place = TenantDay(
        TENANT, time.strftime("%Y-%m-%d", time.gmtime(hours[0].start_ns / 1e9))
    )
    keys = list(store.list(place.prefix("index")))
    files = {key: decode_index_file(store.get(key)) for key in keys}
    began_s = cpu_s()
    merger = DayMerger(store, "c-0", folder / "compactor" / place.day, SystemClock())
    outcome = merger.merge(place, files, NO_REMOVALS)
    took_s = cpu_s() - began_s
    for key in (*keys, *outcome.replaced_packs):
        store.delete(key)
    return line_bytes, took_s


def cpu_s() -> float:
    used = resource.getrusage(resource.RUSAGE_SELF)
    return used.ru_utime + used.ru_stime


def flush(store: FilesystemStore, hour: Workload) -> int:
    """Write the pack and the index file of an hour; return the bytes of lines."""
    batch = batch_of(hour)
    ulid = ulid_of(hour.end_ns - 1, bytes(10))
    names = {"now_ns": hour.end_ns - 1, "ulid": ulid, "writer": "i-0"}
    sink = pa.BufferOutputStream()
    writer = PackWriter(sink, tenant=TENANT, writer="i-0", metadata_names=[LEVEL])
    writer.append(batch)
    summary = writer.close()
    key = pack_key(TENANT, **names)
    store.put(key, sink.getvalue().to_pybytes())
    sizes = summary.object_bytes, summary.footer_bytes, summary.sha256
    index = encode_index_file(
        [PackEntry(key, *sizes, summary.chunks)], tenant=TENANT, writer="i-0"
    )
    store.put(index_key(TENANT, **names), index)
    return summary.line_bytes


def batch_of(hour: Workload) -> EntryBatch:
    """Return the lines of an hour, sorted, with the level that a push adds."""
    streams = [LabelSet.of(labels_of(n)) for n in range(hour.streams_count)]
    order = sorted(
        range(len(streams)), key=lambda n: (streams[n].fingerprint, streams[n].text)
    )
    step_ns = (hour.end_ns - hour.start_ns) // hour.lines_count
    times_ns = hour.start_ns + np.arange(hour.lines_count) * step_ns
    lines = logfmt_lines(times_ns, seed=(hour.seed, 0))
    # Lines go to the streams in turn.
    rows = np.arange(hour.lines_count).reshape(-1, len(streams))[:, order].T.ravel()
    lines = lines[rows]
    levels = lines.str.extract(" level=([a-z]+) ")
    return EntryBatch(
        tuple(streams[number] for number in order),
        np.repeat(np.arange(len(streams), dtype=np.uint32), len(rows) // len(streams)),
        times_ns[rows],
        lines.to_arrow(compat_level=pl.CompatLevel.oldest()),
        {LEVEL: levels.to_arrow(compat_level=pl.CompatLevel.oldest())},
    )


def measure(
    client: QueryClient, pid: int, query: Query, span: dict[str, str], rounds: int
) -> None:
    """Ask, and print what it took."""
    path, params = f"/loki/api/v1/{query.path}", {**query.params, **span}
    first_s, body = client.get(path, params)
    later, cpu_ms = [], [cpu_ms_of(pid)]
    for _ in range(rounds):
        later.append(client.get(path, params)[0] * 1000)
        cpu_ms.append(cpu_ms_of(pid))
    found = {}
    if query.path == "query_range":
        answer = summary_of(body)
        found = {"lines": answer.lines, "series": answer.series, "total": answer.total}
    report(
        query=query.name,
        first_ms=round(first_s * 1000, 1),
        median_ms=round(statistics.median(later), 1),
        cpu_ms=round(statistics.median(np.diff(cpu_ms)), 1),
        **found,
    )


if __name__ == "__main__":
    main()
