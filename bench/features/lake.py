"""Time two lake features: exporting a day of logs, and publishing an Iceberg snapshot.

The day is read into Polars, once through Arrow Flight and once through the JSON API.

The data is the mixed workload, compacted. The snapshot lists 10,000 packs, all hard
links to that day's pack. Prints a JSON line for each measurement.
"""

import argparse
import time
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path

import httpx
import polars as pl

from bench.support.client import report
from bench.support.server import (
    Server,
    cpu_s_of,
    memory_of,
    reset_peak_memory,
    settled_cpu_s_of,
)
from bench.workloads.bodies import bodies_of
from bench.workloads.mixed_logs import DAY_NS, Workload
from launcher.ports import free_port
from loki_py.base.runtime.clock import SystemClock
from loki_py.client import Client, FlightClient
from loki_py.compaction.catalog import Catalog
from loki_py.compaction.verify import CheckedCatalog
from loki_py.compaction.workspace import Workspace
from loki_py.lake.publishing import write_snapshot
from loki_py.model.object_keys import day_of
from loki_py.storage.filesystem import FilesystemStore

TENANT = "fake"
ALL = '{service_name=~".+"}'
JSON_PAGE_ENTRIES = 50_000
PACKS_A_DAY = 25


def fill(server: Server, workload: Workload) -> None:
    with httpx.Client(base_url=server.url, timeout=600) as http:
        for body in bodies_of(workload):
            headers = {"content-type": body.content_type}
            pushed = http.post("/loki/api/v1/push", content=body.data, headers=headers)
            pushed.raise_for_status()
        for path in ("/flush", "/compactor/run?closed=true"):
            http.post(path).raise_for_status()


def measure_read(server: Server, way: str, read: Callable[[], pl.DataFrame]) -> None:
    server_s = settled_cpu_s_of(server.pid)
    reset_peak_memory(server.pid)
    before, client_s, began_s = memory_of(server.pid), time.process_time(), time.time()
    rows = len(read())
    report(
        way=way,
        rows=rows,
        seconds=round(time.time() - began_s, 2),
        client_cpu_s=round(time.process_time() - client_s, 2),
        server_cpu_s=round(cpu_s_of(server.pid) - server_s, 2),
        server_mib_before=before,
        server_mib=memory_of(server.pid),
    )


def measure_publishing(root: Path, packs: int) -> None:
    store = FilesystemStore(root)
    model = max(
        CheckedCatalog.of(store, TENANT).catalog.live(), key=lambda f: f.size_bytes
    )
    space, catalog = Workspace(store, "bench", root, SystemClock()), Catalog()

    def add_day(number: int) -> None:
        at_ns = model.oldest_ns - number * DAY_NS
        folder = f"{TENANT}/packs/{day_of(at_ns)}"
        (root / folder).mkdir()
        refs = [
            replace(model.packs[0], key=f"{folder}/{n}") for n in range(PACKS_A_DAY)
        ]
        for ref in refs:
            (root / ref.key).hardlink_to(root / model.packs[0].key)
        key = model.key.replace(model.day, day_of(at_ns))
        times = {"oldest_ns": at_ns, "newest_ns": at_ns}
        catalog.add([replace(model, key=key, packs=tuple(refs), **times)])

    days = packs // PACKS_A_DAY
    for name, numbers in (("first", range(2, days + 1)), ("after a new day", [1])):
        for number in numbers:
            add_day(number)
        began_s = time.process_time()
        write_snapshot(space, TENANT, catalog, f"file://{root}/", 0)
        report(
            snapshot=name,
            packs=len(catalog.packs),
            pack_mb=round(model.packs[0].object_bytes / 1e6),
            cpu_s=round(time.process_time() - began_s, 2),
        )


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--megabytes", type=float, default=170)
    parser.add_argument("--packs", type=int, default=10_000)
    args = parser.parse_args()
    workload, port = Workload(megabytes=args.megabytes), free_port()
    span = {"start": workload.start_ns, "end": workload.end_ns}
    settings = {"lake.flight_listen_port": str(port), "ingester.hot_tier_size": "0"}
    with Server(settings) as server:
        server.start()
        fill(server, workload)
        server.restart()
        with (
            Client(server.url) as http,
            FlightClient(f"grpc://127.0.0.1:{port}") as one,
        ):
            pages = {"limit": None, "page_entries": JSON_PAGE_ENTRIES}
            for way, read in {
                "flight": lambda: pl.from_arrow(one.query(ALL, **span)),
                "flight, two labels": lambda: pl.from_arrow(
                    one.query(ALL, columns=["service_name", "detected_level"], **span)
                ),
                "json": lambda: http.query(ALL, **pages, **span).to_polars(),
            }.items():
                measure_read(server, way, read)
        server.stop()
        measure_publishing(server.data / "chunks", args.packs)
