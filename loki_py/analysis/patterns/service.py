"""Find patterns in pushed lines, without delaying pushes.

A push hands over a sample of its lines and does not wait. One thread examines a limited
number of lines per second, each weighted to represent the skipped lines too. Only this
thread changes the table of patterns.

Counts are written to the object store every `PERSIST_NS`, when the ingester is flushed,
and at shutdown, and to the local disk every `LOCAL_SAVE_NS`. A killed process loses the
counts since the last write. Until counts are in the object store, queries get them from
this service.
"""

import asyncio
import time
from collections.abc import Callable, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from typing import TypeVar

import numpy as np
import pyarrow as pa

from loki_py.analysis.patterns.store import (
    PatternFile,
    PatternStore,
    UnstoredCounts,
    files_of,
)
from loki_py.analysis.patterns.table import SAMPLES_MAX, PatternTable
from loki_py.base.runtime.caches import CACHES
from loki_py.base.runtime.clock import Clock
from loki_py.base.runtime.logs import logger_of
from loki_py.base.runtime.tasks import end_task, report_failure, supervise
from loki_py.base.time_units import MINUTE_NS, NS_PER_S
from loki_py.cluster.protocols import PatternsInMemory
from loki_py.errors import Unavailable
from loki_py.model.batch import EntryBatch
from loki_py.model.group_batch import GroupBatch
from loki_py.model.levels import DETECTED_LEVEL
from loki_py.model.matchers import Conditions
from loki_py.model.pattern_rows import selected_rows

T = TypeVar("T")

LINES_PER_SECOND = 5_000
"""Maximum lines examined per second."""

LINE_S = 20e-6
"""CPU time budget per line; if lines take longer, fewer are examined."""

LINES_BURST = 20_000
LINES_AT_ONCE = 50
"""Lines that are examined between two pauses of the thread."""

PAUSE_FACTOR = 4
"""Length of a pause, as a multiple of the work before it. Requests and queries also
need the GIL, and have to wait while this thread has it."""

PENDING_MAX = 100
"""Maximum samples queued for the thread; further samples are dropped."""

FORGET_EVERY_NS = MINUTE_NS
PERSIST_NS = 15 * MINUTE_NS
"""How often counts are stored."""

LOCAL_SAVE_NS = MINUTE_NS
"""How often counts are written to the local disk."""

PERSIST_SAMPLES = SAMPLES_MAX // 2
"""Once memory holds this many counts, they are stored without waiting for
PERSIST_NS."""

ROWS_WAITING_MAX = 2 * SAMPLES_MAX
"""Maximum counts queued for the object store; beyond it, the oldest are dropped."""

WRITES_MAX = 8
"""Maximum concurrent file writes."""

TICK_S = 10.0
STOP_S_MAX = 10.0

_log = logger_of("patterns")


class PatternService:
    """Finds and counts the patterns of recently pushed lines.

    Args:
        unstored: buffers counts on the local disk until they are stored.
        writer: the name of this instance.
        left_out: called with the number of pushed lines that go uncounted, for example
            because the pattern thread is too busy to sample their batch.
    """

    def __init__(
        self,
        clock: Clock,
        store: PatternStore,
        unstored: UnstoredCounts,
        *,
        writer: str,
        left_out: Callable[[int], None],
    ) -> None:
        self._clock = clock
        self._store = store
        self._unstored = unstored
        self._writer = writer
        self._left_out = left_out
        self._table = PatternTable()
        CACHES.add("patterns", self._table)
        # Files that wait for the object store; only the thread changes them.
        self._waiting: dict[str, PatternFile] = {}
        self._persisting = asyncio.Lock()
        self._persisted_ns = clock.monotonic_ns()
        self._saved_ns = clock.monotonic_ns()
        self._ticks: asyncio.Task[None] | None = None
        self._pool = ThreadPoolExecutor(1, thread_name_prefix="patterns")
        self._pending = 0
        self._awaited = 0
        self._stopped = False
        self._credit = float(LINES_BURST)
        self._credit_ns = clock.monotonic_ns()
        self._overdrawn = 0.0
        self._forgot_ns = clock.monotonic_ns()

    def offer(self, group: GroupBatch) -> None:
        """Queue a sample of the group for the pattern thread, without waiting."""
        total = group.rows.shape.rows
        count = min(total, self._lines_allowed())
        if not count or self._stopped or self._pending >= PENDING_MAX:
            self._left_out(total)
            return
        self._credit -= count
        rows = np.arange(count) * total // count
        weight = total / count
        self._pending += 1
        loop = asyncio.get_running_loop()
        task = loop.run_in_executor(
            self._pool, self._process_sample, group, rows, weight
        )
        task.add_done_callback(self._on_sample_done)

    async def patterns(
        self, tenant: str, matchers: Conditions, *, start_ns: int, end_ns: int
    ) -> PatternsInMemory:
        """Return the counts that are not stored yet; see `PatternSource.patterns`."""

        def collect() -> PatternsInMemory:
            counted = self._table.rows(
                tenant, matchers, start_ns=start_ns, end_ns=end_ns
            )
            waiting = {k: f for k, f in self._waiting.items() if f.tenant == tenant}
            rows = [
                selected_rows(file.rows, matchers, start_ns=start_ns, end_ns=end_ns)
                for file in waiting.values()
            ]
            all_rows = pa.concat_tables([counted, *rows]).unify_dictionaries()
            return PatternsInMemory(self._writer, all_rows, tuple(waiting))

        return await self._on_thread(collect)

    async def persist(self) -> None:
        """Store all counts; they are durable on return.

        Raises: OSError, Unavailable if the object store fails. The counts stay here,
            and are stored later.
        """
        async with self._persisting:
            self._persisted_ns = self._clock.monotonic_ns()
            files = await self._on_thread(self._take_counts)
            # Save the files locally, under the keys they will have in the object store.
            await self._keep(dict(files))
            await self._write_all(files)
            await self._keep({})

    async def evict(self, tenant: str) -> None:
        """Store a tenant's counts, and forget its patterns; see `PatternCounter`."""
        async with self._persisting:
            files = await self._on_thread(self._take_counts, tenant)
            await self._write_all([pair for pair in files if pair[1].tenant == tenant])
            others = await self._on_thread(self._unstored_files)
            await asyncio.to_thread(self._unstored.keep, others)

    async def _write_all(self, files: Sequence[tuple[str, PatternFile]]) -> None:
        for first in range(0, len(files), WRITES_MAX):
            writes = [self._write(*pair) for pair in files[first:][:WRITES_MAX]]
            for failure in await asyncio.gather(*writes, return_exceptions=True):
                if failure is not None:
                    raise failure

    async def keep(self) -> None:
        """Write the counts that are not stored yet to the local disk."""
        async with self._persisting:
            await self._keep(await self._on_thread(self._unstored_files))

    async def _keep(self, files: Mapping[str, PatternFile]) -> None:
        self._saved_ns = self._clock.monotonic_ns()
        try:
            await asyncio.to_thread(self._unstored.keep, files)
        except (OSError, Unavailable) as error:
            _log.error(
                "cannot write pattern counts to the local disk", error=repr(error)
            )

    def _unstored_files(self) -> dict[str, PatternFile]:
        now_ns = self._clock.now_ns()
        files = dict(self._waiting)
        for tenant, rows in self._table.counted().items():
            files |= files_of(tenant, self._writer, rows, now_ns=now_ns)
        return files

    async def _write(self, key: str, file: PatternFile) -> None:
        await asyncio.to_thread(self._store.write, key, file)
        await self._on_thread(self._waiting.pop, key, None)

    async def start(self) -> None:
        """Recover the counts of an earlier process, and start storing periodically."""
        try:
            left = await asyncio.to_thread(self._unstored.read)
        except (OSError, Unavailable) as error:
            _log.error("cannot read counts from the local disk", error=repr(error))
        else:
            await self._on_thread(self._waiting.update, left)
        self._ticks = supervise(self._tick_forever, "patterns", is_essential=False)

    async def stop(self) -> None:
        """Store all counts, drop waiting samples, and end the thread."""
        self._stopped = True
        if self._ticks is not None:
            await end_task(self._ticks)
            await self._persist_if_possible()
        await asyncio.to_thread(self._pool.shutdown, cancel_futures=True)

    async def _tick_forever(self) -> None:
        while True:
            await asyncio.sleep(TICK_S)
            now_ns = self._clock.monotonic_ns()
            is_full = self._table.samples_count >= PERSIST_SAMPLES
            if now_ns - self._persisted_ns >= PERSIST_NS or is_full:
                await self._persist_if_possible()
            elif now_ns - self._saved_ns >= LOCAL_SAVE_NS:
                await self.keep()

    async def _persist_if_possible(self) -> None:
        try:
            async with asyncio.timeout(STOP_S_MAX if self._stopped else None):
                await self.persist()
        except (OSError, Unavailable) as error:
            _log.error("cannot store patterns", error=repr(error))

    def _take_counts(self, only: str | None = None) -> list[tuple[str, PatternFile]]:
        """Move counts into files queued for the object store; return the whole queue.

        Args:
            only: a tenant to evict; None takes the counts of all tenants.
        """
        now_ns = self._clock.now_ns()
        taken = self._table.take() if only is None else self._table.take_tenant(only)
        for tenant, rows in taken.items():
            self._waiting |= files_of(tenant, self._writer, rows, now_ns=now_ns)
        rows_count = sum(len(file.rows) for file in self._waiting.values())
        while rows_count > ROWS_WAITING_MAX:
            key = next(iter(self._waiting))
            rows_count -= len(self._waiting.pop(key).rows)
            _log.error("unstored patterns dropped", key=key)
        if self._table.uncounted:
            _log.warning(
                "lines not counted in any pattern", lines=self._table.uncounted
            )
            self._table.uncounted = 0
        return list(self._waiting.items())

    async def _on_thread(self, call: Callable[..., T], *args: object) -> T:
        self._awaited += 1
        try:
            return await asyncio.get_running_loop().run_in_executor(
                self._pool, call, *args
            )
        finally:
            self._awaited -= 1

    def _lines_allowed(self) -> int:
        now_ns = self._clock.monotonic_ns()
        earned = (now_ns - self._credit_ns) / NS_PER_S * LINES_PER_SECOND
        overdrawn, self._overdrawn = self._overdrawn, 0.0
        self._credit = min(self._credit + earned, LINES_BURST) - overdrawn
        self._credit_ns = now_ns
        return max(int(self._credit), 0)

    def _process_sample(
        self, group: GroupBatch, rows: "np.typing.NDArray[np.int64]", weight: float
    ) -> None:
        took_s, batch = 0.0, group.rows.entries()
        for first in range(0, len(rows), LINES_AT_ONCE):
            began_s = time.thread_time()
            sample = batch.take(rows[first : first + LINES_AT_ONCE])
            self._count(group, sample, weight)
            worked_s = time.thread_time() - began_s
            took_s += worked_s
            if not (self._awaited or self._stopped):
                time.sleep(PAUSE_FACTOR * worked_s)
        self._overdrawn += max(took_s / LINE_S - len(rows), 0.0)
        now_ns = self._clock.monotonic_ns()
        if now_ns - self._forgot_ns > FORGET_EVERY_NS:
            self._forgot_ns = now_ns
            self._table.forget(now_ns=now_ns)

    def _count(self, group: GroupBatch, sample: EntryBatch, weight: float) -> None:
        assert sample.line is not None
        lines = sample.line.to_pylist()
        times = sample.timestamp_ns.tolist()
        known = sample.metadata.get(DETECTED_LEVEL)
        levels = [""] * len(lines) if known is None else known.to_pylist()
        groups: dict[tuple[int, str], list[int]] = {}
        for row, (stream, level) in enumerate(
            zip(sample.stream.tolist(), levels, strict=True)
        ):
            groups.setdefault((stream, level or ""), []).append(row)
        for (stream, level), chosen in groups.items():
            self._table.add(
                (group.tenant_of(stream), sample.streams[stream], level),
                [lines[row] for row in chosen],
                [times[row] for row in chosen],
                weight=weight,
                now_ns=self._clock.monotonic_ns(),
            )

    def _on_sample_done(self, task: "asyncio.Future[None]") -> None:
        self._pending -= 1
        if not task.cancelled() and (error := task.exception()):
            report_failure("patterns", error)
