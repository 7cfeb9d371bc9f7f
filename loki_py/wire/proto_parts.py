"""Encode small protobuf messages by hand, without generated classes."""

from loki_py.base.encoding.varint import varint

_VARINT, _BYTES = 0, 2


def number_field(field: int, value: int) -> bytes:
    """Return a field with a number; nothing for 0, which is the default."""
    return varint(field << 3 | _VARINT) + varint(value) if value else b""


def bytes_field(field: int, value: bytes) -> bytes:
    """Return a field with bytes, a string or a message."""
    return bytes_prefix(field, len(value)) + value


def bytes_prefix(field: int, size_bytes: int) -> bytes:
    """Return what precedes the value of such a field."""
    return varint(field << 3 | _BYTES) + varint(size_bytes)
