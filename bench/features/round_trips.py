"""Round trips to the bucket for each query of the mixed workload.

    round_trips --real FILE ... --streams 1000 --megabytes 2000     see mixed.py
                --states flushed,replicas,merged
                --also PATH       query with this `loki-py` too

`trips` counts the requests that wait for each other, in a new process and again in a
warm one. `excess` is that count less one for each 32 requests. `again_ratio` compares
the warm query 30 ms from its bucket with the same without a delay.
"""

import contextlib
import os
import statistics
import tempfile
from collections.abc import Iterator
from pathlib import Path

from bench import mixed
from bench.support.options import some_of
from bench.support.server import Server, settled_cpu_s_of
from bench.support.stores import Store
from bench.workloads.queries import Query
from loki_py.storage.fetch import REQUESTS_MAX

COUNTING_DELAY_S = 0.2
"""Far longer than the work between two requests."""


@contextlib.contextmanager
def started(run: mixed.Run, program: Path | None, settings: dict, port: int):
    settings = {**mixed.SETTINGS, **settings, **dict(run.args.set)}
    with Server(settings, program=program) as server:
        server.start()
        settled_cpu_s_of(server.pid)
        yield Store(server.url, server.pid, f"http://127.0.0.1:{port}")


def counted(run: mixed.Run, store: Store, query: Query) -> dict:
    found = store.measure(query, run.expected[query.name].result)
    excess = round(found["trips"] - found["requests"] / REQUESTS_MAX, 1)
    names = "requests", "trips", "read_bytes", "heap_mib", "problem"
    return {name: found[name] for name in names} | {"excess": excess}


def repeated_s(run: mixed.Run, store: Store, query: Query) -> float:
    store.send(query)
    expected = run.expected[query.name].result
    runs = [store.measure(query, expected) for _ in range(run.args.repeat)]
    return statistics.median(each["seconds"] for each in runs)


def measured(run: mixed.Run, program: Path | None, minio, bucket) -> Iterator[dict]:
    seconds = []
    for delay_s in (0, mixed.delay_proxy.DELAY_S):
        with (
            mixed.proxy_of(minio.port, delay_s) as port,
            started(run, program, minio.settings(bucket, port=port), port) as store,
        ):
            seconds.append([repeated_s(run, store, each) for each in run.queries])
    with mixed.proxy_of(minio.port, COUNTING_DELAY_S) as port:
        settings = minio.settings(bucket, port=port)
        for query, near_s, far_s in zip(run.queries, *seconds, strict=True):
            with started(run, program, settings, port) as store:
                new, warm = counted(run, store, query), counted(run, store, query)
            yield {
                "name": query.name,
                **new,
                "warm_trips": warm["trips"],
                "again_s": far_s,
                "again_ratio": round(far_s / near_s, 2),
            }


def report(run: mixed.Run, state: str, minio, bucket) -> None:
    for program in (run.args.program, *run.args.also):
        common = {"state": state, "program": str(program or "this")}
        excess = []
        for record in measured(run, program, minio, bucket):
            run.report(measured="round_trips", **common, **record)
            excess.append(record["excess"])
        summary = {"median": statistics.median(excess), "worst": max(excess)}
        run.report(measured="excess", **common, **summary)


def main() -> int:
    parser = mixed.workload_parser(__doc__)
    parser.add_argument("--states", **some_of("flushed", "replicas", "merged"))
    parser.add_argument("--also", type=Path, action="append", default=[])
    args = parser.parse_args()
    os.environ["AWS_EC2_METADATA_DISABLED"] = "true"
    with tempfile.TemporaryDirectory(prefix="loki-py-trips-") as folder:
        run = mixed.Run(args, Path(folder))
        run.queries = [each for each in run.queries if each.kind in {"limit", "scan"}]
        with mixed.delayed_bucket(run.folder / "minio") as (minio, bucket, _):
            settings = minio.settings(bucket)
            with run.started(settings | mixed.FORGETFUL) as store:
                store.fill("json", run.bodies["json"], run.flushes)
            if run.wants("flushed"):
                report(run, "flushed", minio, bucket)
            if run.wants("replicas"):
                mixed.add_replicas(run, settings)
                report(run, "replicas", minio, bucket)
            if run.wants("merged"):
                with run.started(settings | mixed.NO_DELAY) as store:
                    store.compact()
                report(run, "merged", minio, bucket)
    return any(record.get("problem") for record in run.records)
