"""Push the lines of files or standard input; each input is a stream."""

import contextlib
import io
import os
import re
import select
import sys
import time
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, field
from datetime import UTC, datetime, tzinfo
from functools import partial
from itertools import chain
from pathlib import Path
from typing import Annotated, BinaryIO

import typer

from loki_py.base.encoding.rfc3339 import unix_ns_of
from loki_py.base.encoding.text import in_utf8
from loki_py.base.time_units import NS_PER_S
from loki_py.cli.connection import Connection
from loki_py.cli.options import (
    Labels,
    Quiet,
    argument,
    labels_of,
    option,
    usage_errors,
    zone_of,
)
from loki_py.cli.terminal import say
from loki_py.cli.times import parse_timestamp
from loki_py.client.bodies import JSON_HEADERS, PUSH, encode_push, key_of
from loki_py.client.connection import Connections, RequestFailed
from loki_py.errors import ValidationFailed
from loki_py.importing.archives import is_tar, is_zip
from loki_py.importing.notes import Notes
from loki_py.importing.options import Unreadable
from loki_py.importing.unpacking import unpacked

KNOWN_TIMESTAMPS_MAX = 1_000_000
"""How many used timestamps are tracked; beyond that, the older half is evicted."""

_YEAR = re.compile("%[YyGcx]")
"""The directives of strptime that read a year."""


@dataclass(slots=True)
class LineClock:
    """Gives each line of a stream a timestamp of its own.

    The store would merge equal lines with the same timestamp into one entry. So a line
    whose time is repeated or missing is placed 1 ns after the last line with that time.

    Attributes:
        pattern: finds the time in a line: its first group, or the whole match. With
            None all lines get the current time.
        time_format: for strptime; "" means RFC 3339 or unix time.
        zone: the time zone of times without an offset; None means local time.
        matched: the number of lines in which the pattern found a time.
    """

    pattern: re.Pattern[str] | None = None
    time_format: str = ""
    zone: tzinfo | None = UTC
    matched: int = 0
    _last_ns: int = 0
    _used: dict[int, int] = field(default_factory=dict)

    def stamp(self, lines: Sequence[str], *, now_ns: int) -> list[int]:
        """Return a timestamp for each line, in order.

        Raises: ValueError if the text that the pattern finds is not a time.
        """
        if self.pattern is None:
            first_ns = max(now_ns, self._last_ns + 1)
            self._last_ns = first_ns + len(lines) - 1
            return list(range(first_ns, first_ns + len(lines)))
        return [self._stamp_one(line, self.pattern, now_ns) for line in lines]

    def _stamp_one(self, line: str, pattern: re.Pattern[str], now_ns: int) -> int:
        found = pattern.search(line)
        text = found[min(pattern.groups, 1)] if found else None
        if text is None:
            timestamp_ns = self._last_ns or now_ns
        else:
            timestamp_ns = self._parse(text, now_ns)
            self.matched += 1
        self._last_ns = timestamp_ns
        count = self._used.get(timestamp_ns, 0)
        self._used[timestamp_ns] = count + 1
        if len(self._used) > KNOWN_TIMESTAMPS_MAX:
            for when in list(self._used)[: KNOWN_TIMESTAMPS_MAX // 2]:
                del self._used[when]
        return timestamp_ns + count

    def _parse(self, text: str, now_ns: int) -> int:
        if not self.time_format:
            return parse_timestamp(text, zone=self.zone)
        layout, year = self.time_format, time.gmtime(now_ns // NS_PER_S).tm_year
        when = None
        if not _YEAR.search(layout):
            # Add the year before parsing; strptime's default year has no February 29.
            with contextlib.suppress(ValueError):  # the retry below reports the error
                when = datetime.strptime(f"{year} {text}", f"%Y {layout}")  # noqa: DTZ007
        when = when or datetime.strptime(text, layout)  # noqa: DTZ007  # see next line
        when = when if when.tzinfo else when.replace(tzinfo=self.zone)
        return unix_ns_of(when.astimezone(UTC))


@dataclass(frozen=True, slots=True)
class BatchSize:
    bytes_max: int = 1 << 20
    lines_max: int = 5_000


def cut(lines: Sequence[bytes], size: BatchSize) -> Iterator[Sequence[bytes]]:
    """Split the lines into batches, one per push; an oversized line is sent alone."""
    start = batch_bytes = 0
    for position, line in enumerate(lines):
        full = (
            batch_bytes + len(line) > size.bytes_max
            or position - start >= size.lines_max
        )
        if full and position > start:
            yield lines[start:position]
            start, batch_bytes = position, 0
        batch_bytes += len(line)
    if start < len(lines):
        yield lines[start:]


HINT_LINES = 20
_HAS_TIME = re.compile(r'[0-9]:[0-5][0-9]:[0-5][0-9]|(?:^|[":=] ?)1[0-9]{9}')

READ_BYTES = 1 << 20
RETRIES = 10
ACCESS_DENIED = {401, 403}
"""The statuses that abort the command, because every later push would fail too."""

WAIT_S = 0.05
"""If a pipe is silent for this long, the lines read so far are pushed."""

_ENCODING_HELP = (
    "Encoding of the input, such as cp1252. Default: UTF-8, or UTF-16 with a byte order"
    " mark."
)


def push(
    files: Annotated[
        list[Path] | None, argument("Standard input if not given, or if -.")
    ] = None,
    *,
    label: Labels = None,
    timestamp_regex: Annotated[
        str, option("Regex for the time: its first group, or the whole match.")
    ] = "",
    timestamp_format: Annotated[
        str, option("strptime format. Default: RFC 3339 or unix time.")
    ] = "",
    timezone: Annotated[
        str,
        option("Zone of times without an offset. Default: UTC.", "--timezone", "-z"),
    ] = "UTC",
    encoding: Annotated[str, option(_ENCODING_HELP)] = "",
    batch_lines: Annotated[int, option("Maximum lines per request.", min=1)] = 5_000,
    batch_bytes: Annotated[
        int, option("Maximum bytes per request; a longer line is sent alone.", min=1)
    ] = 1 << 20,
    quiet: Quiet = False,
    connection: Connection,
) -> None:
    """Push the lines of files or standard input; each file is a stream."""
    with usage_errors("--timestamp-regex: {}"):
        pattern = re.compile(timestamp_regex) if timestamp_regex else None
    if timestamp_format and pattern is None:
        raise typer.BadParameter(
            "--timestamp-format needs --timestamp-regex, which finds a line's time"
        )
    with usage_errors("--encoding: {}"):
        io.TextIOWrapper(io.BytesIO(), encoding or "utf-8")  # rejects non-text codecs
    labels, zone = labels_of(label), zone_of(timezone)
    paths = [None if str(path) == "-" else path for path in files or ()] or [None]
    client = connection.client(retries_max=RETRIES)
    pusher = Pusher(client, BatchSize(batch_bytes, batch_lines), encoding, not quiet)
    has_progress = not quiet and sys.stderr.isatty()
    with pusher.progress(paths) if has_progress else contextlib.nullcontext():
        for path in paths:
            own = {"filename": str(path)} if path and len(paths) > 1 else {}
            clock = LineClock(pattern, timestamp_format, zone)
            pusher.push(path, own | labels, clock)
    raise typer.Exit(1 if pusher.refused else 0)


@dataclass(slots=True)
class Pusher:
    """Pushes lines, one request after the other; counts lines and refused requests.

    Attributes:
        gives_hints: whether to suggest `loki-py import` (once) if lines contain times.
        advance: called with the number of bytes that were pushed.
    """

    client: Connections
    size: BatchSize
    encoding: str
    gives_hints: bool = False
    advance: Callable[[int], None] = lambda _: None
    lines: int = 0
    refused: int = 0

    def push(self, path: Path | None, labels: dict[str, str], clock: LineClock) -> None:
        """Push a file or standard input; requests refused as invalid are not retried.

        Raises: RequestFailed if the server cannot be reached or refuses our
        credentials; ValidationFailed if the time in a line is invalid; OSError.
        """
        name, first, has_warned = path or "standard input", self.lines, False
        read = lines_of_input(path, self.encoding)
        for lines in chain.from_iterable(cut(each, self.size) for each in read):
            strings, invalid = texts_of(lines)
            if invalid and not has_warned:
                has_warned = True
                say(
                    f"{name}: line {self.lines - first + invalid} is not "
                    f"{self.encoding or 'UTF-8'}; invalid bytes are stored as "
                    "\ufffd. Set the encoding with --encoding, such as cp1252"
                )
            if self.lines == first and clock.pattern is None and self.gives_hints:
                self._mention_import(name, strings)
            try:
                stamps = clock.stamp(strings, now_ns=time.time_ns())
            except ValueError as error:
                raise ValidationFailed(f"{name}: {error}") from None
            streams = {
                key_of(labels): list(zip(map(str, stamps), strings, strict=True))
            }
            try:
                self.client.post(PUSH, encode_push(streams), JSON_HEADERS)
            except RequestFailed as error:
                if error.status in ACCESS_DENIED or not 400 <= error.status < 429:
                    raise
                self.refused += 1
                say(f"{name}: {error}")
            self.lines += len(lines)
            self.advance(sum(map(len, lines)) + len(lines))
        if clock.pattern is not None and self.lines > first and not clock.matched:
            say(f"{name}: --timestamp-regex matched no line; all have the current time")

    def _mention_import(self, name: object, strings: Sequence[str]) -> None:
        sample = strings[:HINT_LINES]
        if 2 * sum(bool(_HAS_TIME.search(text[:200])) for text in sample) > len(sample):
            self.gives_hints = False
            say(
                f"{name}: the lines have times, but are stored with the current one; "
                "`loki-py import files` keeps them"
            )

    @contextlib.contextmanager
    def progress(self, paths: Sequence[Path | None]) -> Iterator[None]:
        """Show a progress bar during the `with` block, and print totals afterwards."""
        from rich.console import Console  # noqa: PLC0415  # slow to import
        from rich.progress import Progress  # noqa: PLC0415

        sizes = [path.stat().st_size for path in paths if path and path.is_file()]
        total = sum(sizes) if len(sizes) == len(paths) else None
        with Progress(console=Console(stderr=True), transient=True) as bar:
            self.advance = partial(bar.advance, bar.add_task("pushing", total=total))
            yield
        say(f"{self.lines} lines pushed, {self.refused} pushes refused")


def texts_of(lines: Sequence[bytes]) -> tuple[list[str], int]:
    """Decode the lines; also return the number of the first invalid UTF-8 line.

    Lines are numbered from 1; 0 means that all lines are valid.
    """
    try:
        return b"\n".join(lines).decode().split("\n") if lines else [], 0
    except UnicodeDecodeError as error:
        invalid = error.object.count(b"\n", 0, error.start) + 1
    return [line.decode("utf-8", "replace") for line in lines], invalid


def lines_of_input(path: Path | None, encoding: str = "") -> Iterator[list[bytes]]:
    """Yield lists of lines in UTF-8, without line ends; the input may be compressed.

    Args:
        path: None for standard input.
        encoding: "" means UTF-8, or UTF-16 with a byte order mark.
    """
    if path is None:
        yield from _split(
            in_utf8(_unpacked(_piped(sys.stdin.buffer), "standard input"), encoding)
        )
    else:
        with path.open("rb") as file:
            chunks = iter(lambda: file.read(READ_BYTES), b"")
            yield from _split(in_utf8(_unpacked(chunks, path), encoding))


def _unpacked(chunks: Iterator[bytes], name: object) -> Iterator[bytes]:
    try:
        yield from _without_archive(unpacked(chunks, Notes()))
    except Unreadable as error:
        raise Unreadable(f"{name}: {error}") from None


def _without_archive(chunks: Iterator[bytes]) -> Iterator[bytes]:
    """Return the same chunks. Raises: Unreadable if they are a zip or tar archive."""
    head = next(chunks, b"")
    if is_zip(head) or is_tar(head):
        raise Unreadable("it is an archive; `loki-py import files` reads those")
    return chain([head], chunks)


def _piped(file: BinaryIO) -> Iterator[bytes]:
    """Yield data from a pipe in large batches, or sooner if the pipe pauses."""
    descriptor = file.fileno()
    buffered: list[bytes] = []
    size = 0
    while True:
        ready, _, _ = select.select([descriptor], [], [], WAIT_S if buffered else None)
        chunk = os.read(descriptor, READ_BYTES) if ready else b""
        if chunk:
            buffered.append(chunk)
            size += len(chunk)
        if buffered and (not chunk or size >= READ_BYTES):
            yield b"".join(buffered)
            buffered, size = [], 0
        if ready and not chunk:
            return


def _split(chunks: Iterator[bytes]) -> Iterator[list[bytes]]:
    rest = b""
    for chunk in chunks:
        *lines, rest = (rest + chunk).replace(b"\r\n", b"\n").split(b"\n")
        if lines:
            yield lines
    if rest:
        yield [rest]
