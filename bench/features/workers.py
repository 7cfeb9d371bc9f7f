"""Measure how much CPU stays in the main process when a store has workers.

Runs the same work on one process, and then with each number of `--workers`. `main` and
`all` are the CPU time of the main process and of all processes, relative to that of the
one process. `gil` is the part of `main` that holds the GIL; it needs py-spy. `busiest`
is the busiest worker's share of the workers' CPU time. Scans are those of `mixed.py`,
each sent alone and without caches; their results are checked.
"""

import argparse
import asyncio
import contextlib
import shutil
import statistics
import tempfile
import time
from collections.abc import Iterator, Mapping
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
from bench.workloads.mixed_logs import NS_PER_S
from bench.workloads.queries import expected_of

AGENTS, LINES, CLIENTS, PUSHES = 100, 20, 192, 25_000
DASHBOARDS, REFRESHES, WARM_UPS = 2, 20, 3
LARGE_CLIENTS, FLUSHES = 4, 3


class Costs:
    """Adds up the time and the CPU time of some blocks."""

    def __init__(self, store: Store) -> None:
        self._pid, self._workers = store.pid, workers_of(store.pid)
        self.seconds = self.all_s = self.main_s = 0.0
        self.busiest: list[float] = []

    @contextlib.contextmanager
    def counted(self) -> Iterator[None]:
        before = self._now()
        yield
        spent = (now - then for now, then in zip(self._now(), before, strict=True))
        seconds, all_s, main_s, *workers_s = spent
        self.seconds += seconds
        self.all_s += all_s
        self.main_s += main_s
        if workers_s:
            self.busiest.append(max(workers_s) / sum(workers_s))

    def _now(self) -> list[float]:
        each_s = [cpu_ms_of(pid) / 1e3 for pid in (self._pid, *self._workers)]
        return [time.perf_counter(), cpu_s_of(self._pid), *each_s]


class Run:
    """The work, and what it has cost one process."""

    def __init__(self, args: argparse.Namespace) -> None:
        self._args = args
        self._alone_s: dict[str, float] = {}
        self.count = 0
        if "large" in args.phases:
            logs, queries = workload_of(args)
            self._scans = [each for each in queries if each.kind == "scan"]
            self._expected = expected_of(self._scans, logs.frames())
            tenant, content_type = TENANTS["json"], FORMATS["json"][1]
            self._large = [
                Request.post(PUSH_PATH, tenant, body.data, content_type, lines=0)
                for frame in logs.frames()
                for body in bodies_in(frame, logs, "json")
            ]

    @contextlib.contextmanager
    def _started(self, more: Mapping[str, str] | None = None) -> Iterator[Store]:
        settings = {**SETTINGS, **(more or {}), **dict(self._args.set)}
        if self.count:
            settings["server.workers"] = str(self.count)
        with Server(settings, program=self._args.program) as server:
            server.start()
            settled_cpu_s_of(server.pid)
            yield Store(server.url, server.pid)

    def _report(self, name: str, costs: Costs, amount: float, gil: float = 0) -> None:
        """Print a record; `gil` is the share of the main process's CPU time."""
        alone_s = self._alone_s.setdefault(name, costs.all_s)
        figures = {
            "per_s": amount / costs.seconds,
            "cpu_s": costs.all_s,
            "main": costs.main_s / alone_s,
            "gil": gil * costs.main_s / alone_s,
            "all": costs.all_s / alone_s,
            "busiest": statistics.median(costs.busiest or [0]),
        }
        shown = {key: round(value, 3) for key, value in figures.items() if value}
        report(measured=name, workers=self.count, **shown)

    def _agents(self) -> Agents:
        seed = self._args.seed
        return Agents(
            seed=seed,
            tenants=tenants_of(AGENTS, self._args.tenants, is_unequal=False, seed=seed),
            lines=LINES,
            period_s=1,
            form="protobuf",
            start_ns=time.time_ns() - DASHBOARD_S * NS_PER_S,
        )

    async def small(self) -> None:
        agents = self._agents()
        pushes = [
            agents.push(agent, agent.sent_until_ns + NS_PER_S)
            for agent in agents.all * (PUSHES // AGENTS + WARM_UPS * 10)
        ]
        with self._started() as store:
            pids = workers_of(store.pid) or [store.pid]
            own_mib = max(memory_of(pid)["anonymous_mib"] for pid in pids)
            report(measured="idle", workers=self.count, own_mib=own_mib)
            await _push(store, pushes[:-PUSHES], CLIENTS)
            with (costs := Costs(store)).counted():
                await _push(store, pushes[-PUSHES:], CLIENTS)
        self._report("small pushes", costs, PUSHES)

    async def panels(self) -> None:
        """Agents push between the refreshes; a panel's connection changes each time."""
        agents = self._agents()
        with self._started() as store:
            await _push(store, agents.history(time.time_ns()), 1)
            costs = Costs(store)
            with connections_to([store], CLIENTS) as connections:
                for number in range(-WARM_UPS, REFRESHES):
                    now_ns = time.time_ns()
                    await _push(store, [agents.push(a, now_ns) for a in agents.all], 4)
                    await asyncio.sleep(0.7)
                    panels = [
                        panel
                        for each in range(DASHBOARDS)
                        for panel in agents.dashboard(now_ns, number=each).values()
                    ]
                    pairs = zip(connections[number + WARM_UPS :], panels, strict=False)
                    with costs.counted() if number >= 0 else contextlib.nullcontext():
                        await asyncio.gather(*(c.send(panel) for c, panel in pairs))
        self._report("panels", costs, REFRESHES * len(panels))

    async def large(self) -> None:
        with tempfile.TemporaryDirectory(prefix="loki-py-workers-") as folder:
            settings = {"common.storage.filesystem.chunks_directory": folder}
            with self._started(settings) as store:
                await self._write(store)
                self._scan(store, "block files")
            with self._started(settings) as store:
                self._scan(store, "packs")
                store.compact()
                self._scan(store, "merged packs")

    async def _write(self, store: Store) -> None:
        costs, size = Costs(store), -(-len(self._large) // FLUSHES)
        has_spy = shutil.which("py-spy")
        sampling = gil_held(store.pid) if has_spy else contextlib.nullcontext()
        with sampling as gil, costs.counted():
            for first in range(0, len(self._large), size):
                await _push(store, self._large[first : first + size], LARGE_CLIENTS)
                store.flush()
        share = gil["held_s"] / gil["busy_s"] if gil else 0
        self._report("large pushes", costs, self._args.megabytes, share)

    def _scan(self, store: Store, state: str) -> None:
        for query in self._scans:
            expected = self._expected[query.name].result
            if problem := store.measure(query, expected)["problem"]:
                raise RuntimeError(f"{query.name}: {problem}")
        settled_cpu_s_of(store.pid)
        total, repeat = Costs(store), self._args.repeat
        for query in self._scans:
            costs = Costs(store)
            for _ in range(repeat):
                with total.counted(), costs.counted():
                    store.send(query)
            self._report(f"{state}: {query.name}", costs, repeat)
        self._report(f"scans of {state}", total, repeat * len(self._scans))


async def _push(store: Store, pushes, clients: int) -> None:
    sent = await Pusher([store]).push_all(pushes, clients)
    if problem := summary_of(sent)["problem"]:
        raise RuntimeError(problem)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--workers", type=int, nargs="*", default=[3, 8])
    parser.add_argument("--phases", **some_of("small", "panels", "large"))
    parser.add_argument("--tenants", type=int, default=1, help="of the agents")
    parser.add_argument("--megabytes", type=float, default=400)
    parser.add_argument("--real", type=Path, nargs="+", metavar="FILE")
    parser.add_argument("--streams", type=int, help="multiply the real logs")
    parser.add_argument("--repeat", type=int, default=3, help="runs of each scan")
    parser.add_argument("--seed", type=int, default=1)
    parser.set_defaults(days=1, sparse=False)
    add_server_options(parser)
    args = parser.parse_args()
    run = Run(args)
    for phase in args.phases:
        for run.count in (0, *args.workers):
            uvloop.run(getattr(run, phase)())
