"""Read a stream in fixed-size chunks, detecting and undoing any compression.

An empty chunk means that a pipe has paused. Blocking, but opens nothing.
"""

import re
import zlib
from collections.abc import Callable, Generator, Iterable, Iterator
from dataclasses import dataclass
from importlib import import_module
from itertools import chain
from typing import Any, BinaryIO

import zstandard

from loki_py.importing.notes import Notes
from loki_py.importing.options import Unreadable

CHUNK_BYTES = 1_500_000
"""The size of a chunk; encoded as JSON, its lines make a request of about 2 MB."""

RATIO_FROM_BYTES = 32 << 20
"""The decompressed size above which the limit on the decompression ratio applies."""

WINDOW_BYTES_MAX = 128 << 20
"""The maximum memory that decompressing a zstd or xz stream may use."""

LAYERS_MAX = 2
"""Maximum layers of compression; a rotated file is sometimes compressed twice."""

READ_BYTES = 64 << 10
_FEED_BYTES = 1 << 10  # zstd unpacks this to 32 MiB at most
_MAGIC_BYTES = 10

_Chunks = Iterator[bytes]


class TooCompressed(Unreadable):
    """A source unpacks to more than its limit."""


@dataclass(slots=True)
class RatioLimit:
    """Limits the unpacked bytes of a source by those that were read from it."""

    notes: Notes
    ratio_max: int
    _unpacked_bytes: int = 0

    def add(self, size_bytes: int) -> None:
        """Raises: TooCompressed."""
        self._unpacked_bytes += size_bytes
        read_bytes = self.notes.read_bytes
        bytes_max = max(RATIO_FROM_BYTES, self.ratio_max * read_bytes)
        if self.ratio_max and self._unpacked_bytes > bytes_max:
            raise TooCompressed(
                f"{read_bytes:,} bytes unpack to more than {self.ratio_max} times as "
                "many, like a decompression bomb; if it is a log, raise --max-ratio"
            )


def reads_of(file: BinaryIO, notes: Notes) -> _Chunks:
    """Yield and count what the file's `read` returns; None, a pause, becomes b""."""
    while (data := file.read(READ_BYTES)) != b"":
        notes.read_bytes += len(data or b"")
        yield data or b""


def chunks_of(reads: _Chunks, notes: Notes, limit: RatioLimit) -> _Chunks:
    """Yield the content in chunks of CHUNK_BYTES; a pause or the end cuts one short.

    Raises: Unreadable, after yielding all that could be unpacked; OSError.
    """
    for chunk in _resized(unpacked(reads, notes), CHUNK_BYTES):
        limit.add(len(chunk))
        yield chunk


def unpacked(chunks: _Chunks, notes: Notes) -> _Chunks:
    """Yield the bytes as soon as they arrive, decompressed if they are compressed.

    Raises: Unreadable.
    """
    names = []
    for _ in range(LAYERS_MAX):
        head = b""
        # Read enough bytes to detect compression, but stop at a newline, so that a
        # short line from a slow pipe is not held back.
        for chunk in chunks:
            head += chunk
            if len(head) >= _MAGIC_BYTES or b"\n" in head:
                break
        chunks = chain([head] if head else [], chunks)
        name = next((n for n, (magic, _) in _CODECS.items() if magic.match(head)), None)
        if name is None:
            break
        names.append(name)
        notes.recognized["compression"] = ", ".join(names)
        chunks = _streams(name, chunks)
    yield from chunks


def _streams(name: str, chunks: _Chunks) -> _Chunks:
    """Decompress concatenated streams, such as the output of `cat a.gz b.gz`."""
    new, decoder = _CODECS[name][1], None
    try:
        for chunk in chunks:
            data = chunk
            yield from () if chunk else [b""]
            # Zeros may pad the end of a stream.
            while data := data if decoder else data.lstrip(b"\0"):
                decoder = decoder or new()
                data = yield from _decoded(decoder, data)
                decoder = None if decoder.eof else decoder
    except (zlib.error, zstandard.ZstdError, _Damaged) as error:
        raise Unreadable(f"its {name} data is damaged: {error}") from None
    if decoder is not None:
        raise Unreadable(f"its {name} data is cut off")


class _Damaged(Exception):
    """An error of `lzma`, or the OSError of `bz2`, which would mean a failed read."""


def _optional(module: str) -> Any:
    """Import a module that a Python lacks if it was built without the C library."""
    try:
        return import_module(module)
    except ImportError:
        raise Unreadable(f"this Python lacks {module}; decompress it first") from None


def _decoded(decoder: Any, data: bytes) -> Generator[bytes, None, bytes]:
    """Yield decompressed data in bounded steps; return the bytes after the stream."""
    if hasattr(decoder, "needs_input"):  # bzip2 and xz
        while not decoder.eof and (data or not decoder.needs_input):
            try:
                found, data = decoder.decompress(data, CHUNK_BYTES), b""
            except MemoryError:
                raise
            except Exception as error:
                raise _Damaged(error) from error
            yield from [found] if found else ()
        return bytes(decoder.unused_data)
    # zlib and zstd decoders get little input at a time, which bounds their output.
    for at in range(0, len(data), _FEED_BYTES):
        yield from filter(None, [decoder.decompress(data[at : at + _FEED_BYTES])])
        if decoder.eof:
            return bytes(decoder.unused_data) + data[at + _FEED_BYTES :]
    return b""


def _resized(chunks: Iterable[bytes], size: int) -> _Chunks:
    buffered = bytearray()
    try:
        for chunk in chunks:
            buffered += chunk
            if not chunk:
                yield bytes(buffered)
                buffered.clear()
            while len(buffered) >= size:
                yield bytes(memoryview(buffered)[:size])
                del buffered[:size]
    except Unreadable:
        yield from [bytes(buffered)] if buffered else ()
        raise
    yield from [bytes(buffered)] if buffered else ()


_CODECS: dict[str, tuple[re.Pattern[bytes], Callable[[], Any]]] = {
    "gzip": (re.compile(b"\x1f\x8b\x08"), lambda: zlib.decompressobj(wbits=31)),
    "zstd": (
        re.compile(rb"\x28\xb5\x2f\xfd|[\x50-\x5f]\x2a\x4d\x18"),
        lambda: zstandard.ZstdDecompressor(
            max_window_size=WINDOW_BYTES_MAX
        ).decompressobj(),
    ),
    "bzip2": (
        re.compile(b"BZh[1-9](1AY&SY|\x17rE8P\x90)"),
        lambda: _optional("bz2").BZ2Decompressor(),
    ),
    "xz": (
        re.compile(b"\xfd7zXZ\0"),
        lambda: _optional("lzma").LZMADecompressor(memlimit=WINDOW_BYTES_MAX),
    ),
}
