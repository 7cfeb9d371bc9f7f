"""Write protobuf by hand: small messages that need no class of the runtime."""

_VARINT, _BYTES = 0, 2


def number_field(field: int, value: int) -> bytes:
    """Return a field with a number; nothing for 0, which is the default."""
    return varint(field << 3 | _VARINT) + varint(value) if value else b""


def bytes_field(field: int, value: bytes) -> bytes:
    """Return a field with bytes, a string or a message."""
    return varint(field << 3 | _BYTES) + varint(len(value)) + value


def varint(value: int) -> bytes:
    """Encode a number that is not negative."""
    encoded = b""
    while value > 0x7F:
        encoded += bytes([value & 0x7F | 0x80])
        value >>= 7
    return encoded + bytes([value])
