"""What the decoders of one file share, and how they wait for a date's order."""

from collections import deque
from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass, replace
from typing import Protocol

import polars as pl

from loki_py.importing.notes import Notes
from loki_py.importing.options import FileOptions, NoTimeFound, Unreadable
from loki_py.importing.times.file_times import FileTimes
from loki_py.importing.times.reader import TimeContext
from loki_py.importing.times.stamps import NO_TIME, Ints

NUMBER = "\0number"
"""The column with the number of each line or row, named so that no file has it."""

LOOKAHEAD_BYTES_MAX = 64 << 20
"""How far a file is read ahead to find a date that shows the order of day and month."""

TIME_OPTIONS = (
    "name it with --time-field, or with --time-regex and --time-format "
    "(`--time-format file` takes the file's time)"
)


@dataclass(frozen=True, slots=True)
class FileContext:
    """The state of one file.

    Attributes:
        is_live: it is a pipe. An empty batch of lines then means that the writer has
            paused, so what waits for more lines must go on without them.
        is_pushed: it is the body of a push, which need not be a log with times.
    """

    times: FileTimes
    is_live: bool = False
    is_pushed: bool = False

    @classmethod
    def of(
        cls,
        options: FileOptions,
        notes: Notes,
        modified_ns: Callable[[], int],
        *,
        is_live: bool = False,
        is_pushed: bool = False,
    ) -> FileContext:
        times = FileTimes(TimeContext(options, notes, modified_ns))
        return cls(times, is_live, is_pushed)

    def with_options(self, options: FileOptions) -> FileContext:
        """Return the state for decoding the file anew, with other options."""
        context = replace(self.times.context, options=options)
        return replace(self, times=FileTimes(context))

    @property
    def options(self) -> FileOptions:
        return self.times.context.options

    @property
    def notes(self) -> Notes:
        return self.times.context.notes

    @property
    def modified_ns(self) -> int:
        return self.times.context.modified_ns()


class Decoder(Protocol):
    """Decodes batches of lines or rows, which have the column NUMBER."""

    def is_decided(self, batch: pl.DataFrame) -> bool:
        """Look at a later batch; return whether all seen so far can be decoded."""
        ...

    def decode(self, batch: pl.DataFrame) -> pl.DataFrame:
        """Return rows for `assembly`; raise Contradiction."""
        ...


def decoded(
    batches: Iterable[pl.DataFrame], decoder: Decoder, file: FileContext
) -> Iterator[pl.DataFrame]:
    """Decode the batches; hold them back while the order of their dates is not clear.

    Raises: Contradiction; any error of `batches`, after the batches before it.
    """
    for batch in _when_decided(batches, decoder, file):
        # An empty batch is a pipe's pause.
        yield decoder.decode(batch) if len(batch) else pl.DataFrame()
    file.times.finish()


def _when_decided(
    batches: Iterable[pl.DataFrame], decoder: Decoder, file: FileContext
) -> Iterator[pl.DataFrame]:
    held: deque[pl.DataFrame] = deque()
    try:
        for batch in batches:
            held.append(batch)
            may_wait = sum(each.estimated_size() for each in held) < LOOKAHEAD_BYTES_MAX
            if file.is_live or decoder.is_decided(batch) or not may_wait:
                yield from (held.popleft() for _ in range(len(held)))
    except Unreadable, OSError:
        yield from held
        raise
    yield from held


def no_time_found(why: str = "no time was found in its first lines") -> NoTimeFound:
    return NoTimeFound(f"{why}; {TIME_OPTIONS}")


def nullable(times: Ints) -> pl.Series:
    """Return the times as a column, with null for NO_TIME."""
    return pl.Series(times).replace(NO_TIME, None)
