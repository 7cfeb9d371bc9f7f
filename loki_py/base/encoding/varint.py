"""Variable-length integers, as protobuf and Thrift write them."""


def varint(number: int) -> bytes:
    """Encode a number that is not negative: seven bits per byte, the lowest first."""
    encoded = bytearray()
    while number >= 0x80:
        encoded.append(number & 0x7F | 0x80)
        number >>= 7
    encoded.append(number)
    return bytes(encoded)
