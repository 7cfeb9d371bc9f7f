"""Decompress request bodies within a size limit.

The limit applies to the decompressed size and is enforced during decompression, so a
decompression bomb costs at most the limit, whatever its headers claim.
"""

import zlib
from collections.abc import Callable, Mapping
from contextlib import suppress
from functools import partial
from typing import Any

import cramjam
import pyarrow as pa

from loki_py.errors import BodyTooLarge, ValidationFailed

CHUNK_BYTES = 1 << 20
SNAPPY_RATIO_MAX = 32
"""The highest plausible snappy ratio; a header that claims more is corrupt.

A snappy element expands 3 bytes to at most 64.
"""

ZSTD_WINDOW_BYTES_MAX = 128 << 20
"""The largest zstd window that we accept, as used by compression level 22."""

_ZSTD_END = b"\xff" * 64
_ZSTD_END_FRAME = bytes.fromhex("28b52ffd 2040 030200 ff")
"""`_ZSTD_END`, compressed: magic, frame header, and one block that repeats a byte."""


def decompress(body: bytes, *, encoding: str, decoded_bytes_max: int) -> bytes:
    """Return the decoded body; `encoding` is one of `ENCODINGS`.

    Raises:
        BodyTooLarge: the decoded body would exceed `decoded_bytes_max`.
        ValidationFailed: the encoding is unknown, or the bytes do not match it.
    """
    decode = ENCODINGS.get(encoding)
    if decode is None:
        raise ValidationFailed(f'Content-Encoding "{encoding}" not supported')
    return decode(body, decoded_bytes_max)


def check_body_bytes(size_bytes: int, *, bytes_max: int) -> None:
    if size_bytes > bytes_max:
        raise BodyTooLarge(
            f"request body too large: {size_bytes} bytes, limit: {bytes_max} bytes"
        )


def _identity(body: bytes, decoded_bytes_max: int) -> bytes:
    check_body_bytes(len(body), bytes_max=decoded_bytes_max)
    return body


def _snappy(body: bytes, decoded_bytes_max: int) -> bytes:
    with suppress(cramjam.DecompressionError):
        claimed = cramjam.snappy.decompress_raw_len(body)
        check_body_bytes(claimed, bytes_max=decoded_bytes_max)
        if claimed <= len(body) * SNAPPY_RATIO_MAX:
            return bytes(cramjam.snappy.decompress_raw(body))
    raise ValidationFailed("snappy: corrupt input")


def _chunks_of(stream: Any, bytes_max: int, *, uncounted: int = 0) -> list[bytes]:
    chunks, size = [], -uncounted
    with stream:
        while chunk := stream.read(CHUNK_BYTES):
            size += len(chunk)
            check_body_bytes(size, bytes_max=bytes_max)
            chunks.append(chunk)
    return chunks


def _streamed(codec: str, body: bytes, decoded_bytes_max: int) -> bytes:
    try:
        stream = pa.CompressedInputStream(pa.BufferReader(body), codec)
        return b"".join(_chunks_of(stream, decoded_bytes_max))
    except OSError as error:
        reason = "unexpected EOF" if "Truncated" in str(error) else "corrupt input"
        raise ValidationFailed(f"{codec}: {reason}") from None


def _zstd(body: bytes, decoded_bytes_max: int) -> bytes:
    import zstandard  # noqa: PLC0415  # rarely needed; keeps startup fast

    decoder = zstandard.ZstdDecompressor(max_window_size=ZSTD_WINDOW_BYTES_MAX)
    reader_of = partial(decoder.stream_reader, read_across_frames=True)
    # The reader does not report a truncated frame. So we append a frame of our own,
    # which is decoded only if the body ends at a frame boundary.
    with suppress(zstandard.ZstdError):
        reader = reader_of(body + _ZSTD_END_FRAME)
        chunks = _chunks_of(reader, decoded_bytes_max, uncounted=len(_ZSTD_END))
        last = b""
        while chunks and len(last) < len(_ZSTD_END):
            last = chunks.pop() + last
        if last.endswith(_ZSTD_END):
            return b"".join([*chunks, memoryview(last)[: -len(_ZSTD_END)]])
        chunks.clear()
    try:
        _chunks_of(reader_of(body), decoded_bytes_max)
    except zstandard.ZstdError:
        raise ValidationFailed("zstd: corrupt input") from None
    raise ValidationFailed("zstd: unexpected EOF")


def _deflate(body: bytes, decoded_bytes_max: int) -> bytes:
    try:
        return _inflate(body, decoded_bytes_max, window_bits=-zlib.MAX_WBITS)
    except zlib.error as error:
        first = error
    try:
        return _inflate(body, decoded_bytes_max, window_bits=zlib.MAX_WBITS)
    except zlib.error:
        raise ValidationFailed(f"flate: corrupt input: {first}") from None


def _inflate(body: bytes, decoded_bytes_max: int, *, window_bits: int) -> bytes:
    inflater = zlib.decompressobj(window_bits)
    decoded = inflater.decompress(body, decoded_bytes_max + 1)
    check_body_bytes(len(decoded), bytes_max=decoded_bytes_max)
    if not inflater.eof:
        raise ValidationFailed("flate: unexpected EOF")
    return decoded


ENCODINGS: Mapping[str, Callable[[bytes, int], bytes]] = {
    "": _identity,
    "snappy": _snappy,
    "gzip": partial(_streamed, "gzip"),
    "deflate": _deflate,
    "zstd": _zstd,
    "lz4": partial(_streamed, "lz4"),
}
