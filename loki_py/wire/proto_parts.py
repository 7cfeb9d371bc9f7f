"""Encode small protobuf messages by hand, without generated classes."""

from loki_py.base.encoding.varint import varint

_VARINT, _BYTES = 0, 2


def number_field(field: int, value: int) -> bytes:
    """Return a field with a number; nothing for 0, which is the default."""
    return varint(field << 3 | _VARINT) + varint(value) if value else b""


def bytes_field(field: int, value: bytes) -> bytes:
    """Return a field with bytes, a string or a message."""
    return varint(field << 3 | _BYTES) + varint(len(value)) + value
