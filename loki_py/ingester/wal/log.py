"""The write-ahead log of one ingester: one thread, one fsync per group of appends.

Owns the segment files of one folder and one writer thread. The event loop appends; the
thread takes everything queued, writes it, syncs once, and notifies the loop once per
group.

Guarantees:
- An append that returned is on disk, fsynced (with sync "always").
- Appends are in the file in the order of their calls.
- A failed write or sync is never retried. The segment is abandoned: all unacknowledged
  appends fail with DurabilityFailed, and the log moves on to the next segment. After an
  append to segment n failed, nothing is ever appended to n again.

Start: `start()`, then appends on the event loop. Stop: `await stop()`.
"""

import asyncio
import contextlib
import os
import threading
import time
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass
from functools import partial
from itertools import groupby
from operator import attrgetter
from pathlib import Path
from queue import Empty, SimpleQueue
from typing import Literal, NamedTuple

from loki_py.base.encoding.checksum import Buffer
from loki_py.base.runtime.tasks import report_failure
from loki_py.base.system.folders import make_folder
from loki_py.base.time_units import MINUTE_NS, NS_PER_MS, NS_PER_S
from loki_py.errors import DurabilityFailed, NotReady, Overloaded
from loki_py.ingester.wal.records import WalRecord
from loki_py.ingester.wal.segment import (
    SEGMENT_HEADER_BYTES,
    SegmentHeader,
    encode_record,
)
from loki_py.ingester.wal.segment_file import (
    Disk,
    ExpectedSegments,
    SegmentFile,
    delete_covered,
    journal_name_of,
    number_in,
    segment_numbers,
    segment_path,
)
from loki_py.model.segment_refs import SegmentRef
from loki_py.storage import journal

Sync = Literal["always", "interval", "never"]

RECENT_NS = MINUTE_NS
"""How long a failed write is reported; only a push shows that the disk works again."""

RETRY_NS_MIN = 50 * NS_PER_MS
RETRY_NS_MAX = 5 * NS_PER_S
"""The back-off after a disk failure; it doubles from the minimum to the maximum."""


@dataclass(frozen=True, slots=True)
class LogSettings:
    """The settings of a write-ahead log.

    Attributes:
        ingester: the instance id, written to every segment's header, for information
            only.
        sync: when written bytes are synced: `always` before an append returns,
            `interval` at least every `sync_interval_ns`, `never` only by the OS.
        queue_bytes_max: `check` refuses appends while this many bytes are queued.
    """

    ingester: str
    sync: Sync = "always"
    sync_interval_ns: int = 100 * NS_PER_MS
    queue_bytes_max: int = 64 << 20


@dataclass(slots=True)
class LogStats:
    """Counters of a log since it started."""

    records: int = 0
    bytes: int = 0
    groups: int = 0
    syncs: int = 0
    segments_abandoned: int = 0


class SegmentWriter:
    """Writes and syncs a WAL's segment files, with at most one file open at a time.

    Attributes:
        stats: counters; the caller updates `records` and `bytes`, this class the
            others.
        unavailable: why the last write failed; "" if it succeeded.
        retry_at_ns: the end of the back-off, on the monotonic clock.
    """

    def __init__(
        self,
        folder: Path,
        disk: Disk,
        settings: LogSettings,
        monotonic_ns: Callable[[], int],
    ) -> None:
        self.stats = LogStats()
        self.unavailable = ""
        self.retry_at_ns = 0
        self._folder = folder
        self._disk = disk
        self._sync = settings.sync
        self._sync_interval_ns = settings.sync_interval_ns
        self._monotonic_ns = monotonic_ns
        self._file: SegmentFile | None = None
        self._retry_ns = 0
        self._synced_ns = 0
        self._unsynced = False

    @property
    def number(self) -> int:
        """The number of the open segment, 0 if none is open."""
        return 0 if self._file is None else self._file.number

    def is_backing_off(self) -> bool:
        """Return whether we are still backing off after a disk failure."""
        return bool(self.unavailable) and self._monotonic_ns() < self.retry_at_ns

    def write(self, header: SegmentHeader, buffers: Sequence[Buffer]) -> int:
        """Append to the header's segment, opening it if needed; sync if configured.

        Returns the segment's length now.

        Raises: DurabilityFailed; the segment must not be written to again.
        """
        if self.is_backing_off():
            raise DurabilityFailed(self.unavailable)
        if self.number != header.number:
            self.close()
        try:
            if self._file is None:
                self._file = SegmentFile(self._folder, header, self._disk)
                self._synced_ns = self._monotonic_ns()
            self._file.append(buffers)
            if self._sync == "always":
                self._sync_now(self._file)
        except OSError as error:
            raise self._abandon_segment(header.number, error) from error
        self._file.keep()
        self._unsynced = self._sync == "interval"
        self.unavailable = ""
        self._retry_ns = 0
        self.stats.groups += 1
        return self._file.bytes

    def seconds_to_sync(self) -> float | None:
        """Return the seconds until the next periodic sync; None if none is needed."""
        if not self._unsynced:
            return None
        due_ns = self._synced_ns + self._sync_interval_ns
        return max(0, due_ns - self._monotonic_ns()) / NS_PER_S

    def sync_acknowledged(self) -> None:
        """Sync the appends that were acknowledged without a sync.

        Raises: DurabilityFailed; the segment must not be written to again.
        """
        if self._file is None or not self._unsynced:
            return
        try:
            self._sync_now(self._file)
        except OSError as error:
            raise self._abandon_segment(self._file.number, error) from error
        self._unsynced = False

    def close(self) -> None:
        """Close the file; sync it first if the sync mode requires that.

        Raises: DurabilityFailed; it is closed nevertheless.
        """
        self.sync_acknowledged()
        if self._file is not None:
            self._file.close()
            self._file = None

    def _sync_now(self, file: SegmentFile) -> None:
        file.sync()
        self._synced_ns = self._monotonic_ns()
        self.stats.syncs += 1

    def _abandon_segment(self, number: int, error: OSError) -> DurabilityFailed:
        if self._file is not None:
            self._file.abandon()
            self._file = None
            self._unsynced = False
            self.stats.segments_abandoned += 1
        self._retry_ns = min(max(2 * self._retry_ns, RETRY_NS_MIN), RETRY_NS_MAX)
        self.retry_at_ns = self._monotonic_ns() + self._retry_ns
        self.unavailable = f"write-ahead log segment {number}: {error}"
        return DurabilityFailed(self.unavailable)


class _Append(NamedTuple):
    header: SegmentHeader
    buffers: list[Buffer]
    bytes: int
    done: asyncio.Future[None]


_SEGMENT_OF = attrgetter("header.number")
_BYTES_OF = attrgetter("bytes")


class Log:
    """A write-ahead log: one folder of segment files, written by a single thread.

    `check`, `append` and `rotate` are called on the event loop only, and take effect in
    the order of the calls.
    """

    def __init__(
        self,
        folder: Path,
        settings: LogSettings,
        *,
        disk: Disk | None = None,
        monotonic_ns: Callable[[], int] = time.monotonic_ns,
    ) -> None:
        self._folder = folder
        self._settings = settings
        self._monotonic_ns = monotonic_ns
        # Only the writer thread changes these; others may read plain attributes.
        self._writer = SegmentWriter(folder, disk or Disk(), settings, monotonic_ns)
        self._in_flight: list[_Append] = []
        self._thread = threading.Thread(target=self._run, name="wal", daemon=True)
        self._loop: asyncio.AbstractEventLoop | None = None
        self._expected = ExpectedSegments(folder)
        self._noted = "", 0  # the last arguments of `ExpectedSegments.note_length`
        self._marking = threading.Lock()  # no segment is marked after its deletion
        self._appended: dict[int, SegmentRef] = {}  # since `rotate`; event loop only
        # One item for each rotation, and each time that `_queue` stops being empty.
        self._wakeups: SimpleQueue[None] = SimpleQueue()
        # Guarded by _lock; plain numbers may be read without it:
        self._lock = threading.Lock()
        self._queue: list[_Append] = []
        self._queued_bytes = 0
        self._header = SegmentHeader(0, 0, settings.ingester)
        self._bytes_by_segment: dict[int, int] = {}
        self._released: set[SegmentRef] = set()
        self._stopping = False

    def start(self, *, segment_min: int = 1) -> None:
        """Start the writer thread with a new segment number; call on the event loop.

        Makes the folder, writes nothing yet: a full disk does not prevent a
        start. Existing segments are never appended to.

        Args:
            segment_min: the first segment's number is at least this.

        Raises: OSError if the folder cannot be made or read.
        """
        make_folder(self._folder)
        journal.begin(self._folder)
        self._loop = asyncio.get_running_loop()
        numbers = segment_numbers(self._folder)
        self._bytes_by_segment = {
            number: segment_path(self._folder, number).stat().st_size
            for number in numbers
        }
        # A vanished segment keeps its number, so that restoring it overwrites no other.
        last = max([0, *numbers, *map(number_in, self._expected.names())])
        self._header = self._new_header(max(segment_min, last + 1))
        self._thread.start()

    @property
    def stats(self) -> LogStats:
        """Counters, for metrics."""
        return self._writer.stats

    @property
    def unavailable(self) -> str:
        """Why the last write failed; "" if it succeeded."""
        return self._writer.unavailable

    @property
    def recent_failure(self) -> str:
        """Like `unavailable`, but "" once no write was tried for RECENT_NS."""
        age_ns = self._monotonic_ns() - self._writer.retry_at_ns
        return self.unavailable if age_ns < RECENT_NS else ""

    @property
    def segment(self) -> int:
        """The number of the segment that the next append goes to."""
        return self._header.number

    def has_lost_segment(self) -> bool:
        """Whether somebody has deleted the file to which appends still go."""
        number = self.segment
        is_open = number == self._writer.number
        return is_open and not segment_path(self._folder, number).exists()

    @property
    def size_bytes(self) -> int:
        """Bytes of all existing segment files."""
        with self._lock:
            return sum(self._bytes_by_segment.values())

    def check(self) -> None:
        """Refuse a push early, before streams are created or anything is encoded.

        Raises:
            Overloaded: too many bytes are queued for the disk.
            DurabilityFailed: a write has just failed; try later.
            NotReady: the log is stopping.
        """
        if self._queued_bytes >= self._settings.queue_bytes_max:
            raise Overloaded(
                f"{self._queued_bytes} bytes wait for the write-ahead log; "
                f"limit is {self._settings.queue_bytes_max}"
            )
        if self._writer.is_backing_off():
            raise DurabilityFailed(self.unavailable)
        if self._stopping:
            raise NotReady("the write-ahead log is stopping")

    def append(self, record: WalRecord) -> asyncio.Future[None]:
        """Return an awaitable that is done once the record is on disk.

        Awaiting it raises DurabilityFailed if the record may not be durable.
        """
        assert self._loop is not None
        done = self._loop.create_future()
        header = self._header
        segment = header.number
        buffers = encode_record(record, header)
        item = _Append(header, buffers, sum(map(len, buffers)), done)
        with self._lock:
            if segment != self._header.number:
                done.set_exception(
                    DurabilityFailed(f"segment {segment} was abandoned meanwhile")
                )
            elif self._stopping:
                done.set_exception(NotReady("the write-ahead log is stopping"))
            else:
                if not self._queue:
                    # Wake the writer only in the next loop iteration, so that other
                    # pending appends share the sync.
                    self._loop.call_soon(self._wakeups.put, None)
                self._queue.append(item)
                self._queued_bytes += item.bytes
                ref = self._appended.get(segment)
                size_bytes = item.bytes + (
                    ref.size_bytes if ref else SEGMENT_HEADER_BYTES
                )
                self._appended[segment] = SegmentRef(segment, header.seed, size_bytes)
        return done

    def rotate(self) -> list[SegmentRef]:
        """Begin a new segment; return the segments appended to since the last call.

        Several segments are returned if a write failed. The call is cheap, because the
        writer thread does the I/O.
        """
        with self._lock:
            self._header = self._new_header(self._header.number + 1)
        self._wakeups.put(None)
        appended = self._appended
        self._appended = {}
        return list(appended.values())

    def release(self, refs: Iterable[SegmentRef]) -> None:
        """Mark segments for deletion because their entries are durable elsewhere.

        Callable from any thread.
        """
        with self._lock:
            self._released.update(refs)

    def delete_released(self) -> None:
        """Durably delete the released segments. Blocking; called on a pool thread.

        Raises: OSError; the next call tries again.
        """
        with self._marking, self._lock:
            refs = sorted(self._released)
            # Segments with unwritten appends stay marked for the next call, because the
            # writer thread may not have created their files yet.
            pending = {item.header.number for item in (*self._in_flight, *self._queue)}
        delete_covered(self._folder, refs)
        with self._lock:
            for ref in refs:
                if ref.number not in pending:
                    self._released.discard(ref)
                    self._bytes_by_segment.pop(ref.number, None)

    async def note_length(self) -> None:
        """Record what is synced, so that a replay notices a shortened segment."""
        header = self._header
        name = journal_name_of(header.number, header.seed)
        size_bytes = self._bytes_by_segment.get(header.number, 0)
        is_new = size_bytes and (name, size_bytes) != self._noted
        if is_new and self._settings.sync == "always":
            self._noted = name, size_bytes
            await asyncio.to_thread(self._expected.note_length, name, size_bytes)

    async def stop(self) -> None:
        """Write and sync what is queued, close the file, end the thread."""
        with self._lock:
            self._stopping = True
        self._wakeups.put(None)
        if self._thread.is_alive():
            await asyncio.to_thread(self._thread.join)

    def _new_header(self, number: int) -> SegmentHeader:
        seed = int.from_bytes(os.urandom(4), "little")
        return SegmentHeader(number, seed, self._settings.ingester)

    # The remaining methods of this class run on the writer thread.

    def _run(self) -> None:
        try:
            while self._step():
                pass
        except Exception as error:  # noqa: BLE001  # reported
            # It is unknown what the open segment contains, so only a replay is safe.
            assert self._loop is not None
            fail = partial(report_failure, "wal", error, is_fatal=True)
            self._loop.call_soon_threadsafe(fail)
        finally:
            # Reached by `stop`, or after a bug: no append may wait forever.
            with self._lock:
                self._stopping = True
                waiting = [*self._in_flight, *self._queue]
                self._queue.clear()
            self._settle(waiting, DurabilityFailed("the write-ahead log has ended"))

    def _step(self) -> bool:
        """Wait for work and do it; return False once stopped and done."""
        with contextlib.suppress(Empty):
            self._wakeups.get(timeout=self._writer.seconds_to_sync())
        with self._lock:
            group = self._queue
            self._queue = []
            self._in_flight = group
            stopping = self._stopping
        for _, items in groupby(group, _SEGMENT_OF):
            self._commit(list(items))
        with self._lock:
            self._in_flight = []
            self._queued_bytes -= sum(map(_BYTES_OF, group))
            close = stopping or self._is_file_done()
        self._sync_or_close(close=close)
        return not stopping

    def _commit(self, items: list[_Append]) -> None:
        """Write the items, which belong to one segment, and settle their futures."""
        header = items[0].header
        buffers = [buffer for item in items for buffer in item.buffers]
        try:
            length = self._writer.write(header, buffers)
        except DurabilityFailed as error:
            self._fail(header.number, items, error)
            return
        if header.number not in self._bytes_by_segment:
            self._expect(header)
        with self._lock:
            self._bytes_by_segment[header.number] = length
        self.stats.records += len(items)
        self.stats.bytes += sum(map(_BYTES_OF, items))
        self._settle(items, None)

    def _expect(self, header: SegmentHeader) -> None:
        """Mark a segment after its first write, unless a cut has overtaken that."""
        with self._marking:
            with self._lock:
                is_cut = any(ref.number == header.number for ref in self._released)
            if not is_cut:
                self._expected.add(journal_name_of(header.number, header.seed))

    def _sync_or_close(self, *, close: bool) -> None:
        """Do the work that is due between groups: the periodic sync, or the close."""
        number = self._writer.number
        try:
            if close:
                self._writer.close()
            elif self._writer.seconds_to_sync() == 0:
                self._writer.sync_acknowledged()
        except DurabilityFailed as error:
            self._fail(number, [], error)

    def _fail(
        self, number: int, items: Sequence[_Append], error: DurabilityFailed
    ) -> None:
        """Advance past segment `number`, and fail all appends queued for it."""
        with self._lock:
            failed = [item for item in self._queue if item.header.number == number]
            remaining = [item for item in self._queue if item.header.number != number]
            self._queue = remaining
            self._queued_bytes -= sum(map(_BYTES_OF, failed))
            if self._header.number == number:
                self._header = self._new_header(number + 1)
        self._settle([*items, *failed], error)

    def _is_file_done(self) -> bool:
        """Return whether the open file gets no more appends; needs `_lock` held."""
        number = self._writer.number
        if number in {0, self._header.number}:
            return False
        return not self._queue or self._queue[0].header.number > number

    def _settle(self, items: Sequence[_Append], error: DurabilityFailed | None) -> None:
        assert self._loop is not None
        if not items:
            return
        # If the loop is closed, nothing waits for these futures any more.
        with contextlib.suppress(RuntimeError):
            self._loop.call_soon_threadsafe(_settle_all, items, error)


def _settle_all(items: Sequence[_Append], error: DurabilityFailed | None) -> None:
    for item in items:
        if item.done.done():
            continue
        if error is None:
            item.done.set_result(None)
        else:
            item.done.set_exception(DurabilityFailed(*error.args))
