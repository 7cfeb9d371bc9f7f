"""Keep the workers of a store running, and informed of what the main process changes.

Owns the processes, and a task for each. A worker that ends, or does not respond, is
replaced. Start the pool before other services, since `/ready` is served through a
worker, and `drain` it before they stop. Used on one event loop.
"""

import asyncio
import itertools
from collections.abc import Awaitable, Callable, Mapping
from contextlib import AbstractContextManager, nullcontext, suppress
from dataclasses import dataclass, field
from functools import partial
from typing import Any, NamedTuple, Protocol

from prometheus_client import CollectorRegistry

from loki_py.base.runtime.logs import logger_of
from loki_py.base.runtime.metrics import Metrics, text_of
from loki_py.base.runtime.mirror import Mirror
from loki_py.base.runtime.tasks import (
    Tasks,
    backoff_s,
    end_task,
    report_failure,
    supervise,
)
from loki_py.base.system.shared_memory import Address
from loki_py.base.time_units import NS_PER_S
from loki_py.config.schema import Config
from loki_py.errors import LokiError, Unavailable
from loki_py.workers.link import Link, LinkLost
from loki_py.workers.metrics import Samples, total_of, with_ended
from loki_py.workers.packs import PackWriters
from loki_py.workers.quotas import QuotaTable
from loki_py.workers.references import References
from loki_py.workers.scans import ScanDelegates

TICK_S = 1.0
"""How often a worker is sent the changes of the mirror, even if there are none."""

SLOW_TICKS = 2
"""A worker that has not responded for this long gets no connections."""

SILENT_TICKS_MAX, START_TICKS_MAX = 30, 300
"""A worker is killed if a response, or its start, takes this long. Ticks are counted,
because the clock also runs while a machine is frozen."""

FAILED_STARTS_MAX = 3
"""After this many in a row the store ends, unless it is serving with others."""

RESTART_S_MAX = 30.0
METRICS_S_MAX = 2.0
EXIT_S_MAX = 5.0
"""How long a worker may take to exit, after the time that its requests may take."""

REPORTED_S = 300
"""How long the status shows that a worker has ended."""

_log = logger_of("workers")


class Setup(NamedTuple):
    """What a new worker is told; the pool adds the last two. Numbers begin at 1."""

    config: Config
    version: str
    instance_id: str
    roles: frozenset[str]
    quotas: Address
    number: int = 0
    mirrored: Mapping[str, object] = {}


class NewWorker(Protocol):
    """A process that has only been spawned."""

    async def start(self, setup: Setup) -> None:
        """Return when it takes connections, and serves `WorkerCalls`."""


class WorkerCalls(Protocol):
    """A worker, as the main process sees it."""

    async def update(self, changed: Mapping[str, object]) -> None: ...

    async def samples(self) -> Samples: ...

    def index_changed(self, tenant: str) -> None: ...

    def deletions_changed(self, tenant: str | None) -> None:
        """Forget the delete requests of one tenant, or of all."""

    def stop(self) -> None:
        """Call `Worker.retire`, finish the open requests, and exit."""


class Child(Protocol):
    """The process of a worker."""

    @property
    def pid(self) -> int: ...

    def connect(self, number: int, other: Any, other_number: int) -> None:
        """Give it and another child a link to each other."""

    async def end(self) -> str:
        """Kill it if it still runs; return how it has ended, or "" if cleanly."""


@dataclass(eq=False)
class Worker:
    """A process, from its start to its end.

    Attributes:
        links: to all workers that take new work, by their number.
        mirrored: the values that it has been sent.
        samples: its metrics at the last scrape.
        silent_ticks: how long we have been waiting for it.
    """

    number: int
    link: Link
    child: Child
    calls: WorkerCalls
    links: dict[int, Link]
    mirrored: Mapping[str, object]
    samples: Samples = field(default_factory=dict)
    silent_ticks: int = 0

    async def retire(self) -> None:
        """Is called by the worker; it gets no more connections or work after that."""
        self.links.pop(self.number, None)

    async def refresh_samples(self) -> None:
        """Keep the former ones if it is slow. It calls this too, before it exits."""
        with suppress(LinkLost, TimeoutError):
            async with asyncio.timeout(METRICS_S_MAX):
                self.samples = await self.calls.samples()


class WorkerPool:
    """A service.

    Args:
        spawn: starts a process, and connects the link to it.

    Attributes:
        serving: serves the objects of the main process on a link, during a block.
        is_stopping: if so, no worker is replaced; systemd signals all at once.
        complete: set once all workers have run at the same time.
        scans, packs: give work of the main process to the workers.
    """

    def __init__(
        self,
        setup: Setup,
        table: QuotaTable,
        mirror: Mirror,
        registry: CollectorRegistry,
        spawn: Callable[[Link], Awaitable[Child]],
    ) -> None:
        self._setup, self._count = setup, int(setup.config.server.workers)
        self._mirror, self._registry, self._spawn = mirror, registry, spawn
        self._table = table
        self.references = References()
        self.serving: Callable[[Link], AbstractContextManager[object]] = nullcontext
        self._links: dict[int, Link] = {}
        self.scans = ScanDelegates(self._links, self.references, takes_share=False)
        self.packs = PackWriters(self._links, self.references)
        self._started: dict[int, Worker] = {}
        self._tasks: dict[int, asyncio.Task[None]] = {}
        self._updates = Tasks()
        self._turns = itertools.count()
        self._retained: Samples = {}
        self._last_end = 0.0, ""
        self.complete = asyncio.Event()
        self.is_stopping: Callable[[], bool] = lambda: False
        new = Metrics(registry, "loki_py_")
        running = new.gauge("workers", "Worker processes that serve requests.")
        running.set_function(lambda: len(self._started))
        self._ends = new.counter(
            "worker_restarts_total", "Workers that have ended and were replaced."
        )

    async def start(self) -> None:
        for number in range(1, self._count + 1):
            keep = partial(self._keep_running, number)
            self._tasks[number] = supervise(keep, "worker", is_essential=True)

    async def drain(self) -> None:
        """Let all workers finish their requests and exit, once `is_stopping`."""
        for worker in self._started.values():
            worker.calls.stop()
        if tasks := [self._tasks[number] for number in self._started]:
            seconds = self._setup.config.server.shutdown_ns_max / NS_PER_S + EXIT_S_MAX
            await asyncio.wait(tasks, timeout=seconds)

    async def stop(self) -> None:
        """Kill the workers that still run."""
        while self._tasks:
            await end_task(self._tasks.popitem()[1])

    def reason_not_ready(self) -> str | None:
        if self.complete.is_set():
            return None
        return f"{len(self._started)} of {self._count} workers have started"

    def problem(self) -> str:
        """Return why a worker has ended, if that was recently."""
        until_s, text = self._last_end
        return text if text and asyncio.get_running_loop().time() < until_s else ""

    def next_child(self) -> Child | None:
        """Return the process whose turn it is to get a connection, if one runs."""
        able = [self._started[number] for number in self._links]
        able = [each for each in able if each.silent_ticks < SLOW_TICKS] or able
        return able[next(self._turns) % len(able)].child if able else None

    def index_changed(self, tenant: str) -> None:
        """Notify the workers, before any later selection can reach them; any thread."""
        for worker in [*self._started.values()]:
            worker.link.loop.call_soon_threadsafe(worker.calls.index_changed, tenant)

    def deletions_changed(self, tenant: str | None = None) -> None:
        for worker in self._started.values():
            worker.calls.deletions_changed(tenant)
            self._updates.start(_updated(worker, {}))  # the response confirms both

    async def synchronize(self, wait_s_max: float | None = None) -> None:
        """Wait until all workers know the mirror's values, and of delete requests."""
        self.send_changes()
        if self._updates:
            await asyncio.wait(self._updates, timeout=wait_s_max)

    def send_changes(self) -> None:
        values = self._mirror.values()
        for worker in self._started.values():
            self._send_changes(worker, values)

    def links(self) -> list[Link]:
        """Return the links to all workers that may run requests."""
        return [each.link for each in self._started.values()]

    async def metrics(self) -> bytes:
        """Return the metrics of all processes; the last ones of a slow worker."""
        await asyncio.gather(*map(Worker.refresh_samples, self._started.values()))
        others = [self._retained, *(each.samples for each in self._started.values())]
        return await text_of(self._registry, lambda own: total_of(own, others))

    def _send_changes(self, worker: Worker, values: Mapping[str, object]) -> None:
        if changed := {n: v for n, v in values.items() if v != worker.mirrored[n]}:
            worker.mirrored = values
            self._updates.start(_updated(worker, changed))

    async def _keep_running(self, number: int) -> None:
        failures = 0
        while True:
            try:
                has_started, reason = await self._run(number)
            except OSError as error:
                has_started, reason = False, f"it cannot be started: {error}"
            if self.is_stopping():
                return
            self._ends.inc()
            if has_started and not reason:  # it was sent SIGTERM
                continue
            _log.error(
                "a worker has ended, and is replaced", worker=number, reason=reason
            )
            until_s = asyncio.get_running_loop().time() + REPORTED_S
            self._last_end = until_s, f"worker {number}: {reason}"
            failures = 0 if has_started else failures + 1
            is_serving = self._started and self.complete.is_set()
            if failures >= FAILED_STARTS_MAX and not is_serving:
                report_failure("worker", Unavailable(reason), is_fatal=True)
                return
            await asyncio.sleep(backoff_s(failures, max_s=RESTART_S_MAX))

    async def _run(self, number: int) -> tuple[bool, str]:
        """Run one process; return whether it has started, and why it has ended."""
        link, reason = Link(), ""
        child = await self._spawn(link)
        worker = Worker(
            number,
            link,
            child,
            link.proxy(WorkerCalls),
            self._links,
            self._mirror.values(),
        )
        link.serve(Worker, worker)
        try:
            with self.serving(link), suppress(LinkLost):
                await self._watch(worker)
        except (LokiError, OSError) as error:
            reason = str(error)
        finally:
            self._links.pop(number, None)
            has_started = self._started.pop(number, None) is not None
            self._retained = with_ended(self._retained, worker.samples)
            ending = await child.end()
            self._table.release(number)
        return has_started, reason or ending

    async def _watch(self, worker: Worker) -> None:
        """Start a worker and keep it up to date. Raises: LinkLost when it has ended."""
        setup = self._setup._replace(number=worker.number, mirrored=worker.mirrored)
        await _responding(
            worker, worker.link.proxy(NewWorker).start(setup), START_TICKS_MAX
        )
        # It must not serve a request with the tokens or limits of some seconds ago.
        while (values := self._mirror.values()) != worker.mirrored:
            worker.mirrored = values
            await _responding(worker, worker.calls.update(values), SILENT_TICKS_MAX)
        for other in self._started.values():
            worker.child.connect(worker.number, other.child, other.number)
        self._started[worker.number], self._links[worker.number] = worker, worker.link
        if len(self._started) == self._count:
            self.complete.set()
        _log.info("worker runs", worker=worker.number, pid=worker.child.pid)
        while True:
            with suppress(TimeoutError):
                async with asyncio.timeout(TICK_S):
                    await worker.link.closed.wait()
            self._send_changes(worker, self._mirror.values())
            await _responding(worker, worker.calls.update({}), SILENT_TICKS_MAX)


async def _updated(worker: Worker, changed: Mapping[str, object]) -> None:
    try:
        await worker.calls.update(changed)
    except LokiError, OSError:
        worker.link.close()  # it must not go on with outdated tokens


async def _responding(worker: Worker, call: Awaitable[None], ticks_max: int) -> None:
    """Await a call. Raises: its error; Unavailable if it takes too long."""
    task = asyncio.ensure_future(call)
    try:
        while not (await asyncio.wait([task], timeout=TICK_S))[0]:
            worker.silent_ticks += 1
            if worker.silent_ticks >= ticks_max:
                raise Unavailable(f"it has not responded for {ticks_max * TICK_S:g} s")
        worker.silent_ticks = 0
        task.result()
    finally:
        task.cancel()
