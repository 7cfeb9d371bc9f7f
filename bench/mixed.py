"""Run the mixed workload in each storage state; compare with Loki and VictoriaLogs.

    mixed.py --megabytes 400 --seed 7        this store alone, in all states
             --states hot,compacted          only in these states
             --days 30                       the same megabytes over a month
             --real FILE ...                 real logs, see real_logs.py
             --streams 100000                multiply them, see multiplied_logs.py
             --growth                        first at a tenth of the size
             --sparse                        50 equally busy streams, see sparse_logs.py
             --varied                        lines that all differ, see varied_logs.py
             --repeat 5                      report the median of this many query runs
             --program PATH                  the `loki-py` of another version
             --loki URL PID                  an empty Loki that stores on disk
             --loki-s3 URL PID PROXY_URL     a Loki whose S3 is behind delay_proxy.py
             --victorialogs URL PID          an empty VictoriaLogs

Stores are filled and queried one after the other, so they do not share the cores.
Prints a JSON line for each write and query, then the records of `targets.py`. Exits
with status 1 if this store got a query wrong. README.md describes the method.
"""

import argparse
import contextlib
import json
import os
import re
import shutil
import sys
import tempfile
import time
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path

import numpy as np
import polars as pl

from bench.support import delay_proxy
from bench.support.mixed_targets import PRUNED, targets_of
from bench.support.options import add_server_options, some_of
from bench.support.server import Server, gil_held, settled_cpu_s_of
from bench.support.stores import TENANTS, Loki, Store, VictoriaLogs
from bench.workloads.bodies import bodies_in
from bench.workloads.mixed_logs import DAY_NS, Logs, Workload
from bench.workloads.multiplied_logs import MultipliedLogs
from bench.workloads.queries import Query, expected_of, queries_of
from bench.workloads.real_logs import RealLogs
from bench.workloads.sparse_logs import SparseLogs
from bench.workloads.varied_logs import VariedLogs
from launcher.ports import free_port
from launcher.programs import start_listening

DISK_STATES = ("hot", "flushed", "compacted")
S3_STATES = ("s3", "s3_replicas", "s3_compacted", "s3_changed")
TINY_TENANTS = 100
GROWTH = 10
REPLICAS = 3
SETTINGS = {
    "auth_enabled": "true",
    "compactor.compaction_interval": "0s",
    "compactor.delete_request_cancel_period": "0s",
    "limits_config.query_timeout": "5m",
}
FORGETFUL = {"ingester.hot_tier_size": "0B", "ingester.chunk_idle_period": "20s"}
"""Days are pushed in minutes. With these settings, an ingester forgets the streams that
have ended, as it would in that time."""
NO_DELAY = {"compactor.retention_delete_delay": "0s"}
"""Ends each merge in its own round, so that the bucket has only live objects."""


def workload_of(args: argparse.Namespace) -> tuple[Logs, list[Query]]:
    span_ns = args.days * DAY_NS
    times = {"start_ns": (time.time_ns() // span_ns - 1) * span_ns, "span_ns": span_ns}
    if args.streams:
        size = {"megabytes": args.megabytes, "streams": args.streams}
        logs = MultipliedLogs(args.real, **size, **times)
    elif args.real:
        logs = RealLogs(args.real, **times)
    elif args.sparse or args.varied:
        kind = SparseLogs if args.sparse else VariedLogs
        logs = kind(seed=args.seed, megabytes=args.megabytes, **times)
    else:
        logs = Workload(seed=args.seed, megabytes=args.megabytes, **times)
        return logs, queries_of(logs)
    return logs, logs.queries()


class Run:
    """One benchmark run: the workload, its push bodies on disk, and the results."""

    def __init__(self, args: argparse.Namespace, folder: Path) -> None:
        self.args, self.folder = args, folder
        self.flushes = args.days * args.flushes
        self.records: list[dict] = []
        self.workload, queries = workload_of(args)
        self.queries = [q for q in queries if re.search(args.only, q.name)]
        self.bodies: dict[str, list[Path]] = {form: [] for form in args.formats}
        self._line_bytes = 0
        self._has_lines = np.zeros(len(self.workload.streams), np.bool_)
        self.expected = expected_of(self.queries, self._stored_frames())
        if args.real:
            args.megabytes = round(self._line_bytes / 1e6, 1)
        self.report(
            measured="workload",
            seed=args.seed,
            line_bytes=self._line_bytes,
            streams=int(self._has_lines.sum()),
        )

    @property
    def some_labels(self) -> Mapping[str, str]:
        """The labels of one of the streams that have lines."""
        numbers = np.flatnonzero(self._has_lines)
        return self.workload.streams[int(numbers[len(numbers) // 2])]

    def _stored_frames(self) -> Iterator[pl.DataFrame]:
        for frame in self.workload.frames():
            self._line_bytes += frame["line"].str.len_bytes().sum()
            self._has_lines[frame["stream"].to_numpy()] = True
            for form, paths in self.bodies.items():
                for body in bodies_in(frame, self.workload, form):
                    paths.append(self.folder / f"{len(paths)}.{form}")
                    paths[-1].write_bytes(body.data)
            yield frame

    def report(self, **record: object) -> None:
        self.records.append({"megabytes": self.args.megabytes, **record})
        print(json.dumps(self.records[-1]), flush=True)

    def wants(self, *states: str) -> bool:
        return any(state in self.args.states for state in states)

    @contextlib.contextmanager
    def started(
        self, settings: Mapping[str, str], proxy_url: str = ""
    ) -> Iterator[Store]:
        """Start this store with an empty local disk, and wait until it is idle."""
        settings = {**SETTINGS, **settings, **dict(self.args.set)}
        with Server(settings, program=self.args.program) as server:
            server.start()
            settled_cpu_s_of(server.pid)
            yield Store(server.url, server.pid, proxy_url)

    @contextlib.contextmanager
    def costs(self, store: Store, measured: str, **record: object) -> Iterator[None]:
        """Report what the block costs the store."""
        with store.costs() as figures:
            yield
        self.report(measured=measured, store=store.name, **record, **figures)

    def write(self, store: Store, state: str, form: str = "json") -> None:
        with self.costs(store, "write", state=state, name=form):
            store.fill(form, self.bodies[form], self.flushes)

    def compact(self, store: Store, state: str) -> None:
        with self.costs(store, "compaction", state=state):
            store.compact()

    def query(
        self, store: Store, state: str, queries: Sequence[Query], measured="query"
    ) -> None:
        for query in filter(store.supports, queries):
            expected = self.expected[query.name]
            repeats = range(self.args.repeat if measured == "query" else 1)
            runs = [store.measure(query, expected.result) for _ in repeats]
            median = sorted(runs, key=lambda run: run["seconds"])[len(runs) // 2]
            self.report(
                measured=measured,
                store=store.name,
                state=state,
                name=query.name,
                kind=query.kind,
                selected_bytes=expected.selected_bytes,
                first_s=runs[0]["seconds"],
                **next((run for run in runs if run["problem"]), median),
            )


def measure_disk(run: Run) -> None:
    settings = {"common.storage.filesystem.chunks_directory": str(run.folder / "json")}
    with run.started(settings) as store:
        run.write(store, "disk")
        if run.wants("hot"):
            run.query(store, "hot", run.queries)
    with run.started(settings) as store:
        if run.wants("flushed"):
            run.query(store, "flushed", run.queries)
        if run.wants("compacted"):
            run.compact(store, "disk")
    if run.wants("compacted"):
        with run.started(settings) as store:
            run.query(store, "compacted", run.queries)
            measure_gil(run, store)
    if "otlp" in run.bodies:
        with run.started({}) as store:
            run.write(store, "disk", "otlp")


def measure_gil(run: Run, store: Store) -> None:
    """Repeat the scans while py-spy samples whether any thread holds the GIL."""
    if not shutil.which("py-spy"):
        return
    with gil_held(store.pid) as figures:
        for query in run.queries:
            if query.kind == "scan":
                # A failure was already reported when the query was timed.
                with contextlib.suppress(RuntimeError, OSError):
                    store.send(query)
    if figures:
        run.report(measured="gil", state="compacted", **figures)


@contextlib.contextmanager
def delayed_bucket(folder: Path):
    """Yield MinIO, a new bucket in it, and the port of a delay proxy in front of it."""
    sys.path.append(str(Path(__file__).parents[1] / "tests"))
    from fakes.minio_server import MinioServer  # noqa: PLC0415

    with MinioServer(folder) as minio, proxy_of(minio.port) as port:
        yield minio, minio.new_bucket(), port


@contextlib.contextmanager
def proxy_of(target_port: int, delay_s: float = delay_proxy.DELAY_S) -> Iterator[int]:
    """Yield the port of a new delay proxy."""
    port = free_port()
    command = [sys.executable, delay_proxy.__file__, str(port), str(target_port)]
    with start_listening(lambda: ([*command, f"--delay={delay_s}"], port)) as proxy:
        try:
            yield port
        finally:
            proxy.kill()


def size_of(minio, bucket: str) -> int:
    pages = minio.client().get_paginator("list_objects_v2").paginate(Bucket=bucket)
    return sum(each["Size"] for page in pages for each in page["Contents"])


def add_replicas(run: Run, bucket_settings: Mapping[str, str]) -> None:
    """Flush further copies of the lines, each at other times."""
    for number in range(1, REPLICAS):
        own = {"common.instance_id": f"replica-{number}"}
        with run.started({**bucket_settings, **FORGETFUL, **own}) as store:
            store.fill("json", run.bodies["json"], run.flushes, phase=number / REPLICAS)


def measure_s3(run: Run) -> None:
    with delayed_bucket(run.folder / "minio") as (minio, bucket, port):
        delayed = minio.settings(bucket, port=port), f"http://127.0.0.1:{port}"

        def query(state: str) -> None:
            run.report(
                measured="bucket", state=state, stored_bytes=size_of(minio, bucket)
            )
            with run.started(*delayed) as store:
                run.query(store, state, run.queries)
            for each in run.queries:
                if each.name in PRUNED and state == "s3_compacted":
                    with run.started(*delayed) as store:
                        run.query(store, state, [each], "query_after_start")

        with run.started(delayed[0] | FORGETFUL, delayed[1]) as store:
            run.write(store, "s3")
        if run.wants("s3"):
            query("s3")
        if run.wants("s3_replicas"):
            add_replicas(run, minio.settings(bucket))
            query("s3_replicas")
        if run.wants("s3_compacted", "s3_changed"):
            with run.started(delayed[0] | NO_DELAY, delayed[1]) as store:
                run.compact(store, "s3_replicas" if run.wants("s3_replicas") else "s3")
            query("s3_compacted")
        if run.wants("s3_changed"):
            with run.started(delayed[0] | NO_DELAY, delayed[1]) as store:
                measure_changes(run, store)


def measure_changes(run: Run, store: Store) -> None:
    """Measure small changes of a compacted store, and the cost of tiny tenants."""
    logs, labels = run.workload, run.some_labels
    middle_ns = (logs.start_ns + logs.end_ns) // 2
    store.compact()  # starts the merge process, and reads the index
    with run.costs(store, "change", name="late_line"):
        store.push(TENANTS["json"], labels, middle_ns)
        store.flush()
        store.compact()
    pairs = ", ".join(f"{name}={json.dumps(value)}" for name, value in labels.items())
    with run.costs(store, "change", name="delete"):
        store.delete(f"{{{pairs}}}", logs.start_ns, logs.end_ns)
        store.compact()
    for count in (1, TINY_TENANTS):
        for _ in range(2):
            for number in range(count):
                store.push(f"tiny-{count}-{number}", labels, time.time_ns())
            with run.costs(store, "tenants", name="flush", tenants=count):
                store.flush()
        for name in ("merge", "round_without_work"):
            with run.costs(store, "tenants", name=name, tenants=count):
                store.compact()


def measure_peer(run: Run, peer: Store, state: str) -> None:
    run.write(peer, state)
    if isinstance(peer, VictoriaLogs):
        run.compact(peer, state)
    run.query(peer, state, run.queries)
    if "otlp" in run.bodies and state == "disk":
        run.write(peer, state, "otlp")


def workload_parser(description: str) -> argparse.ArgumentParser:
    """Return a parser of the options that `Run` needs."""
    parser = argparse.ArgumentParser(description=description.splitlines()[0])
    parser.add_argument("--megabytes", type=float, default=400)
    parser.add_argument("--days", type=int, default=1)
    parser.add_argument("--flushes", type=int, default=12, help="flushes per day")
    parser.add_argument("--seed", type=int, default=1)
    logs = parser.add_mutually_exclusive_group()
    logs.add_argument("--real", type=Path, nargs="+", metavar="FILE")
    logs.add_argument("--sparse", action="store_true")
    logs.add_argument("--varied", action="store_true")
    parser.add_argument("--streams", type=int, help="multiply the real logs")
    parser.add_argument("--repeat", type=int, default=1, help="runs of each query")
    parser.add_argument(
        "--only", default="", help="a regular expression of query names"
    )
    parser.set_defaults(formats=("json",))
    add_server_options(parser)
    return parser


def arguments() -> argparse.Namespace:
    parser = workload_parser(__doc__)
    parser.add_argument("--growth", action="store_true")
    parser.add_argument("--states", **some_of(*DISK_STATES, *S3_STATES))
    parser.add_argument(
        "--no-otlp", dest="formats", action="store_const", const=("json",),
        default=tuple(TENANTS), help="do not measure OTLP pushes",
    )  # fmt: skip
    parser.add_argument("--loki", nargs=2, metavar=("URL", "PID"))
    parser.add_argument("--loki-s3", nargs=3, metavar=("URL", "PID", "PROXY_URL"))
    parser.add_argument("--victorialogs", nargs=2, metavar=("URL", "PID"))
    args = parser.parse_args()
    if args.streams and not args.real:
        parser.error("--streams needs --real")
    if args.growth and args.real and not args.streams:
        parser.error("--growth of real logs needs --streams")
    return args


def measured(args: argparse.Namespace) -> list[dict]:
    """Measure this store, and the peers that `args` has; return the records."""
    with tempfile.TemporaryDirectory(prefix="loki-py-mixed-") as folder:
        run = Run(args, Path(folder))
        if run.wants(*DISK_STATES):
            measure_disk(run)
        if run.wants(*S3_STATES):
            measure_s3(run)
        for kind, state, given in (
            (Loki, "disk", args.loki),
            (Loki, "s3", args.loki_s3),
            (VictoriaLogs, "disk", args.victorialogs),
        ):
            if given:
                url, pid, *proxy_url = given
                measure_peer(run, kind(url, int(pid), *proxy_url), state)
    return run.records


def main() -> int:
    args, records = arguments(), []
    os.environ["AWS_EC2_METADATA_DISABLED"] = "true"
    if args.growth:
        smaller = {
            "megabytes": args.megabytes / GROWTH,
            "streams": args.streams and max(args.streams // GROWTH, 1),
            **dict.fromkeys(("loki", "loki_s3", "victorialogs")),
        }
        records += measured(argparse.Namespace(**vars(args) | smaller))
    records += measured(args)
    for target in targets_of(records):
        print(json.dumps(target))
    return any(r.get("problem") and r["store"] == Store.name for r in records)


if __name__ == "__main__":
    sys.exit(main())
