"""Store small pushes together: a group costs little more than a single push.

While a group is being written, further pushes are collected for the next one. If the
last group had several pushes, the next one waits briefly for as many, because clients
that were acknowledged together send again together.

Owns the tasks that store groups. Used on one event loop.
"""

import asyncio
from collections.abc import Awaitable, Callable, Hashable, Sequence
from dataclasses import dataclass, field
from typing import Generic, TypeAlias, TypeVar

from loki_py.model.batch import EntryBatch

ROWS_MAX = 2_000
"""The most entries of a push that may join a group; larger ones are stored at once."""
BYTES_MAX = 512 << 10
"""The same for the bytes of its lines and metadata."""
GROUP_ROWS_MAX = 8_000
"""A group with this many entries does not wait for more."""
GROUP_BYTES_MAX = 4 << 20
"""Nor does one with this many bytes of lines and metadata."""
LINGER_SECONDS = 0.001
"""How long a group waits until it has as many pushes as the last one."""
LANES_MAX = 1_000
"""Keys whose last group is remembered."""

Key = TypeVar("Key", bound=Hashable)
Outcome: TypeAlias = Exception | None
Run: TypeAlias = Callable[[Key, Sequence[EntryBatch]], Awaitable[Sequence[Outcome]]]


@dataclass(slots=True)
class _Lane:
    """The pushes that wait under one key.

    Attributes:
        batches, done: the waiting pushes, and the futures of their results.
        rows, bytes: their total size, counting lines and metadata.
        running: groups that are being stored.
        expected_count: how many pushes the next group waits for: those of the last
            group, whose clients may send again, and those that came meanwhile.
        timer: ends that wait.
    """

    batches: list[EntryBatch] = field(default_factory=list)
    done: list["asyncio.Future[None]"] = field(default_factory=list)
    rows: int = 0
    bytes: int = 0
    running: int = 0
    expected_count: int = 1
    timer: asyncio.TimerHandle | None = None


def is_small(batch: EntryBatch) -> bool:
    """Return whether a push may join a group."""
    return len(batch) <= ROWS_MAX and _bytes_of(batch) <= BYTES_MAX


def _bytes_of(batch: EntryBatch) -> int:
    return batch.total_line_bytes() + batch.total_metadata_bytes()


class PushGroups(Generic[Key]):
    """Gathers pushes of one key and hands each group to `run`.

    Args:
        run: stores a group; returns the error of each push, or None. If it raises, all
            pushes fail with that error.
    """

    def __init__(self, run: Run[Key]) -> None:
        self._run = run
        self._lanes: dict[Key, _Lane] = {}
        self._tasks: set[asyncio.Task[None]] = set()

    async def push(self, key: Key, batch: EntryBatch) -> None:
        """Return once the push is stored, or raise its error."""
        lane = self._lanes.get(key)
        if lane is None:
            lane = self._new_lane(key)
        done = asyncio.get_running_loop().create_future()
        lane.batches.append(batch)
        lane.done.append(done)
        lane.rows += len(batch)
        lane.bytes += _bytes_of(batch)
        self._advance(key, lane)
        await done

    def _new_lane(self, key: Key) -> _Lane:
        if len(self._lanes) >= LANES_MAX:
            lanes = self._lanes.items()
            self._lanes = {k: lane for k, lane in lanes if lane.batches or lane.running}
        lane = self._lanes[key] = _Lane()
        return lane

    def _advance(self, key: Key, lane: _Lane) -> None:
        """Start the waiting group now, or make sure that it starts later."""
        is_full = lane.rows >= GROUP_ROWS_MAX or lane.bytes >= GROUP_BYTES_MAX
        if lane.running and not is_full:
            return
        if is_full or len(lane.batches) >= lane.expected_count:
            self._start(key, lane)
        elif lane.timer is None:
            loop = asyncio.get_running_loop()
            lane.timer = loop.call_later(LINGER_SECONDS, self._start, key, lane)

    def _start(self, key: Key, lane: _Lane) -> None:
        if lane.timer is not None:
            lane.timer.cancel()
            lane.timer = None
        batches, done = lane.batches, lane.done
        lane.batches, lane.done, lane.rows, lane.bytes = [], [], 0, 0
        lane.running += 1
        task = asyncio.create_task(self._go(key, lane, batches, done))
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)

    async def _go(
        self,
        key: Key,
        lane: _Lane,
        batches: Sequence[EntryBatch],
        done: Sequence["asyncio.Future[None]"],
    ) -> None:
        try:
            outcomes = await self._run(key, batches)
        except Exception as error:  # noqa: BLE001  # raised where the pushes wait
            outcomes = [error] * len(done)
        lane.running -= 1
        lane.expected_count = len(batches) + len(lane.batches)
        for future, outcome in zip(done, outcomes, strict=True):
            if future.done():
                continue  # its client went away
            if outcome is None:
                future.set_result(None)
            else:
                future.set_exception(outcome)
        if lane.batches:
            self._advance(key, lane)
