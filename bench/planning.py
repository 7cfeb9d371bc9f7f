"""Planning a query over a month, and over one with ten times the lines.

Only index files are written, with the chunks that packs of 100 streams would have:
18 million lines in 720 flushed or 30 merged packs, and 180 million in 2,500 or 90.
Planning is all that a query does before it gets to its first pack: parsing, making its
plan, finding the packs with matching chunks and ordering them. Each round asks for
another time range. Prints a JSON line for each query, with the medians of both sizes
asked in turns; then the same for a million chunks of 100,000 streams.
"""

import asyncio
import statistics
import tempfile
import time
from pathlib import Path

import numpy as np
import polars as pl
from client import QueryClient, Target, report
from generate import labels_of
from month import DAY_NS, DAYS, LINES, STREAMS, TENANT, queries_of
from server import Server, memory_of, settled_cpu_s_of

from loki_py.app.memory import keep_freed_memory
from loki_py.index.files import PackEntry, encode_index_file
from loki_py.logql.parser import parse
from loki_py.logql.plan import plan_of
from loki_py.model.chunk_refs import CHUNK_COLUMNS
from loki_py.model.labels import LabelSet
from loki_py.model.object_keys import index_key, pack_key, ulid_of
from loki_py.querier.sources.catalog import Sources
from loki_py.querier.sources.packs import StoreReader
from loki_py.runtime.clock import SystemClock
from loki_py.storage.filesystem import FilesystemStore

PACKS = {"merged": (30, 90), "flushed": (720, 2_500)}
LINE_BYTES = 215
ROUNDS = 41
START_NS = (time.time_ns() // DAY_NS - DAYS) * DAY_NS


def sources_of(folder: Path, packs: int, lines: int, streams: int = STREAMS) -> Sources:
    store = FilesystemStore(folder)
    store.start()
    every = [LabelSet.of(labels_of(number)) for number in range(streams)]
    span_ns, rows = DAYS * DAY_NS // packs, lines // packs // streams
    for start_ns in range(START_NS, START_NS + packs * span_ns, span_ns):
        columns = dict.fromkeys(CHUNK_COLUMNS, rows) | {
            "fingerprint": pl.Series([x.fingerprint for x in every], dtype=pl.UInt64),
            "labels": [labels.text for labels in every],
            "from": start_ns,
            "through": start_ns + span_ns - 1,
            "bytes": rows * LINE_BYTES,
            "row_first": np.arange(streams) * rows,
        }
        chunks = pl.DataFrame(columns).cast(CHUNK_COLUMNS)
        names = {
            "now_ns": start_ns,
            "ulid": ulid_of(start_ns, bytes(10)),
            "writer": "i",
        }
        entry = PackEntry(pack_key(TENANT, **names), 1, 1, "0" * 64, chunks)
        index = encode_index_file([entry], tenant=TENANT, writer="i")
        store.put(index_key(TENANT, **names), index)
    return Sources([], StoreReader(store, SystemClock()))


async def planning_ms(sources: Sources, params: dict[str, str], hour: int) -> float:
    began_s = time.perf_counter()
    plan = plan_of(
        parse(params["query"]),
        start_ns=START_NS + hour * DAY_NS // 24,
        end_ns=START_NS + DAYS * DAY_NS,
        step_ns=int(params.get("step", 1)) * 10**9,
    )
    scan = plan.leaves[0].scan
    found = await sources.select(TENANT, scan)
    assert len(found.tenants[0].packs)
    return (time.perf_counter() - began_s) * 1000


async def main(folder: Path) -> None:
    for kind, counts in PACKS.items():
        both = [
            sources_of(folder / str(packs), packs, lines)
            for packs, lines in zip(counts, (LINES, 10 * LINES), strict=True)
        ]
        for query in queries_of("0123456789abcdef" * 2):
            if query.path != "query_range":
                continue
            rounds = [
                [await planning_ms(each, query.params, hour) for each in both]
                for hour in range(ROUNDS)
            ]
            month, tenfold = map(statistics.median, zip(*rounds, strict=True))
            report(
                packs=kind,
                query=query.name,
                month_ms=round(month, 2),
                tenfold_ms=round(tenfold, 2),
                ratio=round(tenfold / month, 2),
            )
    await many_streams(folder)


async def many_streams(folder: Path) -> None:
    sources = sources_of(folder / "data" / "chunks", 10, LINES, 100_000)
    with Server(directory=folder) as server:
        server.start()
        settled_cpu_s_of(server.pid)
        before = memory_of(server.pid)["resident_mib"]
        span = {"start": str(START_NS), "end": str(START_NS + DAYS * DAY_NS)}
        for query in (
            '{app=~".+"}',
            '{env="prod"}',
            '{app="app7"}',
            '{pod="pod-00007"}',
        ):
            QueryClient(Target.of(server.url)).get(
                "/loki/api/v1/labels", span | {"query": query}
            )
            times = [
                await planning_ms(sources, {"query": query}, h) for h in range(ROUNDS)
            ]
            report(
                chunks=1_000_000,
                query=query,
                first_ms=round(times[0], 1),
                median_ms=round(statistics.median(times), 1),
                server_grew_mib=round(memory_of(server.pid)["resident_mib"] - before),
            )


if __name__ == "__main__":
    keep_freed_memory()  # as a server does
    with tempfile.TemporaryDirectory() as temporary:
        asyncio.run(main(Path(temporary)))
