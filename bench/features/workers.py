"""Measure how much CPU stays in the main process when a store has workers.

One process and a store with each number of `--workers` take turns. `main` and
`all` are the CPU time of the main process and of all processes, relative to that of the
one process. `gil` is the part of `main` that holds the GIL; it needs py-spy. `busiest`
is the busiest worker's share of the workers' CPU time. Scans are those of `mixed.py`,
each sent alone and without caches; their results are checked.
"""

import argparse
import asyncio
import contextlib
import itertools
import shutil
import statistics
import time
from collections.abc import Iterator, Sequence
from pathlib import Path

import uvloop

from bench.mixed import SETTINGS, workload_of
from bench.support.client import PUSH_PATH, report
from bench.support.connections import Request
from bench.support.live_pushes import Pusher, connections_to, summary_of
from bench.support.options import add_server_options, some_of
from bench.support.server import (
    Server,
    cpu_ms_of,
    cpu_s_of,
    gil_held,
    memory_of,
    settled_cpu_s_of,
    workers_of,
)
from bench.support.stores import TENANTS, Store
from bench.workloads.agents import DASHBOARD_S, Agents, tenants_of
from bench.workloads.bodies import FORMATS, bodies_in
from bench.workloads.mixed_logs import NS_PER_S, Logs
from bench.workloads.queries import expected_of

AGENTS, LINES, CLIENTS, PUSHES, ROUNDS = 100, 20, 192, 6_000, 4
DASHBOARDS, REFRESHES, WARM_UPS, QUIET_S = 2, 20, 3, 0.2
LARGE_CLIENTS, FLUSHES = 4, 3


class Costs:
    """Adds up the time and the CPU time that some blocks cost a store."""

    def __init__(self, store: Store) -> None:
        self.store, self.workers = store, workers_of(store.pid)
        self.seconds = self.all_s = self.main_s = self.gil_s = 0.0
        self.busiest: list[float] = []

    @contextlib.contextmanager
    def counted(self, *, with_gil: bool = False) -> Iterator[None]:
        has_spy = with_gil and shutil.which("py-spy")
        with gil_held(self.store.pid) if has_spy else contextlib.nullcontext() as gil:
            before = self._now()
            yield
            spent = [now - then for now, then in zip(self._now(), before, strict=True)]
        seconds, all_s, main_s, *workers_s = spent
        self.seconds += seconds
        self.all_s += all_s
        self.main_s += main_s
        self.gil_s += main_s * gil["held_s"] / gil["busy_s"] if gil else 0
        self.busiest.append(max(workers_s) / sum(workers_s) if workers_s else 0)

    def _now(self) -> list[float]:
        each_s = [cpu_ms_of(pid) / 1e3 for pid in (self.store.pid, *self.workers)]
        return [time.perf_counter(), cpu_s_of(self.store.pid), *each_s]


def report_all(name: str, every: Sequence[Costs], amount: float) -> None:
    alone_s = every[0].all_s
    for costs in every:
        figures = {
            "per_s": amount / costs.seconds,
            "cpu_s": costs.all_s,
            "main": costs.main_s / alone_s,
            "gil": costs.gil_s / alone_s,
            "all": costs.all_s / alone_s,
            "busiest": statistics.median(costs.busiest),
        }
        shown = {key: round(value, 3) for key, value in figures.items() if value}
        report(measured=name, workers=len(costs.workers), **shown)


def server_of(args: argparse.Namespace, count: int) -> Server:
    settings = {**SETTINGS, **dict(args.set), "server.workers": str(count)}
    return Server(settings, program=args.program)


@contextlib.contextmanager
def started(
    args: argparse.Namespace, data: Path | None = None
) -> Iterator[list[Store]]:
    """Yield the stores, each with a copy of `data`; the first has no workers."""
    with contextlib.ExitStack() as stack:
        servers = [stack.enter_context(server_of(args, n)) for n in (0, *args.workers)]
        for server in servers:
            if data is not None:
                shutil.copytree(data, server.data)
            server.start()
            settled_cpu_s_of(server.pid)
        yield [Store(each.url, each.pid) for each in servers]


def agents_of(args: argparse.Namespace) -> Agents:
    return Agents(
        seed=args.seed,
        tenants=tenants_of(AGENTS, args.tenants, is_unequal=False, seed=args.seed),
        lines=LINES,
        period_s=1,
        form="protobuf",
        start_ns=time.time_ns() - DASHBOARD_S * NS_PER_S,
    )


async def small(args: argparse.Namespace) -> None:
    agents = agents_of(args)
    with started(args) as stores:
        for costs in (every := [*map(Costs, stores)]):
            pids = costs.workers or [costs.store.pid]
            own_mib = max(memory_of(pid)["anonymous_mib"] for pid in pids)
            report(measured="idle", workers=len(costs.workers), own_mib=own_mib)
        for number in range(-1, ROUNDS):
            turns = agents.all * (PUSHES // AGENTS)
            pushes = [agents.push(a, a.sent_until_ns + NS_PER_S) for a in turns]
            for costs in every:
                with costs.counted() if number >= 0 else contextlib.nullcontext():
                    await _push(costs.store, pushes, args.clients)
    report_all("small pushes", every, ROUNDS * PUSHES)


async def panels(args: argparse.Namespace) -> None:
    """Agents push between the refreshes; a panel's connection changes each time."""
    agents = agents_of(args)
    with started(args) as stores, contextlib.ExitStack() as stack:
        history = [*agents.history(time.time_ns())]
        for store in stores:
            await _push(store, history, 1)
        every = [*map(Costs, stores)]
        pools = [stack.enter_context(connections_to([s], CLIENTS)) for s in stores]
        for number in range(-WARM_UPS, REFRESHES):
            now_ns = time.time_ns()
            pushes = [agents.push(each, now_ns) for each in agents.all]
            boards = [agents.dashboard(now_ns, number=n) for n in range(DASHBOARDS)]
            requests = [panel for board in boards for panel in board.values()]
            for costs, connections in zip(every, pools, strict=True):
                await _push(costs.store, pushes, LARGE_CLIENTS)
                await asyncio.sleep(QUIET_S)
                pairs = zip(connections[number + WARM_UPS :], requests, strict=False)
                with costs.counted() if number >= 0 else contextlib.nullcontext():
                    await asyncio.gather(*(c.send(panel) for c, panel in pairs))
    report_all("panels", every, REFRESHES * len(requests))


def flushes_of(logs: Logs) -> list[list[Request]]:
    """Return the large pushes, grouped by the flush that follows them."""
    pushes = [
        Request.post(PUSH_PATH, TENANTS["json"], body.data, FORMATS["json"][1], lines=0)
        for frame in logs.frames()
        for body in bodies_in(frame, logs, "json")
    ]
    size = -(-len(pushes) // FLUSHES)
    return [pushes[first : first + size] for first in range(0, len(pushes), size)]


async def large(args: argparse.Namespace) -> None:
    flushes = flushes_of(workload_of(args)[0])
    with started(args) as stores:
        every = [*map(Costs, stores)]
        for pushes, costs in itertools.product(flushes, every):
            with costs.counted(with_gil=True):
                await _push(costs.store, pushes, LARGE_CLIENTS)
                costs.store.flush()
    report_all("large pushes", every, args.megabytes)


async def scans(args: argparse.Namespace) -> None:
    logs, queries = workload_of(args)
    queries = [each for each in queries if each.kind == "scan"]
    expected = expected_of(queries, logs.frames())
    with server_of(args, 0) as writer:
        for state in ("block files", "packs", "merged packs"):
            writer.start()
            store = Store(writer.url, writer.pid)
            for pushes in flushes_of(logs) if state == "block files" else ():
                await _push(store, pushes, LARGE_CLIENTS)
                store.flush()
            store.compact() if state == "merged packs" else store.flush()
            writer.stop()
            writer.settings["ingester.hot_tier_size"] = "0B"
            assert any(writer.data.rglob("*.blocks")) == (state == "block files")
            with started(args, writer.data) as stores:
                _scan(stores, state, queries, expected, args.repeat)


def _scan(stores: Sequence[Store], state: str, queries, expected, repeat: int) -> None:
    for query, store in itertools.product(queries, stores):
        if problem := store.measure(query, expected[query.name].result)["problem"]:
            raise RuntimeError(f"{query.name}: {problem}")
    totals = [*map(Costs, stores)]
    for query in queries:
        every = [*map(Costs, stores)]
        for total, costs in [*zip(totals, every, strict=True)] * repeat:
            with total.counted(), costs.counted():
                costs.store.send(query)
        report_all(f"{state}: {query.name}", every, repeat)
    report_all(f"scans of {state}", totals, repeat * len(queries))


async def _push(store: Store, pushes, clients: int) -> None:
    sent = await Pusher([store]).push_all(pushes, clients)
    if problem := summary_of(sent)["problem"]:
        raise RuntimeError(problem)


def main() -> None:
    phases = {each.__name__: each for each in (small, panels, large, scans)}
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--workers", type=int, nargs="*", default=[3, 8])
    parser.add_argument("--phases", **some_of(*phases))
    parser.add_argument("--tenants", type=int, default=1, help="of the agents")
    parser.add_argument("--clients", type=int, default=CLIENTS, help="of small pushes")
    parser.add_argument("--megabytes", type=float, default=400)
    parser.add_argument("--real", type=Path, nargs="+", metavar="FILE")
    parser.add_argument("--streams", type=int, help="multiply the real logs")
    parser.add_argument("--repeat", type=int, default=3, help="runs of each scan")
    parser.add_argument("--seed", type=int, default=1)
    parser.set_defaults(days=1, sparse=False, varied=False)
    add_server_options(parser)
    args = parser.parse_args()
    for name in args.phases:
        uvloop.run(phases[name](args))
