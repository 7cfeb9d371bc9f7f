"""The bytes of a block of shapes.

Format (docs/formats/shapes.md, version 1):

    block   := a MessagePack array with the fields of `StoredBlock`
    numbers := [count, [plane*]]        plane n has byte n of each number
    strings := [numbers, size, frame]   the lengths, their sum, and the bytes

Planes and frames are zstd frames. The pack has the checksum of each block.
"""

from collections.abc import Sequence
from typing import Any

import msgspec
import numpy as np
import numpy.typing as npt
import pyarrow as pa
import zstandard

from loki_py.errors import Undecodable
from loki_py.model.batch import Rows, bytes_of, value_bytes_of
from loki_py.shapes.masked import NO_SHAPE, MaskedLines, Outline, starts_of

VERSION = 1
TEXT_LEVEL = 3
NUMBERS_LEVEL = 1
"""The levels of zstd."""

FRAME_BYTES_MAX = 64 << 20
"""The size limit of a frame without compression."""

_ZSTD_BLOCK_BYTES = 8 << 10
"""Numbers get new Huffman codes this often, because each column has other values."""


class Numbers(msgspec.Struct, frozen=True, array_like=True):
    """A column of unsigned numbers."""

    count: int
    planes: list[bytes]

    @classmethod
    def of(cls, parts: Sequence[npt.NDArray[Any]]) -> Numbers:
        numbers = np.concatenate(parts, axis=None)
        width = max(-(-int(numbers.max(initial=0)).bit_length() // 8), 1)
        planes = ((numbers >> 8 * n).astype(np.uint8) for n in range(width))
        return cls(len(numbers), [*map(_compressed_plane, planes)])

    def decode(self, kind: type[np.unsignedinteger[Any]]) -> npt.NDArray[Any]:
        """Raises: Undecodable."""
        check(0 < len(self.planes) <= np.dtype(kind).itemsize, "numbers")
        planes = (_decompressed(plane, self.count) for plane in reversed(self.planes))
        numbers = next(planes).astype(kind)
        for plane in planes:
            numbers <<= 8
            numbers |= plane
        return numbers


class Strings(msgspec.Struct, frozen=True, array_like=True):
    """A column of strings."""

    lengths: Numbers
    size_bytes: int
    frame: bytes

    @classmethod
    def of(cls, parts: Sequence[pa.Array]) -> Strings:
        text = np.concatenate([*map(bytes_of, parts)])
        lengths = Numbers.of([*map(value_bytes_of, parts)])
        return cls(lengths, len(text), zstandard.compress(text.data, TEXT_LEVEL))

    def decode(self) -> tuple[npt.NDArray[np.uint8], Rows]:
        """Return the bytes and their offsets. Raises: Undecodable."""
        offsets = np.append(0, self.lengths.decode(np.uint32).cumsum(dtype=np.int64))
        check(offsets[-1] == self.size_bytes, "strings")
        return _decompressed(self.frame, self.size_bytes), offsets


class StoredBlock(msgspec.Struct, frozen=True, array_like=True):
    """Consecutive `MaskedLines`, whose shapes and columns are numbered through.

    Attributes:
        second_min: the earliest time. Times are rounded up to seconds.
        seconds: each row's difference to the row before, or to `second_min`. It is 2n
            for n >= 0, and -2n - 1 otherwise.
        outlines: for each `MaskedLines`, its number of shapes and its outline.
        code: each row's shape plus one, or 0.
        alphabet: for each column, its position in `alphabets`.
    """

    second_min: int
    seconds: Numbers
    outlines: list[tuple[int, Outline | None]]
    texts: Strings
    logfmt_names: Numbers
    code: Numbers
    column: Numbers
    alphabets: Numbers
    alphabet: Numbers
    values_counts: Numbers
    values: Strings
    value: Numbers


_DECODER = msgspec.msgpack.Decoder(StoredBlock)


def encode_block(parts: Sequence[MaskedLines], seconds: Rows) -> bytes:
    """Return the block for some lines, given their times rounded up to seconds."""
    by_shape = zip(parts, starts_of([len(each.texts) for each in parts]), strict=True)
    counts = [len(each.alphabets) for each in parts]
    by_column = zip(parts, starts_of(counts), strict=True)
    alphabets, alphabet = np.unique(
        np.concatenate([each.alphabets for each in parts]), axis=0, return_inverse=True
    )
    steps = np.diff(seconds, prepend=seconds.min())
    block = StoredBlock(
        second_min=int(seconds.min()),
        seconds=Numbers.of([steps << 1 ^ steps >> 63]),
        outlines=[(len(each.texts), each.outline) for each in parts],
        texts=Strings.of([each.texts for each in parts]),
        logfmt_names=Numbers.of([each.logfmt_names for each in parts]),
        code=Numbers.of(
            [(p.code + at + 1) * (p.code != NO_SHAPE) for p, at in by_shape]
        ),
        column=Numbers.of([each.column + first for each, first in by_column]),
        alphabets=Numbers.of([alphabets]),
        alphabet=Numbers.of([alphabet]),
        values_counts=Numbers.of([each.values_counts for each in parts]),
        values=Strings.of([each.values for each in parts]),
        value=Numbers.of([each.value for each in parts]),
    )
    return msgspec.msgpack.encode(block)


def decode_block(data: bytes | pa.Buffer) -> StoredBlock:
    """Return a block whose columns are still compressed. Raises: Undecodable."""
    try:
        return _DECODER.decode(data)
    except (msgspec.MsgspecError, UnicodeError) as error:
        raise Undecodable(f"block of shapes: {error}") from error


def check(is_valid: object, part: str) -> None:
    """Raises: Undecodable."""
    if not is_valid:
        raise Undecodable(f"block of shapes has invalid {part}")


def _compressed_plane(plane: npt.NDArray[np.uint8]) -> bytes:
    frame = zstandard.ZstdCompressor(NUMBERS_LEVEL).compressobj(len(plane))
    parts = [
        frame.compress(plane[at : at + _ZSTD_BLOCK_BYTES].data)
        + frame.flush(zstandard.COMPRESSOBJ_FLUSH_BLOCK)
        for at in range(0, len(plane), _ZSTD_BLOCK_BYTES)
    ]
    return b"".join([*parts, frame.flush()])


def _decompressed(frame: bytes, size_bytes: int) -> npt.NDArray[np.uint8]:
    check(0 <= size_bytes <= FRAME_BYTES_MAX, "sizes")
    try:
        return np.frombuffer(pa.decompress(frame, size_bytes, codec="zstd"), np.uint8)
    except (pa.ArrowException, OSError) as error:
        raise Undecodable(f"block of shapes: {error}") from error
