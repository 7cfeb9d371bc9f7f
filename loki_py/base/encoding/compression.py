"""Decompress request bodies within a size limit.

The limit applies to the decompressed size and is enforced during decompression, so a
decompression bomb costs at most the limit, whatever its headers declare.
"""

import io
import zlib
from collections.abc import Callable, Iterator, Mapping
from contextlib import suppress
from functools import partial
from itertools import chain

import cramjam
import pyarrow as pa

from loki_py.base.encoding.expansion import Expansion, Reserve, unreserved
from loki_py.errors import BodyTooLarge, ValidationFailed

CHUNK_BYTES = 1 << 20
SNAPPY_RATIO_MAX = 32
"""The highest plausible snappy ratio; a header that declares more is corrupt.

A snappy element expands 3 bytes to at most 64.
"""

ZSTD_WINDOW_BYTES_MAX = 128 << 20
"""The largest zstd window that we accept, as used by compression level 22."""

_ZSTD_END = b"\xff" * 64
_ZSTD_END_FRAME = bytes.fromhex("28b52ffd 2040 030200 ff")
"""`_ZSTD_END`, compressed: magic, frame header, and one block that repeats a byte."""


def decompress(
    body: bytes, *, encoding: str, decoded_bytes_max: int, reserve: Reserve = unreserved
) -> bytes:
    """Return the decoded body; see `chunks_of`."""
    chunks = chunks_of(body, encoding, Expansion(decoded_bytes_max, reserve))
    first = next(chunks, b"")
    if (second := next(chunks, None)) is None:
        return first
    # Unlike `join`, this grows one buffer in place, and returns it without a copy.
    whole = io.BytesIO()
    whole.writelines(chain((first, second), chunks))
    return whole.getvalue()


def chunks_of(body: bytes, encoding: str, expansion: Expansion) -> Iterator[bytes]:
    """Yield the decoded body in chunks; `encoding` is one of `ENCODINGS`.

    Raises:
        BodyTooLarge: the decoded body would exceed the limit of `expansion`.
        ValidationFailed: the encoding is unknown, or the bytes do not match it.
    """
    decode = ENCODINGS.get(encoding)
    if decode is None:
        raise ValidationFailed(f'Content-Encoding "{encoding}" not supported')
    return decode(body, expansion)


def check_body_bytes(size_bytes: int, *, bytes_max: int) -> None:
    if size_bytes > bytes_max:
        raise BodyTooLarge(
            f"request body too large: {size_bytes} bytes, limit: {bytes_max} bytes"
        )


def _chunk_bytes(expansion: Expansion) -> int:
    return min(CHUNK_BYTES, expansion.bytes_max + 1)


def _identity(body: bytes, expansion: Expansion) -> Iterator[bytes]:
    expansion.add(len(body))
    yield body


def _snappy(body: bytes, expansion: Expansion) -> Iterator[bytes]:
    with suppress(cramjam.DecompressionError):
        declared = cramjam.snappy.decompress_raw_len(body)
        if declared > expansion.bytes_max or declared <= len(body) * SNAPPY_RATIO_MAX:
            expansion.add(declared)
            whole = io.BytesIO(bytes(declared))
            with whole.getbuffer() as target:
                cramjam.snappy.decompress_raw_into(body, target)
            yield whole.getvalue()
            return
    raise ValidationFailed("snappy: corrupt input")


def _streamed(codec: str, body: bytes, expansion: Expansion) -> Iterator[bytes]:
    try:
        with pa.CompressedInputStream(pa.BufferReader(body), codec) as stream:
            while chunk := stream.read(_chunk_bytes(expansion)):
                expansion.add(len(chunk))
                yield chunk
    except OSError as error:
        reason = "unexpected EOF" if "Truncated" in str(error) else "corrupt input"
        raise ValidationFailed(f"{codec}: {reason}") from None


def _zstd(body: bytes, expansion: Expansion) -> Iterator[bytes]:
    import zstandard  # noqa: PLC0415  # rarely needed; keeps startup fast

    decoder = zstandard.ZstdDecompressor(max_window_size=ZSTD_WINDOW_BYTES_MAX)
    reader_of = partial(decoder.stream_reader, read_across_frames=True)
    # The reader does not report a truncated frame. So we append a frame of our own,
    # which is decoded only if the body ends at a frame boundary.
    with suppress(zstandard.ZstdError), reader_of(body + _ZSTD_END_FRAME) as reader:
        end = b""
        while read := reader.read(_chunk_bytes(expansion)):
            read = end + read
            chunk, end = read[: -len(_ZSTD_END)], read[-len(_ZSTD_END) :]
            expansion.add(len(chunk))
            yield chunk
        if end == _ZSTD_END:
            return
    try:
        with reader_of(body) as reader:
            while reader.read(CHUNK_BYTES):  # gets no further than the first reader
                pass
    except zstandard.ZstdError:
        raise ValidationFailed("zstd: corrupt input") from None
    raise ValidationFailed("zstd: unexpected EOF")


def _deflate(body: bytes, expansion: Expansion) -> Iterator[bytes]:
    """Decode raw deflate, or deflate after a zlib header (RFC 1950)."""
    has_header = body and body[0] & 0x8F == 8 and int.from_bytes(body[:2]) % 31 == 0
    inflater = zlib.decompressobj(zlib.MAX_WBITS if has_header else -zlib.MAX_WBITS)
    source = io.BytesIO(body)
    while not inflater.eof:
        data = inflater.unconsumed_tail or source.read(CHUNK_BYTES)
        try:
            chunk = inflater.decompress(data, _chunk_bytes(expansion))
        except zlib.error as error:
            raise ValidationFailed(f"flate: corrupt input: {error}") from None
        if not (data or chunk or inflater.eof):
            raise ValidationFailed("flate: unexpected EOF")
        expansion.add(len(chunk))
        yield chunk


ENCODINGS: Mapping[str, Callable[[bytes, Expansion], Iterator[bytes]]] = {
    "": _identity,
    "snappy": _snappy,
    "gzip": partial(_streamed, "gzip"),
    "deflate": _deflate,
    "zstd": _zstd,
    "lz4": partial(_streamed, "lz4"),
}
