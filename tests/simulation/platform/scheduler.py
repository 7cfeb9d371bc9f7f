"""Run the threads of all simulated processes one at a time, in virtual time.

Each thread is a fiber (a greenlet). It runs until it waits; time then jumps to the next
event. A fiber that is woken runs after a random delay, so the seed decides the order.
"""

import asyncio
import heapq
import itertools
import math
import random
from asyncio.tasks import _swap_current_task
from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Any

import greenlet


@dataclass(eq=False)
class Process:
    """A simulated process: a set of fibers that are paused and killed together.

    Attributes:
        host: its name in the network.
        disk: a `disks.Disk`; None if its files are not simulated.
        offset_ns: returns how far the process's wall clock is ahead.
        on_io: called before each write to a disk, and before and after each write to
            the bucket; it may kill the process.
        on_death: callbacks that run once when the process is killed.
    """

    host: str
    disk: Any = None
    offset_ns: Callable[[], int] = lambda: 0
    on_io: Callable[[str], None] = lambda _: None
    on_death: list[Callable[[], None]] = field(default_factory=list)
    is_alive: bool = True
    is_paused: bool = False
    held: list[tuple[Fiber, int]] = field(default_factory=list)


class Fiber(greenlet.greenlet):
    """A thread of a process.

    Attributes:
        loop: the event loop that it runs, if any.
        waits: the number of the fiber's current wait; wake-ups meant for an earlier
            wait are ignored.
    """

    def __init__(self, process: Process, work: Callable[[], object], ident: int):
        super().__init__(parent=SCHEDULER.hub)
        self.process, self.work, self.ident = process, work, ident
        self.loop: Any = None
        self.task: asyncio.Task | None = None
        self.waits = self.locks_count = 0
        self.locals: dict[object, dict[str, Any]] = {}
        self.ended = Signal()
        self.is_done = False

    def run(self) -> None:
        try:
            self.work()
        except BaseException as error:  # noqa: BLE001  # fails the run
            SCHEDULER.fail(error)
        self.is_done = True
        SCHEDULER.retire(self)
        self.ended.notify()


class Signal:
    """Wakes the fibers that wait for a condition, so that they test it again."""

    def __init__(self) -> None:
        self._waiting: list[tuple[Fiber, int]] = []

    def notify(self) -> None:
        waiting, self._waiting = self._waiting, []
        for fiber, waits in waiting:
            if fiber.waits == waits:
                SCHEDULER.wake(fiber)

    def wait_for(self, holds: Callable[[], object], timeout_s: float | None = None):
        """Wait until the condition holds; return False if the timeout passes first."""
        end_s = math.inf if timeout_s is None else SCHEDULER.now_s + timeout_s
        while not holds():
            if SCHEDULER.now_s >= end_s:
                return False
            fiber = SCHEDULER.current
            self._waiting.append((fiber, fiber.waits))
            SCHEDULER.block(end_s)
        return True


class Scheduler:
    """The clock and the events of a run.

    Attributes:
        now_s: the monotonic time of all processes.
        epoch_ns: the true wall time at `now_s` 0.
        rng: the source of all random decisions that the history does not specify.
        jitter_s: the typical delay before a woken fiber runs.
        current: the fiber that runs; None between fibers and outside a run.
    """

    def __init__(self) -> None:
        self.hub = greenlet.getcurrent()
        self.current: Any = None
        self.now_s, self.epoch_ns, self.jitter_s = 1000.0, 0, 1e-4
        self.rng = random.Random(0)
        self.failure: BaseException | None = None
        self._events: list[tuple[float, int, Any, int]] = []
        self._numbers = itertools.count()
        # Holds references, since freeing a suspended fiber runs its `finally` blocks.
        self._fibers: set[Fiber] = set()
        self._idents = itertools.count(1)
        self._free_idents: list[int] = []

    def true_ns(self) -> int:
        """Return what a correct wall clock shows."""
        return self.epoch_ns + int(self.now_s * 1e9)

    def run(self, process: Process, main: Callable[[], object]) -> None:
        """Run until `main` returns or something fails."""
        first, events = self.spawn(process, main), self._events
        while not first.is_done and self.failure is None:
            at_s, _, target, waits = heapq.heappop(events)
            if waits < 0:
                self.now_s = max(self.now_s, at_s)
                target()
            elif target.waits == waits and target.process.is_alive:
                self.now_s = max(self.now_s, at_s)
                self._resume(target)

    def fail(self, error: BaseException) -> None:
        """End the run at the next wait; only the first failure counts."""
        if self.failure is None:
            self.failure = error

    def spawn(self, process: Process, work: Callable[[], object]) -> Fiber:
        # Fiber ids are reused, like real thread ids.
        ident = self._free_idents.pop() if self._free_idents else next(self._idents)
        fiber = Fiber(process, work, ident)
        self._fibers.add(fiber)
        self.wake(fiber)
        return fiber

    def retire(self, fiber: Fiber) -> None:
        self._fibers.remove(fiber)
        self._free_idents.append(fiber.ident)
        fiber.waits += 1
        fiber.work, fiber.locals = None, {}

    def call_at(self, at_s: float, action: Callable[[], None]) -> None:
        """Schedule a callback to run between fibers; it must not wait."""
        heapq.heappush(self._events, (at_s, next(self._numbers), action, -1))

    def wake(self, fiber: Fiber) -> None:
        delay_s = self.jitter_s * self.rng.random()
        if delay_s < self.jitter_s / 50:  # occasionally, simulate a starved thread
            delay_s *= 5_000
        self._schedule(self.now_s + delay_s, fiber)

    def block(self, until_s: float = math.inf) -> None:
        """Suspend the current fiber until it is woken, or until `until_s`."""
        if until_s < math.inf:
            self._schedule(until_s, self.current)
        self.hub.switch()

    def sleep(self, seconds: float) -> None:
        end_s = self.now_s + seconds
        if self._events and end_s < self._events[0][0] and self.failure is None:
            self.now_s = end_s  # nothing else would run meanwhile
        while self.now_s < end_s:
            self.block(end_s)

    def pause(self, process: Process) -> None:
        process.is_paused = True

    def resume(self, process: Process) -> None:
        process.is_paused = False
        held, process.held = process.held, []
        for fiber, waits in held:
            if fiber.waits == waits:
                self.wake(fiber)

    def kill(self, process: Process) -> None:
        """Kill a process: its fibers never run again, not even their `finally` blocks.

        A fiber that kills its own process keeps running until it next waits.
        """
        if process.is_alive:
            process.is_alive = False
            for action in process.on_death:
                action()

    def _schedule(self, at_s: float, fiber: Fiber) -> None:
        heapq.heappush(self._events, (at_s, next(self._numbers), fiber, fiber.waits))

    def _resume(self, fiber: Fiber) -> None:
        if fiber.process.is_paused:
            fiber.process.held.append((fiber, fiber.waits))
            return
        fiber.waits += 1
        self.current = fiber
        if fiber.loop is not None:
            fiber.loop.activate()
            _swap_current_task(fiber.loop, fiber.task)
        fiber.switch()
        if fiber.loop is not None:
            # asyncio has one current task for the real thread, which fibers share.
            asyncio._set_running_loop(fiber.loop)  # it may have ended
            fiber.task = _swap_current_task(fiber.loop, None)
            asyncio._set_running_loop(None)
        self.current = None


SCHEDULER = Scheduler()
"""The only scheduler; it is global because the patched standard library uses it."""
