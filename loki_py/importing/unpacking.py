"""Read a stream in fixed-size chunks, detecting and undoing any compression.

Blocking, but opens nothing.
"""

import bz2
import lzma
import re
import zlib
from collections.abc import Callable, Generator, Iterable, Iterator
from itertools import chain
from typing import Any, BinaryIO

import zstandard

from loki_py.importing.options import Notes, Unreadable

CHUNK_BYTES = 1_500_000
"""The size of a chunk; encoded as JSON, its lines make a request of about 2 MB."""

RATIO_FROM_BYTES = 32 << 20
"""The decompressed size above which the limit on the decompression ratio applies."""

WINDOW_BYTES_MAX = 128 << 20
"""The maximum memory that decompressing a zstd or xz stream may use."""

LAYERS_MAX = 2
"""Maximum layers of compression; a rotated file is sometimes compressed twice."""

_READ_BYTES = 64 << 10
_FEED_BYTES = 1 << 10  # zstd unpacks this to 32 MiB at most
_MAGIC_BYTES = 10

_Chunks = Iterator[bytes]


def chunks_of(file: BinaryIO, notes: Notes, *, ratio_max: int) -> _Chunks:
    """Yield the content in chunks of CHUNK_BYTES, whatever the sizes of the reads.

    Raises: Unreadable, after yielding all that could be unpacked; OSError.
    """

    def read() -> _Chunks:
        while data := file.read(_READ_BYTES):
            notes.read_bytes += len(data)
            yield data

    total_bytes = 0
    for chunk in _resized(unpacked(read(), notes), CHUNK_BYTES):
        total_bytes += len(chunk)
        if ratio_max and total_bytes > max(
            RATIO_FROM_BYTES, ratio_max * notes.read_bytes
        ):
            raise Unreadable(
                f"{notes.read_bytes:,} bytes unpack to more than {ratio_max} times as "
                "many, like a decompression bomb; if it is a log, raise --max-ratio"
            )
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
        chunks = chain([head], chunks)
        name = next((n for n, (magic, _) in _CODECS.items() if magic.match(head)), None)
        if name is None:
            break
        names.append(name)
        notes.recognized["compression"] = ", ".join(names)
        chunks = _streams(name, chunks)
    yield from filter(None, chunks)


def _streams(name: str, chunks: _Chunks) -> _Chunks:
    """Decompress concatenated streams, such as the output of `cat a.gz b.gz`."""
    new, decoder = _CODECS[name][1], None
    try:
        for chunk in chunks:
            data = chunk
            # Zeros may pad the end of a stream.
            while data := data if decoder else data.lstrip(b"\0"):
                decoder = decoder or new()
                data = yield from _decoded(decoder, data)
                decoder = None if decoder.eof else decoder
    except (zlib.error, lzma.LZMAError, zstandard.ZstdError, _Bzip2Error) as error:
        raise Unreadable(f"its {name} data is damaged: {error}") from None
    if decoder is not None:
        raise Unreadable(f"its {name} data is cut off")


class _Bzip2Error(Exception):
    """Replaces the OSError of `bz2`, because OSError here means that reading failed."""


def _decoded(decoder: Any, data: bytes) -> Generator[bytes, None, bytes]:
    """Yield decompressed data in bounded steps; return the bytes after the stream."""
    if isinstance(decoder, bz2.BZ2Decompressor | lzma.LZMADecompressor):
        while not decoder.eof and (data or not decoder.needs_input):
            try:
                found, data = decoder.decompress(data, CHUNK_BYTES), b""
            except OSError as error:
                raise _Bzip2Error(error) from None
            yield found
        return decoder.unused_data
    # zlib and zstd decoders get little input at a time, which bounds their output.
    for at in range(0, len(data), _FEED_BYTES):
        yield decoder.decompress(data[at : at + _FEED_BYTES])
        if decoder.eof:
            return bytes(decoder.unused_data) + data[at + _FEED_BYTES :]
    return b""


def _resized(chunks: Iterable[bytes], size: int) -> _Chunks:
    buffered = bytearray()
    try:
        for chunk in chunks:
            buffered += chunk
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
    "bzip2": (re.compile(b"BZh[1-9](1AY&SY|\x17rE8P\x90)"), bz2.BZ2Decompressor),
    "xz": (
        re.compile(b"\xfd7zXZ\0"),
        lambda: lzma.LZMADecompressor(memlimit=WINDOW_BYTES_MAX),
    ),
}
