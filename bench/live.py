"""Compare this store with Loki while agents push and a dashboard refreshes.

    live.py                          one process: 100 agents, 20 lines a push
            --members 12             a ring with etcd; replication factor --replicas (3)
            --agents 40 --lines 5 --tenants 50 --format otlp
            --agents 1000 --period 10 --tenants 100 --unequal
            --readers 2              further members that only serve the queries
            --tails 50 --dashboards 2 --refresh 1 --range 900
            --seconds 300            duration of the phases that are no bursts
            --calls                  count Python calls instead of measuring time
            --phases agents,panels   only some of the phases
            --program PATH           the `loki-py` of another version
            --loki URL PID           an empty Loki; give it once for each member

Stores run one after the other. Prints a JSON line for each phase, then one for each
target. Exits with status 1 if this store lost a line or failed a push. README.md
describes the method.
"""

import argparse
import asyncio
import collections
import contextlib
import gc
import itertools
import json
import resource
import statistics
import sys
import tempfile
import time
from collections.abc import Awaitable, Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import numpy as np
import uvloop

from bench.support.connections import Connection, Request
from bench.support.live_costs import (
    counters_of,
    counting_calls,
    etcd_costs,
    push_costs,
    resources,
)
from bench.support.live_pushes import Pusher, connections_to, summary_of
from bench.support.live_tails import tailing
from bench.support.live_targets import targets_of
from bench.support.options import add_server_options, some_of
from bench.support.server import Server, settled_cpu_s_of
from bench.support.stores import Loki, Store
from bench.workloads.agents import (
    DASHBOARD_S,
    PANELS,
    PIPELINES,
    Agent,
    Agents,
    count_query,
    tenants_of,
)
from bench.workloads.bodies import FORMATS
from bench.workloads.mixed_logs import NS_PER_S
from launcher.etcd import Etcd

PHASES = (
    "idle", "agents", "tails", "dashboards", "panels", "most_panels", "scans",
    "beside_scans", "most_pushes", "half_load", "merge", "overload",
)  # fmt: skip
CLIENTS, OVERLOAD_CLIENTS = 48, 192
"""The number of concurrent connections in the phases `most_pushes` and `overload`."""
PROBE_S = 0.53
"""The interval of the lines that time a tail; no multiple of a store's own ticks."""
REFRESH_S = 5
"""The dashboard's refresh interval.

As in Grafana, a refresh is skipped while the previous refresh is still running.
"""
IDLE_S_MIN = 30
"""The shortest `idle` phase; it must span several heartbeats."""
BURST_S = 8
"""The duration of `most_panels`, `most_pushes`, `half_load` and `overload`."""
SCANS = 5
"""How often the phase `scans` requests each panel."""
PREBUILT_PUSHES_MAX, PREBUILT_LINES_MAX = 25_000, 1_000_000
"""The most pushes and lines built in advance; a burst ends when they run out."""
COUNTED_ROUNDS = 10
"""How often `--calls` repeats an operation; it reports the smallest count."""
QUIET_S = 0.3
"""How long `--calls` waits for the work that follows an operation."""
STARTING_MAX = 4
"""How many members start at the same time."""
TAILS_LIMIT = "limits_config.max_concurrent_tail_requests"
HOUSEKEEPING = ("cuts", "flushes", "merges")
REPORTED_OPTIONS = (
    "members", "replicas", "readers", "agents", "period", "lines", "tenants", "unequal",
    "format", "seed",
)  # fmt: skip


class Run:
    """Runs the benchmark phases against one store, whose processes are `nodes`.

    The last `args.readers` of them get the queries and tails, the others the pushes.
    """

    def __init__(
        self, args: argparse.Namespace, nodes: Sequence[Store], etcd: Etcd | None
    ) -> None:
        self._args, self._nodes, self._etcd = args, nodes, etcd
        self._start_ns = time.time_ns() - args.history * NS_PER_S
        self._agents = Agents(
            seed=args.seed,
            tenants=tenants_of(
                args.agents, args.tenants, is_unequal=args.unequal, seed=args.seed
            ),
            lines=args.lines,
            period_s=args.period,
            form=args.format,
            start_ns=self._start_ns,
        )
        self._pusher = Pusher(nodes[: args.members])
        self._readers = nodes[args.members :] or nodes
        self._most_pushes_per_s = 0.0
        self._prebuilt_max = min(PREBUILT_PUSHES_MAX, PREBUILT_LINES_MAX // args.lines)
        self.records: list[dict] = []

    async def run(self) -> None:
        for phase in PHASES:
            is_ours = self._nodes[0].name == Store.name
            if phase in self._args.phases and (is_ours or not phase.endswith("scans")):
                self._report(phase, **await getattr(self, f"_{phase}_phase")())
            gc.collect()
            if phase == "idle":  # only this phase has an empty store
                await self._history()
        counters = counters_of(self._nodes)
        done = {n: round(counters[n].sum()) for n in HOUSEKEEPING if n in counters}
        self._report("counts", problem=await self._wrong_counts(), **done)

    def _report(self, measured: str, **figures: object) -> None:
        record = {"measured": measured, "store": self._nodes[0].name}
        record |= {name: getattr(self._args, name) for name in REPORTED_OPTIONS}
        for name, value in figures.items():
            record[name] = round(float(value), 3) if isinstance(value, float) else value
        self.records.append(record)
        print(json.dumps(record), flush=True)

    async def _push_paced(
        self, push_of: Callable[[int], Request], count: int, per_s: float
    ) -> dict[str, object]:
        args = self._args
        sent = await self._pusher.push_paced(
            push_of, count=count, per_s=per_s, agents=args.agents, seed=args.seed
        )
        return summary_of(sent)

    def _push_live(self, prebuilt_max: int = 0) -> Awaitable[dict[str, object]]:
        """Let each agent push the lines of its last period, once a period.

        The first period's pushes are built at once, or more if `prebuilt_max` is
        larger. Otherwise the time that this takes would count as their latency.
        """
        args, agents, begin_ns = self._args, self._agents, time.time_ns()

        def built(number: int) -> Request:
            periods, agent = divmod(number, args.agents)
            return agents.push(agents.all[agent], begin_ns + periods * agents.period_ns)

        def push_of(number: int) -> Request:
            return prebuilt[number] if number < len(prebuilt) else built(number)

        count = args.seconds // args.period * args.agents
        prebuilt = [*map(built, range(min(count, max(args.agents, prebuilt_max))))]
        return self._push_paced(push_of, count, args.agents / args.period)

    def _prepared_pushes(self, count: int) -> list[Request]:
        """Build pushes in advance, so that the client uses little CPU when sending."""
        agents = itertools.islice(itertools.cycle(self._agents.all), count)
        return [self._agents.push(agent, time.time_ns()) for agent in agents]

    async def _history(self) -> None:
        """Push the lines that predate the run, and wait for background flushes."""
        for wait_s in (self._args.settle, 0):
            sent = await self._pusher.push_all(self._agents.history(time.time_ns()), 1)
            if errors := [each.error for each in sent if each.error]:
                raise errors[0]
            await asyncio.sleep(wait_s)
            await self._settled()

    async def _settled(self) -> None:
        """Wait until no member is busy."""
        waits = (asyncio.to_thread(settled_cpu_s_of, node.pid) for node in self._nodes)
        await asyncio.gather(*waits)

    async def _idle_phase(self) -> dict[str, float]:
        await self._settled()
        growth = contextlib.nullcontext({})
        if self._etcd is not None:
            growth = etcd_costs(self._etcd.endpoint, len(self._nodes))
        with growth as of_etcd, resources(self._nodes) as figures:
            await asyncio.sleep(max(self._args.seconds, IDLE_S_MIN))
        return figures | of_etcd

    async def _agents_phase(self) -> dict[str, object]:
        pushing = self._push_live(self._prebuilt_max)
        with push_costs(self._nodes) as figures:
            figures.update(await pushing)
        return figures

    async def _tails_phase(self) -> dict[str, object]:
        queries = self._agents.tails(self._args.tails)
        async with tailing(self._readers, queries) as tailed:
            with resources(self._nodes) as figures:
                pushed, _ = await asyncio.gather(self._push_live(), self._push_probes())
        return figures | pushed | tailed

    async def _push_probes(self) -> None:
        for _ in range(int(self._args.seconds / PROBE_S)):
            await self._pusher.push_all([self._agents.probe(time.time_ns())], 1)
            await asyncio.sleep(PROBE_S)

    def _panels(self, number: int = 0) -> dict[str, Request]:
        now_ns = time.time_ns()
        return self._agents.dashboard(now_ns, number=number, range_s=self._args.range)

    async def _refresh(
        self, connections: Sequence[Connection], number: int = 0
    ) -> dict[str, float]:
        """Request all panels concurrently; return each panel's latency in ms."""
        begin_s = time.monotonic()

        async def panel(connection: Connection, query: Request) -> float:
            if b'"values"' not in await connection.send(query):
                raise RuntimeError(f"empty result: {query.data[:300]}")
            return (time.monotonic() - begin_s) * 1e3

        panels = self._panels(number)
        times_ms = await asyncio.gather(
            *map(panel, connections, panels.values(), strict=True)
        )
        return dict(zip(panels, times_ms, strict=True))

    async def _panels_phase(self) -> dict[str, object]:
        return await self._watched(1, REFRESH_S)

    async def _dashboards_phase(self) -> dict[str, object]:
        return await self._watched(self._args.dashboards, self._args.refresh)

    async def _watched(self, count: int, refresh_s: float) -> dict[str, object]:
        """Push while dashboards refresh; they are spread evenly over the interval."""
        times: list[dict[str, float]] = []

        async def refresh_all(number: int, connections: Sequence[Connection]) -> None:
            begin_s = time.monotonic() + refresh_s * number / count
            for due_s in np.arange(1, self._args.seconds, refresh_s):
                if (wait_s := begin_s + due_s - time.monotonic()) > 0:
                    await asyncio.sleep(wait_s)
                    times.append(await self._refresh(connections, number))

        with connections_to(self._readers, count * PANELS) as every:
            own = [every[n * PANELS :][:PANELS] for n in range(count)]
            first, *_ = [await self._refresh(each, n) for n, each in enumerate(own)]
            with resources(self._nodes) as figures:
                refreshes = itertools.starmap(refresh_all, enumerate(own))
                latencies, *_ = await asyncio.gather(self._push_live(), *refreshes)
        figures["panels_per_s"] = len(times) * PANELS / figures["seconds"]
        by_panel = {n: round(statistics.median(t[n] for t in times), 1) for n in first}
        return figures | latencies | {
            "panel_ms": statistics.median(ms for each in times for ms in each.values()),
            "first_panel_ms": statistics.median(first.values()),
            "ms_by_panel": by_panel,
        }  # fmt: skip

    async def _most_panels_phase(self) -> dict[str, float]:
        count = 0
        with connections_to(self._readers, PANELS) as connections:
            await self._refresh(connections)
            end_s = time.monotonic() + BURST_S
            with resources(self._nodes) as figures:
                while time.monotonic() < end_s:
                    count += len(await self._refresh(connections))
        per_s = count / figures["seconds"]
        cpu_ms = figures["cores"] / per_s * 1e3
        return figures | {"panels_per_s": per_s, "cpu_ms_per_panel": cpu_ms}

    async def _scans_phase(self) -> dict[str, float]:
        """Request the panels one after the other, and let no cache serve them."""
        with (
            connections_to(self._readers, 1) as [connection],
            resources(self._nodes) as figures,
        ):
            for query in [*self._panels().values()] * SCANS:
                await connection.send(query.uncached())
        cpu_s = figures["cores"] * figures["seconds"]
        return figures | {"cpu_ms_per_scan": cpu_s / PANELS / SCANS * 1e3}

    async def _beside_scans_phase(self) -> dict[str, object]:
        """Push while one client requests uncached panels without a pause."""
        pushing, scans = asyncio.ensure_future(self._push_live()), 0
        with (
            connections_to(self._readers, 1) as [connection],
            resources(self._nodes) as figures,
        ):
            while not pushing.done():
                for query in self._panels().values():
                    await connection.send(query.uncached())
                    scans += 1
        return figures | pushing.result() | {"scans": scans}

    async def count_calls(self, calls: Callable[[], int]) -> None:
        """Report the Python calls of single operations, less those of an idle store."""
        agents, counts = self._agents, collections.defaultdict(list)

        async def count(name: str, work: Awaitable[object]) -> None:
            before = calls()
            await work
            await asyncio.sleep(QUIET_S)
            counts[name].append(calls() - before)

        def push(some: Sequence[Agent]) -> Awaitable[object]:
            return self._pusher.push_all(
                [agents.push(a, time.time_ns()) for a in some], 1
            )

        await self._history()
        tails = agents.tails(1 + len(PIPELINES))
        async with tailing(self._readers, tails):
            for agent in agents.all[: len(PIPELINES)] * COUNTED_ROUNDS:
                await count("tailed_push", push([agent]))
        with connections_to(self._readers, 1) as [connection]:
            for _ in range(COUNTED_ROUNDS):
                await count("idle", asyncio.sleep(0))
                await push(agents.all)
                await count("push", push(agents.all[:1]))
                for name, query in self._panels().items():
                    await count(name, connection.send(query))
        # Periodic tasks add to some rounds, so the smallest counts are compared.
        idle = min(counts.pop("idle"))
        self._report("calls", **{name: min(of) - idle for name, of in counts.items()})

    async def _burst(self, clients: int, *, may_refuse: bool) -> dict[str, object]:
        pushes = self._prepared_pushes(self._prebuilt_max)
        with push_costs(self._nodes) as figures:
            end_s = time.monotonic() + BURST_S
            in_time = itertools.takewhile(lambda _: time.monotonic() < end_s, pushes)
            sent = await self._pusher.push_all(in_time, clients)
            figures.update(summary_of(sent, may_refuse=may_refuse))
        return figures

    async def _most_pushes_phase(self) -> dict[str, object]:
        figures = await self._burst(CLIENTS, may_refuse=False)
        self._most_pushes_per_s = figures["pushes_per_s"]
        return figures

    async def _overload_phase(self) -> dict[str, object]:
        return await self._burst(OVERLOAD_CLIENTS, may_refuse=True)

    async def _half_load_phase(self) -> dict[str, object]:
        per_s = max(self._most_pushes_per_s / 2, 1)
        pushes = self._prepared_pushes(count := round(per_s * BURST_S))
        with push_costs(self._nodes) as figures:
            figures.update(await self._push_paced(pushes.__getitem__, count, per_s))
        return figures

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
        with connections_to(self._readers, 1) as [connection]:
            for tenant, sent in self._pusher.sent.items():
                body = await connection.send(count_query(tenant, **times))
                result = json.loads(body)["data"]["result"]
                found = sum(int(series["value"][1]) for series in result)
                least = self._pusher.acknowledged[tenant]
                if not least <= found <= sent:
                    expected = sent if least == sent else f"{least} to {sent}"
                    return f"{tenant} has {found} lines, not {expected}"
        return ""


@contextlib.contextmanager
def started(
    args: argparse.Namespace, readers: int = 0
) -> Iterator[tuple[list[Store], Etcd | None]]:
    """Start this store as one process, or as a ring whose members share a directory."""
    with contextlib.ExitStack() as stack:
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="live-")))
        count = args.members + readers
        etcd = stack.enter_context(Etcd(folder / "etcd")) if count > 1 else None
        servers = []
        for number in range(count):
            settings = {"auth_enabled": "true", TAILS_LIMIT: "0"}
            if readers:
                settings["target"] = "write" if number < args.members else "read"
            if etcd is not None:
                name, chunks = f"node-{number}", folder / "chunks"
                settings |= etcd.member_settings(name, args.replicas)
                settings["common.storage.filesystem.chunks_directory"] = str(chunks)
            settings |= dict(args.set)
            servers.append(stack.enter_context(Server(settings, program=args.program)))
        with ThreadPoolExecutor(STARTING_MAX) as threads:
            list(threads.map(Server.start, servers))
        yield [Store(server.url, server.pid) for server in servers], etcd


def arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--members", type=int, help="default: --replicas, or 1")
    parser.add_argument("--replicas", type=int, help="default: --members, at most 3")
    parser.add_argument("--readers", type=int, default=0, help="beside the members")
    parser.add_argument("--tails", type=int, default=50)
    parser.add_argument("--dashboards", type=int, default=2)
    parser.add_argument("--refresh", type=int, default=1, metavar="SECONDS")
    parser.add_argument("--range", type=int, default=DASHBOARD_S, metavar="SECONDS")
    parser.add_argument("--calls", action="store_true", help="count Python calls")
    parser.add_argument("--agents", type=int, default=100)
    parser.add_argument("--lines", type=int, default=20, help="lines per push")
    parser.add_argument("--period", type=int, default=1, help="seconds between pushes")
    parser.add_argument("--tenants", type=int, default=1)
    parser.add_argument("--unequal", action="store_true", help="tenants' sizes differ")
    parser.add_argument("--format", choices=FORMATS, default="protobuf")
    parser.add_argument("--seconds", type=int, default=300)
    parser.add_argument("--history", type=int, default=DASHBOARD_S, metavar="SECONDS")
    parser.add_argument("--settle", type=int, default=30, metavar="SECONDS")
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument("--phases", **some_of(*PHASES))
    add_server_options(parser)
    parser.add_argument("--loki", nargs=2, action="append", metavar=("URL", "PID"))
    return _checked(parser, parser.parse_args())


def _checked(
    parser: argparse.ArgumentParser, args: argparse.Namespace
) -> argparse.Namespace:
    counts = "members", "replicas", "agents", "lines", "tenants", "tails", "dashboards"
    for name in (*counts, "period", "refresh", "range", "readers"):
        least = 0 if name == "readers" else 1
        if (value := getattr(args, name)) is not None and value < least:
            parser.error(f"--{name} is {value}; minimum is {least}")
    args.members = args.members or args.replicas or 1
    args.replicas = args.replicas or min(args.members, 3)
    if args.replicas > args.members:
        parser.error(f"{args.replicas} replicas need as many members")
    if args.unequal and args.agents == args.tenants:
        parser.error("--unequal needs more agents than tenants")
    if args.seconds < args.period:
        parser.error(f"--seconds is {args.seconds}; minimum is --period, {args.period}")
    if args.tenants > args.agents:
        parser.error(f"{args.tenants} tenants need as many agents, not {args.agents}")
    if args.seconds < 2:
        parser.error(f"--seconds is {args.seconds}; a refresh needs at least 2")
    if "half_load" in args.phases and "most_pushes" not in args.phases:
        parser.error("half_load needs most_pushes")
    if args.loki and len(args.loki) != args.members + args.readers:
        parser.error("give --loki once for each member, and then for each reader")
    return args


def measured(
    args: argparse.Namespace, nodes: Sequence[Store], etcd: Etcd | None = None
) -> list[dict]:
    run = Run(args, nodes, etcd)
    uvloop.run(run.run())
    return run.records


def main() -> int:
    args = arguments()
    files_max = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
    resource.setrlimit(resource.RLIMIT_NOFILE, (files_max, files_max))  # one per agent
    gc.disable()  # a pause of this client would count as the store's latency
    if args.calls:
        with counting_calls() as calls, started(args, args.readers) as (nodes, etcd):
            uvloop.run(Run(args, nodes, etcd).count_calls(calls))
        return 0
    with started(args, args.readers) as (nodes, etcd):
        records = measured(args, nodes, etcd)
    has_problem = any(record.get("problem") for record in records)
    if args.loki:
        records += measured(args, [Loki(url, int(pid)) for url, pid in args.loki])
    for target in targets_of(records):
        print(json.dumps(target))
    return has_problem


if __name__ == "__main__":
    sys.exit(main())
