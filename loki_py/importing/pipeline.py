"""Decode sources one after the other, and store each batch while decoding the next.

Owns a few threads during `Import.run`. Blocking.
"""

import time
from collections import deque
from collections.abc import Callable, Iterable, Iterator
from concurrent.futures import Future, ThreadPoolExecutor
from dataclasses import dataclass, field
from typing import Protocol

import numpy as np

from loki_py.base.system.file_errors import remedy_for
from loki_py.base.time_units import NS_PER_S
from loki_py.importing.notes import LineCounts, Notes
from loki_py.importing.options import NotALog, Unreadable
from loki_py.model.backfill import BackfillResult
from loki_py.model.batch import EntryBatch

REQUESTS_MAX = 2
"""Maximum batches in flight: one is stored while the other is sent."""

REQUEST_BYTES = 2 << 20
REQUEST_ROWS_MAX = 50_000
"""Maximum bytes and rows per request; a larger batch is split."""

_FUTURE_NS = 600 * NS_PER_S
"""By default, the store refuses entries that are further ahead than this."""

Sink = Callable[[str, EntryBatch], BackfillResult]
"""Stores a tenant's entries durably, or raises; "" is the connection's tenant."""


@dataclass(frozen=True, slots=True)
class ImportItem:
    """One source of an import.

    Attributes:
        name: shown to the user.
        version: differs if the source, or how it is decoded, has changed.
        batches: decodes the source, yielding the same batches on every call; raises
            Unreadable or OSError.
        is_live: it is a pipe, which may stay open, and cannot be read again.
    """

    name: str
    version: str
    size_bytes: int
    batches: Callable[[Notes], Iterable[EntryBatch]]
    tenant: str = ""
    is_live: bool = False


class ImportProgress(Protocol):
    """Records the progress of an import, so that it can resume."""

    def stored_of(self, item: ImportItem) -> int | None:
        """Return how many of the item's leading entries are stored; None if all are."""
        ...

    def note(self, item: ImportItem, stored: int | None) -> None: ...


@dataclass(slots=True)
class Totals:
    """What an import has done so far.

    Attributes:
        read: entries that were decoded or skipped in this run.
        resumed: how many of the `read` entries an earlier run had already stored.
        skipped: entries that a decoder left out.
        failed, not_logs, finished_before, in_machine_zone: numbers of sources.
        bounds_ns: the lowest and highest timestamp of the entries read, except those
            from the future.
        shared_labels: the label pairs that all streams have in common.
    """

    result: BackfillResult = field(default_factory=BackfillResult)
    lines: LineCounts = field(default_factory=LineCounts)
    read: int = 0
    resumed: int = 0
    skipped: int = 0
    sources: int = 0
    failed: int = 0
    not_logs: int = 0
    in_machine_zone: int = 0
    finished_before: int = 0
    done_bytes: int = 0
    bounds_ns: tuple[int, int] | None = None
    shared_labels: set[tuple[str, str]] | None = None

    def add(self, batch: EntryBatch) -> None:
        self.read += len(batch)
        times = batch.timestamp_ns[batch.timestamp_ns < time.time_ns() + _FUTURE_NS]
        if len(times):
            times = np.append(times, self.bounds_ns or times[:1])
            self.bounds_ns = int(times.min()), int(times.max())
        for labels in batch.streams:
            shared = self.shared_labels
            self.shared_labels = set(labels.pairs) & (
                set(labels.pairs) if shared is None else shared
            )

    def add_notes(self, notes: Notes) -> None:
        """Count what the decoders of a finished source report."""
        self.read += notes.lost
        self.skipped += notes.lost
        self.lines.add(notes.lines)
        self.in_machine_zone += notes.uses_machine_zone


@dataclass(slots=True)
class Import:
    """Stores the entries of sources; a source that fails does not stop the others.

    Attributes:
        report: called with a source and an error or warning message.
        on_progress: called with the total bytes read so far.
        is_stopped: returns whether a signal has ended the pipes. What they delivered is
            still stored; any other source then raises KeyboardInterrupt.
    """

    sink: Sink
    progress: ImportProgress
    report: Callable[[ImportItem, str], None]
    on_progress: Callable[[int], None] = lambda _: None
    is_stopped: Callable[[], bool] = lambda: False
    totals: Totals = field(default_factory=Totals)

    def run(self, items: Iterable[ImportItem]) -> Totals:
        """Import all items; a sink error aborts, as later batches would fail too."""
        with ThreadPoolExecutor(REQUESTS_MAX, thread_name_prefix="import") as pool:
            for item in items:
                self.totals.sources += 1
                if (stored := self.progress.stored_of(item)) is None:
                    self.totals.finished_before += 1
                else:
                    self._import(item, stored, pool)
                self.totals.done_bytes += item.size_bytes
                self.on_progress(self.totals.done_bytes)
        return self.totals

    def _import(self, item: ImportItem, stored: int, pool: ThreadPoolExecutor) -> None:
        """Decode the source from its start, and send the entries after `stored`."""
        totals, notes, result = self.totals, Notes(), BackfillResult()
        sent: deque[tuple[Future[BackfillResult], int]] = deque()
        position, reported = 0, set[str]()

        def wait_for(count: int) -> None:
            while len(sent) > count:
                future, end = sent.popleft()
                result.add(future.result())
                # Once entries were refused or skipped, another run may number the
                # entries differently.
                if not (result.refused or notes.problems or item.is_live):
                    self.progress.note(item, end)

        try:
            for batch in self._parts(item, notes):
                totals.add(batch)
                position += len(batch)
                if position <= stored:
                    totals.resumed += len(batch)
                else:
                    wait_for(REQUESTS_MAX - 1)
                    sent.append((pool.submit(self.sink, item.tenant, batch), position))
                if item.is_live and batch.total_line_bytes() < REQUEST_BYTES / 4:
                    # The next batch may be hours away, so report any trouble now.
                    wait_for(0)
                    self._report(item, notes, result, reported)
                self.on_progress(totals.done_bytes + notes.read_bytes)
            wait_for(0)
        finally:
            totals.result.add(result)
        totals.add_notes(notes)
        self._report(item, notes, result, reported)
        if notes.problems or result.refused:
            totals.failed += 1
        else:
            self.progress.note(item, None)

    def _report(
        self, item: ImportItem, notes: Notes, result: BackfillResult, reported: set[str]
    ) -> None:
        """Report the messages that are not in `reported`, and add them to it."""
        messages = {**notes.messages, **{error: error for error in result.errors}}
        for key in (key for key in messages if key not in reported):
            self.report(item, messages[key])
        reported.update(messages)

    def _parts(self, item: ImportItem, notes: Notes) -> Iterator[EntryBatch]:
        try:
            for batch in item.batches(notes):
                if self.is_stopped() and not item.is_live:
                    raise KeyboardInterrupt
                yield from parts_of(batch)
        except NotALog as error:
            self.totals.not_logs += 1
            notes.warn(f"skipped: {error}")
        except Unreadable as error:
            notes.fail(str(error))
        except OSError as error:
            notes.fail(f"{error.strerror or error}{remedy_for(error)}")


def parts_of(batch: EntryBatch) -> Iterator[EntryBatch]:
    """Yield the batch in parts that each fit a request."""
    size_bytes = batch.total_line_bytes() + batch.total_metadata_bytes()
    count = max(-(-size_bytes // REQUEST_BYTES), -(-len(batch) // REQUEST_ROWS_MAX), 1)
    rows = max(-(-len(batch) // count), 1)
    for at in range(0, len(batch), rows):
        yield batch.slice(at, min(at + rows, len(batch)))
