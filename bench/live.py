"""Compare this store with Loki while agents push and a dashboard refreshes.

    live.py                          one process: 100 agents, 20 lines a push
            --replicas 3             three processes with etcd, replication factor 3
            --agents 40 --lines 5 --tenants 50 --format otlp
            --seconds 300            duration of `agents`, `panels` and `merge`
            --phases agents,panels   only some of the phases
            --program PATH           the `loki-py` of another version
            --loki URL PID           an empty Loki; give it once for each replica

Stores run one after the other. Prints a JSON line for each phase, then one for each
target. Exits with status 1 if this store lost a line. README.md describes the method.
"""

import argparse
import asyncio
import collections
import contextlib
import itertools
import json
import re
import statistics
import sys
import tempfile
import time
from collections.abc import Callable, Iterable, Iterator, Sequence
from pathlib import Path

import numpy as np
import uvloop

from bench.agents import DASHBOARD_S, PANELS, Agents, count_query
from bench.bodies import FORMATS
from bench.connections import Connection, Request
from bench.etcd import Etcd
from bench.live_targets import targets_of
from bench.options import add_server_options, some_of
from bench.server import (
    Server,
    cpu_s_of,
    main_thread_cpu_s_of,
    memory_of,
    reset_peak_memory,
    settled_cpu_s_of,
)
from bench.stores import Loki, Store, request
from bench.workload import NS_PER_S

PHASES = ("agents", "panels", "most_panels", "most_pushes", "half_load", "merge")
CLIENTS = 50
"""The number of concurrent connections in the phase `most_pushes`."""
REFRESH_S = 5
"""The dashboard's refresh interval.

As in Grafana, a refresh is skipped while the previous refresh is still running.
"""
BURST_S = 8
"""The duration of the phases `most_panels`, `most_pushes` and `half_load`."""
BURST_PUSHES_MAX, BURST_LINES_MAX = 25_000, 1_000_000
"""The most pushes and lines prebuilt for `most_pushes`; it ends when they run out."""
HOUSEKEEPING = {
    "cuts": "loki_ingester_cuts_total",
    "flushes": "loki_ingester_flush_seconds_count",
    "merges": "loki_compactor_merges_total",
}


class Run:
    """Runs the benchmark phases against one store, whose processes are `nodes`."""

    def __init__(self, args: argparse.Namespace, nodes: Sequence[Store]) -> None:
        self._args, self._nodes = args, nodes
        self._start_ns = time.time_ns() - args.history * NS_PER_S
        self._agents = Agents(
            seed=args.seed,
            count=args.agents,
            lines=args.lines,
            tenants=args.tenants,
            form=args.format,
            start_ns=self._start_ns,
        )
        self._acknowledged: collections.Counter[str] = collections.Counter()
        self._most_pushes_per_s = 0.0
        self.records: list[dict] = []

    async def run(self) -> None:
        await self._history()
        for phase in PHASES:
            if phase in self._args.phases:
                self._report(phase, **await getattr(self, f"_{phase}_phase")())
        self._report("counts", problem=await self._wrong_counts(), **self._counters())

    def _report(self, measured: str, **figures: object) -> None:
        names = ("replicas", "agents", "lines", "tenants", "format", "seed")
        record = {"measured": measured, "store": self._nodes[0].name}
        record |= {name: getattr(self._args, name) for name in names}
        for name, value in figures.items():
            record[name] = round(value, 3) if isinstance(value, float) else value
        self.records.append(record)
        print(json.dumps(record), flush=True)

    @contextlib.contextmanager
    def _connections(self, count: int) -> Iterator[list[Connection]]:
        """Yield connections that are spread evenly over the processes."""
        nodes = itertools.islice(itertools.cycle(self._nodes), count)
        with contextlib.ExitStack() as stack:
            closing = (contextlib.closing(Connection(node.url)) for node in nodes)
            yield [*map(stack.enter_context, closing)]

    @contextlib.contextmanager
    def _measured(self) -> Iterator[dict[str, float]]:
        """Yield a dict that is filled on exit with the block's time, CPU and memory."""
        pids, figures = [node.pid for node in self._nodes], {}
        for pid in pids:
            reset_peak_memory(pid)

        def clocks() -> np.ndarray:
            cpu_s = (sum(map(of, pids)) for of in (cpu_s_of, main_thread_cpu_s_of))
            return np.array([time.monotonic(), *cpu_s])

        before = clocks()
        yield figures
        seconds, cpu_s, loop_s = (clocks() - before).tolist()
        figures |= {"seconds": seconds, "cores": cpu_s / seconds}
        memories = [*map(memory_of, pids)]
        figures["memory_mib"] = max(each["resident_mib_highest"] for each in memories)
        figures["anonymous_mib"] = max(each["anonymous_mib"] for each in memories)
        if self._nodes[0].name == Store.name:
            figures["event_loop_share"] = loop_s / cpu_s

    async def _push(self, connection: Connection, push: Request) -> None:
        await connection.send(push)
        self._acknowledged[push.tenant] += push.lines

    async def _push_all(self, pushes: Iterable[Request], clients: int) -> int:
        """Send pushes as fast as the server responds; return how many were sent."""
        pushes = iter(pushes)

        async def client(connection: Connection) -> int:
            return len([await self._push(connection, push) for push in pushes])

        with self._connections(clients) as connections:
            return sum(await asyncio.gather(*map(client, connections)))

    async def _push_paced(
        self, push_of: Callable[[int], Request], count: int, per_s: float
    ) -> dict[str, float]:
        """Send pushes at a fixed rate; a latency counts from when the push was due."""
        begin_s, agents, latencies_s = time.monotonic(), len(self._agents.all), []
        # Agents are not synchronized, so some of their pushes come close together.
        offsets = np.random.default_rng(self._args.seed).uniform(0, agents, agents)

        async def agent(number: int, connection: Connection) -> None:
            for each in range(number, count, agents):
                due_s = begin_s + (each - number + offsets[number]) / per_s
                push = push_of(each)
                await asyncio.sleep(due_s - time.monotonic())
                await self._push(connection, push)
                latencies_s.append(time.monotonic() - due_s)

        with self._connections(agents) as connections:
            await asyncio.gather(*itertools.starmap(agent, enumerate(connections)))
        median_s, p99_s = np.quantile(latencies_s, (0.5, 0.99)).tolist()
        return {"push_ms": median_s * 1e3, "push_p99_ms": p99_s * 1e3}

    async def _push_live(self) -> dict[str, float]:
        """Let each agent push the lines of its last second, once a second."""
        agents, begin_ns = self._agents.all, time.time_ns()

        def push_of(number: int) -> Request:
            second, agent = divmod(number, len(agents))
            return self._agents.push(agents[agent], begin_ns + second * NS_PER_S)

        count = self._args.seconds * len(agents)
        return await self._push_paced(push_of, count, len(agents))

    def _prepared_pushes(self, count: int) -> list[Request]:
        """Build pushes in advance, so that the client uses little CPU when sending."""
        agents = itertools.islice(itertools.cycle(self._agents.all), count)
        return [self._agents.push(agent, time.time_ns()) for agent in agents]

    async def _history(self) -> None:
        """Push the lines that predate the run, and wait for background flushes."""
        for wait_s in (self._args.settle, 0):
            await self._push_all(self._agents.history(time.time_ns()), 1)
            await asyncio.sleep(wait_s)
            for node in self._nodes:
                settled_cpu_s_of(node.pid)

    async def _agents_phase(self) -> dict[str, float]:
        with self._measured() as figures:
            latencies = await self._push_live()
        return figures | latencies

    async def _refresh(self, connections: Sequence[Connection]) -> dict[str, float]:
        """Request all panels concurrently; return each panel's latency in ms."""
        begin_s = time.monotonic()

        async def panel(connection: Connection, query: Request) -> float:
            if b'"values"' not in await connection.send(query):
                raise RuntimeError(f"empty result: {query.data[:300]}")
            return (time.monotonic() - begin_s) * 1e3

        panels = self._agents.dashboard(time.time_ns())
        times_ms = await asyncio.gather(*map(panel, connections, panels.values()))
        return dict(zip(panels, times_ms, strict=True))

    async def _panels_phase(self) -> dict[str, object]:
        async def refreshes() -> list[dict[str, float]]:
            times, begin_s = [], time.monotonic()
            for due_s in range(1, self._args.seconds, REFRESH_S):
                if (wait_s := begin_s + due_s - time.monotonic()) > 0:
                    await asyncio.sleep(wait_s)
                    times.append(await self._refresh(connections))
            return times

        with self._connections(PANELS) as connections:
            first = await self._refresh(connections)
            with self._measured() as figures:
                latencies, times = await asyncio.gather(self._push_live(), refreshes())
        by_panel = {n: round(statistics.median(t[n] for t in times), 1) for n in first}
        return figures | latencies | {
            "panel_ms": statistics.median(ms for each in times for ms in each.values()),
            "first_panel_ms": statistics.median(first.values()),
            "ms_by_panel": by_panel,
        }  # fmt: skip

    async def _most_panels_phase(self) -> dict[str, float]:
        count = 0
        with self._connections(PANELS) as connections:
            await self._refresh(connections)
            end_s = time.monotonic() + BURST_S
            with self._measured() as figures:
                while time.monotonic() < end_s:
                    count += len(await self._refresh(connections))
        return figures | {"panels_per_s": count / figures["seconds"]}

    async def _most_pushes_phase(self) -> dict[str, float]:
        most = min(BURST_PUSHES_MAX, BURST_LINES_MAX // self._args.lines)
        pushes = self._prepared_pushes(most)
        end_s = time.monotonic() + BURST_S
        in_time = itertools.takewhile(lambda _: time.monotonic() < end_s, pushes)
        with self._measured() as figures:
            count = await self._push_all(in_time, CLIENTS)
        self._most_pushes_per_s = count / figures["seconds"]
        return figures | {"pushes_per_s": self._most_pushes_per_s}

    async def _half_load_phase(self) -> dict[str, float]:
        per_s = self._most_pushes_per_s / 2
        pushes = self._prepared_pushes(round(per_s * BURST_S))
        with self._measured() as figures:
            latencies = await self._push_paced(pushes.__getitem__, len(pushes), per_s)
        return figures | latencies | {"pushes_per_s": per_s}

    async def _merge_phase(self) -> dict[str, object]:
        """Repeat the phase `panels` during a forced merge.

        Without forcing, a merge would be due only after eight flushes.
        """
        merges = (asyncio.to_thread(node.flush_and_merge) for node in self._nodes)
        figures, *_ = await asyncio.gather(self._panels_phase(), *merges)
        return figures

    async def _wrong_counts(self) -> str:
        """Describe the first mismatch of stored and acknowledged line counts."""
        times = {"start_ns": self._start_ns, "end_ns": time.time_ns()}
        with self._connections(1) as [connection]:
            for tenant, expected in self._acknowledged.items():
                body = await connection.send(count_query(tenant, **times))
                result = json.loads(body)["data"]["result"]
                found = sum(int(series["value"][1]) for series in result)
                if found != expected:
                    return f"{tenant} has {found} lines, not {expected}"
        return ""

    def _counters(self) -> dict[str, int]:
        """Return how many cuts, flushes and merges this store has run."""
        if self._nodes[0].name != Store.name:
            return {}
        text = "".join(request(f"{node.url}/metrics").decode() for node in self._nodes)
        return {
            name: round(sum(map(float, re.findall(rf"(?m)^{metric} (\S+)", text))))
            for name, metric in HOUSEKEEPING.items()
        }


@contextlib.contextmanager
def started(args: argparse.Namespace) -> Iterator[list[Store]]:
    """Start this store as one process, or as replicas that share a directory."""
    with contextlib.ExitStack() as stack:
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="live-")))
        etcd = stack.enter_context(Etcd(folder / "etcd")) if args.replicas > 1 else None
        nodes = []
        for number in range(args.replicas):
            settings = {"auth_enabled": "true"}
            if etcd is not None:
                name, chunks = f"node-{number}", folder / "chunks"
                settings |= etcd.member_settings(name, args.replicas, chunks)
            settings |= dict(args.set)
            server = stack.enter_context(Server(settings, program=args.program))
            server.start()
            nodes.append(Store(server.url, server.pid))
        yield nodes


def arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--replicas", type=int, default=1)
    parser.add_argument("--agents", type=int, default=100)
    parser.add_argument("--lines", type=int, default=20, help="lines per push")
    parser.add_argument("--tenants", type=int, default=1)
    parser.add_argument("--format", choices=FORMATS, default="protobuf")
    parser.add_argument("--seconds", type=int, default=300)
    parser.add_argument("--history", type=int, default=DASHBOARD_S, metavar="SECONDS")
    parser.add_argument("--settle", type=int, default=30, metavar="SECONDS")
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument("--phases", **some_of(*PHASES))
    add_server_options(parser)
    parser.add_argument("--loki", nargs=2, action="append", metavar=("URL", "PID"))
    args = parser.parse_args()
    counts = args.replicas, args.agents, args.lines, args.tenants
    if min(counts) < 1:
        parser.error(f"replicas, agents, lines and tenants are {counts}; minimum is 1")
    if args.tenants > args.agents:
        parser.error(f"{args.tenants} tenants need as many agents, not {args.agents}")
    if args.seconds < 2:
        parser.error(f"--seconds is {args.seconds}; a refresh needs at least 2")
    if "half_load" in args.phases and "most_pushes" not in args.phases:
        parser.error("half_load needs most_pushes")
    if args.loki and len(args.loki) != args.replicas:
        parser.error("give --loki once for each replica")
    return args


def measured(args: argparse.Namespace, nodes: Sequence[Store]) -> list[dict]:
    run = Run(args, nodes)
    uvloop.run(run.run())
    return run.records


def main() -> int:
    args = arguments()
    with started(args) as nodes:
        records = measured(args, nodes)
    problem = records[-1]["problem"]
    if args.loki:
        records += measured(args, [Loki(url, int(pid)) for url, pid in args.loki])
    for target in targets_of(records):
        print(json.dumps(target))
    return bool(problem)


if __name__ == "__main__":
    sys.exit(main())
