"""Repair bytes that are not UTF-8, and JSON with lone surrogates or raw controls.

One invalid character must not fail a client's batch, so U+FFFD replaces it.
"""

import re
from collections.abc import Callable, Sequence

import msgspec
import numpy as np
import numpy.typing as npt
import pyarrow as pa

from loki_py.base.encoding.expansion import Reserve, unreserved
from loki_py.model.batch import Rows

_FIRST_HALF, _SECOND_HALF = 1, 2
_HALVES = np.zeros(256, np.uint8)
"""Maps the hex digit after `\\ud` in a JSON escape to _FIRST_HALF or _SECOND_HALF of a
surrogate pair, or to 0 if the escape is not a surrogate."""
_HALVES[list(b"89abAB")] = _FIRST_HALF
_HALVES[list(b"cdefCDEF")] = _SECOND_HALF
_IS_HEX = np.isin(np.arange(256), list(b"0123456789abcdefABCDEF"))
_ESCAPE_BYTES = len(r"\ud83d")
_REPLACEMENT = np.frombuffer(rb"\ufffd", np.uint8)
_CONTROL = re.compile(rb"[\x00-\x1f]")
_ESCAPED_CONTROL = re.compile(rb"\\[\x00-\x1f]")
_OBJECT = re.compile(rb"\s*\{")
_SPACE = ord(" ")


def valid_utf8_of(data: bytes) -> bytes:
    """Replace invalid UTF-8 with U+FFFD."""
    return data if data.isascii() else data.decode(errors="replace").encode()


def valid_json_of(body: bytes) -> bytes:
    """Replace invalid UTF-8 and unpaired surrogate escapes in JSON with U+FFFD.

    A valid body comes back unchanged.
    """
    body = valid_utf8_of(body)
    if not re.search(rb"\\u[dD]", body):
        return body
    starts = _unpaired_surrogates(body)
    if not len(starts):
        return body
    valid = np.frombuffer(body, np.uint8).copy()
    for offset, byte in enumerate(_REPLACEMENT):
        valid[starts + offset] = byte
    return valid.tobytes()


def _unpaired_surrogates(body: bytes) -> npt.NDArray[np.intp]:
    r"""Return where escapes such as `\ud83d` begin that lack their other half."""
    # Once escaped backslashes are blanked, each remaining one begins an escape.
    padded = body.replace(b"\\\\", b"  ") + bytes(_ESCAPE_BYTES)
    text = np.frombuffer(padded, np.uint8)
    starts = np.flatnonzero(text == ord("\\"))
    is_d = text[starts + 2] | 0x20 == ord("d")  # in either case
    starts = starts[(text[starts + 1] == ord("u")) & is_d]
    starts = starts[_IS_HEX[text[starts + 4]] & _IS_HEX[text[starts + 5]]]
    half = _HALVES[text[starts + 3]]
    starts, half = starts[half > 0], half[half > 0]
    begins_pair = (half[:-1] == _FIRST_HALF) & (half[1:] == _SECOND_HALF)
    begins_pair &= np.diff(starts) == _ESCAPE_BYTES
    is_paired = np.zeros(len(starts), np.bool_)
    is_paired[:-1] = begins_pair
    is_paired[1:] |= begins_pair
    unpaired: npt.NDArray[np.intp] = starts[~is_paired]
    return unpaired


def with_escaped_controls(body: bytes, reserve: Reserve = unreserved) -> bytes:
    """Escape the raw control characters, such as tabs, in the strings of a JSON object.

    The body comes back unchanged if it has none, or if that cannot make it valid.
    """
    if not (_OBJECT.match(body) and _CONTROL.search(body)):
        return body
    # Once escapes are blanked, each quote begins or ends a string.
    blanked = body.replace(b"\\\\", b"  ").replace(b'\\"', b"  ")
    codes = np.frombuffer(blanked, np.uint8)
    is_raw = np.logical_xor.accumulate(codes == ord('"'))
    is_raw &= codes < _SPACE
    if not is_raw.any() or _ESCAPED_CONTROL.search(blanked):
        return body
    reserve(2 * (len(body) + _ESCAPE_BYTES * int(np.count_nonzero(codes < _SPACE))))
    spaced = np.frombuffer(body, np.uint8).copy()
    for code in b"\t\n\r":  # between strings, these are white space
        spaced[(codes == code) & ~is_raw] = _SPACE
    escaped = spaced.tobytes()
    for code in range(_SPACE):
        escaped = escaped.replace(bytes([code]), b"\\u%04x" % code)
    return escaped


def decode_json[T](body: bytes, decode: Callable[[bytes], T]) -> T:
    """Decode a body; if that fails because of invalid characters, repair and retry."""
    try:
        return decode(body)
    except msgspec.ValidationError:
        raise
    except msgspec.DecodeError, UnicodeDecodeError:
        valid = valid_json_of(body)
        if valid == body:
            raise
    return decode(valid)


def texts_of(values: Sequence[bytes] | pa.LargeBinaryArray) -> pa.LargeStringArray:
    """Return the bytes as strings, replacing invalid UTF-8 with U+FFFD."""
    binary = pa.array(values, pa.large_binary())
    try:
        return binary.cast(pa.large_string())
    except pa.ArrowInvalid:
        cleaned = [value.decode(errors="replace") for value in binary.to_pylist()]
        return pa.array(cleaned, pa.large_string())


def texts_of_spans(data: bytes, start: Rows, end: Rows) -> pa.LargeStringArray:
    """Return `data[start[i]:end[i]]` as strings.

    Spans must not overlap and must be in order.
    """
    if not len(start):
        return pa.array([], pa.large_string())
    # Use all starts and ends as the offsets of one array. Its even elements are then
    # the spans, and its odd elements are the gaps between spans.
    edges = np.empty(2 * len(start), np.int64)
    edges[::2] = start
    edges[1::2] = end
    spans = pa.LargeBinaryArray.from_buffers(
        pa.large_binary(),
        len(edges) - 1,
        [None, pa.py_buffer(edges), pa.py_buffer(data)],
    )
    return texts_of(spans.take(pa.array(np.arange(0, len(edges) - 1, 2))))
