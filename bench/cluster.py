"""Compare a cluster of three replicas with one process: CPU, latency and queries.

    cluster.py                    everything below, with a temporary etcd
    cluster.py --parts push       CPU cost of the same pushes in both setups
    cluster.py --parts latency    pushes of 100 kB at half the maximum throughput
    cluster.py --parts query      the same queries in both setups, unflushed and flushed
    cluster.py --parts ring       the time to look up the replicas of 1,000 streams

Needs etcd (Debian: etcd-server) unless only the ring is measured. Prints one JSON line
for each measurement; its `bound` fields are the highest acceptable values. The servers
run with fsync enabled.
"""

import argparse
import contextlib
import dataclasses
import shutil
import statistics
import tempfile
import threading
import time
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path
from typing import Self

import numpy as np
from client import Pusher, QueryClient, Target, push_all, report
from generate import Body, Workload, bodies_of, labels_of, workload_until
from server import Server, cpu_s_of, memory_of
from uniform_queries import JSON, LOGFMT, Query, summary_of

from launcher.etcd import Etcd
from loki_py.model.labels import LabelSet, token_of
from loki_py.ring.desc import InstanceDesc, InstanceState
from loki_py.ring.lookup import build_table
from loki_py.ring.tokens import choose_tokens

PARTS = ("ring", "push", "latency", "query")
INGESTERS = ("ingester-0", "ingester-1", "ingester-2")
CONNECTIONS = 4
WARM_BODIES = 20

CPU_RATIO_MAX = 4.5
QUERY_RATIO_MAX = 2.5
LOOKUP_MS_MAX = 1.0
P50_MS_MAX = 10.0
P99_MS_MAX = 50.0


class Cluster:
    """Three ingesters, a distributor and a querier; a context manager."""

    def __init__(self, settings: Mapping[str, str]) -> None:
        self.folder = Path(tempfile.mkdtemp(prefix="loki-py-cluster-"))
        self._settings = settings
        self._stack = contextlib.ExitStack()
        self.servers: dict[str, Server] = {}

    def __enter__(self) -> Self:
        self._stack.callback(shutil.rmtree, self.folder, ignore_errors=True)
        try:
            etcd = self._stack.enter_context(Etcd(self.folder / "etcd"))
            for name in (*INGESTERS, "distributor", "querier"):
                self.servers[name] = self._started(name, etcd)
        except BaseException:
            self._stack.close()
            raise
        return self

    def __exit__(self, *_: object) -> None:
        self._stack.close()

    def _started(self, name: str, etcd: Etcd) -> Server:
        folder = self.folder / name
        folder.mkdir()
        settings = {
            "target": name.partition("-")[0],
            **etcd.member_settings(name, len(INGESTERS)),
            "common.storage.filesystem.chunks_directory": str(self.folder / "chunks"),
            **self._settings,
        }
        server = self._stack.enter_context(Server(settings, directory=folder))
        server.start()
        return server


@dataclasses.dataclass(frozen=True)
class Side:
    """One of the two setups being compared: a single process or a cluster.

    Attributes:
        pushes, queries: the servers that receive pushes and queries.
        servers: all processes, by name.
    """

    name: str
    pushes: Target
    queries: Target
    servers: Mapping[str, Server]

    def cpu_s(self) -> dict[str, float]:
        return {name: cpu_s_of(server.pid) for name, server in self.servers.items()}

    def resident_mib(self) -> dict[str, float]:
        return {
            name: memory_of(server.pid)["resident_mib"]
            for name, server in self.servers.items()
        }

    def flush(self) -> None:
        """Flush all ingesters to the bucket."""
        for name, server in self.servers.items():
            if name.startswith(("ingester", "single")):
                client = QueryClient(Target.of(server.url))
                client.post("/flush")
                client.close()


@contextlib.contextmanager
def sides_of(settings: Mapping[str, str]) -> Iterator[tuple[Side, Side]]:
    """Start a single-process server and a cluster, and yield both setups."""
    with Server(settings) as server, Cluster(settings) as cluster:
        server.start()
        target = Target.of(server.url)
        servers = cluster.servers
        yield (
            Side("single", target, target, {"single": server}),
            Side(
                "cluster",
                Target.of(servers["distributor"].url),
                Target.of(servers["querier"].url),
                servers,
            ),
        )


def push_cost(side: Side, bodies: Sequence[Body]) -> tuple[float, dict[str, float]]:
    """Push the bodies; return the elapsed seconds and each process's CPU seconds."""
    before = side.cpu_s()
    wall_s = _pushed(side, bodies)
    after = side.cpu_s()
    return wall_s, {name: after[name] - before[name] for name in after}


def measure_push(sides: Sequence[Side], workload: Workload, rounds: int) -> None:
    """Push the same bodies to both setups in each round; round 0 includes warm-up."""
    for number in range(rounds):
        own = dataclasses.replace(workload, seed=number + 1)
        bodies = list(bodies_of(own, protobuf=False))
        sent_mb = sum(len(body.data) for body in bodies) / 1e6
        per_mb = {}
        for side in sides:
            wall_s, cpu_s = push_cost(side, bodies)
            per_mb[side.name] = sum(cpu_s.values()) / sent_mb * 1000
            report(
                bench="cluster_push",
                side=side.name,
                round=number,
                body_mb=round(sent_mb, 1),
                wall_s=round(wall_s, 2),
                cpu_ms_per_mb=round(per_mb[side.name], 2),
                cpu_ms_per_mb_each={
                    name: round(spent_s / sent_mb * 1000, 2)
                    for name, spent_s in cpu_s.items()
                },
                resident_mib=side.resident_mib(),
            )
        ratio = per_mb["cluster"] / per_mb["single"]
        report(
            bench="cluster_push",
            round=number,
            cpu_ratio=round(ratio, 2),
            bound=CPU_RATIO_MAX,
        )


def _pushed(side: Side, bodies: Sequence[Body]) -> float:
    return push_all(side.pushes, bodies, connections=CONNECTIONS)


def measure_latency(side: Side, workload: Workload, seconds: float) -> None:
    """Push bodies of about 100 kB at half the setup's maximum throughput."""
    bodies = list(bodies_of(workload, protobuf=False))
    _pushed(side, bodies[:WARM_BODIES])
    fast_s = _pushed(side, bodies)
    rate = len(bodies) / fast_s / 2
    count = int(rate * seconds)
    times_ms = paced(side.pushes, bodies, count=count, period_s=1 / rate)
    report(
        bench="cluster_latency",
        side=side.name,
        body_kb=round(len(bodies[0].data) / 1000),
        pushes=count,
        pushes_per_s=round(rate),
        p50_ms=round(float(np.quantile(times_ms, 0.5)), 2),
        p99_ms=round(float(np.quantile(times_ms, 0.99)), 2),
        highest_ms=round(max(times_ms), 2),
        bound_p50_ms=P50_MS_MAX,
        bound_p99_ms=P99_MS_MAX,
    )


def paced(
    target: Target, bodies: Sequence[Body], *, count: int, period_s: float
) -> list[float]:
    """Push one body per period; return each latency, counted from when it was due."""
    begin = time.perf_counter() + period_s
    numbers = iter(range(count))
    times_ms: list[float] = []

    def run() -> None:
        with Pusher(target) as pusher:
            for number in numbers:
                due = begin + number * period_s
                time.sleep(max(due - time.perf_counter(), 0))
                pusher.push(bodies[number % len(bodies)])
                times_ms.append((time.perf_counter() - due) * 1000)

    threads = [threading.Thread(target=run) for _ in range(2 * CONNECTIONS)]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()
    if len(times_ms) < count:
        raise RuntimeError(f"{count - len(times_ms)} of {count} pushes failed")
    return times_ms


def measure_queries(
    sides: Sequence[Side],
    workload: Workload,
    queries: Sequence[Query],
    *,
    rounds: int,
    state: str,
) -> None:
    """Run each query on both setups alternately; report the median of warm runs."""
    clients = [QueryClient(side.queries) for side in sides]
    for query in queries:
        path, params = query.path(), query.params(workload)
        summaries = [summary_of(client.get(path, params)[1]) for client in clients]
        times_ms: list[list[float]] = [[], []]
        for _ in range(rounds):
            for client, times in zip(clients, times_ms, strict=True):
                times.append(client.get(path, params)[0] * 1000)
        single, cluster = (statistics.median(times) for times in times_ms)
        report(
            bench="cluster_query",
            query=query.name,
            state=state,
            single_ms=round(single, 1),
            cluster_ms=round(cluster, 1),
            ratio=round(cluster / single, 2),
            bound=QUERY_RATIO_MAX,
            same_result=summaries[0] == summaries[1],
            lines=summaries[1].lines,
            total=summaries[1].total,
        )
    for client in clients:
        client.close()


def measure_ring(rounds: int = 200) -> None:
    """Look up the replica sets of 1,000 streams among 10 ingesters."""
    tokens_of: dict[str, tuple[int, ...]] = {}
    for number in range(10):
        name = f"ingester-{number}"
        tokens_of[name] = choose_tokens(name, count=128, peers=dict(tokens_of))
    instances = [
        InstanceDesc(name, "127.0.0.1:1", InstanceState.ACTIVE, tokens=tokens)
        for name, tokens in tokens_of.items()
    ]
    table = build_table(instances, replication_factor=3, zone_aware=False)
    streams = [LabelSet.of(labels_of(number)) for number in range(1_000)]
    hashed_ms, found_ms = [], []
    for _ in range(rounds):
        begin = time.perf_counter()
        tokens = np.array([token_of("tenant", one) for one in streams], np.uint32)
        between = time.perf_counter()
        table.replicas_of(tokens)
        found_ms.append((time.perf_counter() - between) * 1000)
        hashed_ms.append((between - begin) * 1000)
    report(
        bench="ring_lookup",
        streams=len(streams),
        tokens_ms=round(statistics.median(hashed_ms), 3),
        lookup_ms=round(statistics.median(found_ms), 3),
        bound_ms=LOOKUP_MS_MAX,
    )


def run_push(args: argparse.Namespace, sides: Sequence[Side]) -> None:
    workload = workload_until(time.time_ns(), lines_count=args.lines)
    measure_push(sides, workload, args.push_rounds)


def run_latency(args: argparse.Namespace, sides: Sequence[Side]) -> None:
    workload = workload_until(time.time_ns(), lines_count=200_000, body_lines=400)
    for side in sides:
        measure_latency(side, workload, args.seconds)


def run_query(args: argparse.Namespace, sides: Sequence[Side]) -> None:
    queries = JSON if args.shape == "json" else LOGFMT
    if args.only:
        queries = [q for q in queries if q.name in args.only.split(",")]
    workload = workload_until(
        time.time_ns(), lines_count=args.query_lines, line_shape=args.shape
    )
    bodies = list(bodies_of(workload, protobuf=True))
    for side in sides:
        _pushed(side, bodies)
    for state in args.states.split(","):
        if state == "flushed":
            for side in sides:
                side.flush()
        measure_queries(sides, workload, queries, rounds=args.rounds, state=state)


RUNS = {"push": run_push, "latency": run_latency, "query": run_query}


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--parts", default=",".join(PARTS), help="comma-separated")
    parser.add_argument("--lines", type=int, default=500_000, help="per push round")
    parser.add_argument("--query-lines", type=int, default=2_000_000)
    parser.add_argument("--push-rounds", type=int, default=4)
    parser.add_argument("--rounds", type=int, default=7, help="runs of each query")
    parser.add_argument("--states", default="pushed,flushed", help="states to query")
    parser.add_argument("--only", help="comma-separated query names")
    parser.add_argument("--shape", choices=("logfmt", "json"), default="logfmt")
    parser.add_argument("--seconds", type=float, default=8, help="of the latency part")
    parser.add_argument("--set", action="append", default=[], metavar="KEY=VALUE")
    args = parser.parse_args()
    settings = dict(one.split("=", 1) for one in args.set)
    for part in args.parts.split(","):
        if part == "ring":
            measure_ring()
            continue
        with sides_of(settings) as sides:
            RUNS[part](args, sides)


if __name__ == "__main__":
    main()
