"""Time stream selection in a month's index, with many packs or a million chunks.

Only index files are written, so the benchmark queries label names, which needs no
packs. Each round uses a different time range. Prints a JSON line for each index and
selector.
"""

import statistics
import time
from pathlib import Path

import numpy as np
import polars as pl

from bench.support.client import QueryClient, Target, report
from bench.support.server import Server, memory_of, settled_cpu_s_of
from bench.workloads.mixed_logs import DAY_NS, HOUR_NS
from bench.workloads.uniform_logs import labels_of
from loki_py.base.encoding.ulid import ulid_of
from loki_py.index.files import PackEntry, encode_index_file
from loki_py.model.chunk_refs import CHUNK_COLUMNS
from loki_py.model.labels import LabelSet
from loki_py.model.object_keys import index_key, pack_key
from loki_py.storage.filesystem import FilesystemStore

TENANT = "fake"
DAYS = 30
LINES = 18_000_000
LINE_BYTES = 215
ROUNDS = 41
START_NS = (time.time_ns() // DAY_NS - DAYS) * DAY_NS
PACKS_AND_STREAMS = ((30, 100), (720, 100), (2_500, 100), (10, 100_000))
SELECTORS = ('{app=~".+"}', '{env="prod"}', '{app="app7"}', '{pod="pod-00007"}')


def write_index(folder: Path, packs: int, streams: int) -> None:
    store = FilesystemStore(folder)
    store.start()
    every = [LabelSet.of(labels_of(number)) for number in range(streams)]
    span_ns, rows = DAYS * DAY_NS // packs, LINES // packs // streams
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


def selection_ms(client: QueryClient, selector: str, hour: int) -> float:
    params = {
        "query": selector,
        "start": str(START_NS + hour * HOUR_NS),
        "end": str(START_NS + DAYS * DAY_NS),
    }
    seconds, body = client.get("/loki/api/v1/labels", params)
    assert b'"pod"' in body, body
    return seconds * 1000


def main() -> None:
    for packs, streams in PACKS_AND_STREAMS:
        with Server({"compactor.compaction_interval": "0s"}) as server:
            write_index(server.data / "chunks", packs, streams)
            server.start()
            settled_cpu_s_of(server.pid)
            before_mib = memory_of(server.pid)["resident_mib"]
            client = QueryClient(Target.of(server.url))
            for selector in SELECTORS:
                times = [selection_ms(client, selector, hour) for hour in range(ROUNDS)]
                report(
                    packs=packs,
                    chunks=packs * streams,
                    selector=selector,
                    first_ms=round(times[0], 1),
                    median_ms=round(statistics.median(times), 1),
                    grew_mib=round(memory_of(server.pid)["resident_mib"] - before_mib),
                )
            client.close()
