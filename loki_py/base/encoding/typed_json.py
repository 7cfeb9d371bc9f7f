"""Decode values with msgspec, creating decoders under a lock.

msgspec inspects the fields of a type on first use. If a second thread uses the type at
the same time, the process crashes with a segmentation fault.
"""

from threading import Lock
from typing import Any

import msgspec

_lock = Lock()
_decoders: dict[type, msgspec.json.Decoder[Any]] = {}


def decoder_of[Kind, K](kind: type[K]) -> msgspec.json.Decoder[K]:
    """Return a JSON decoder for the type; any thread may use the decoder."""
    with _lock:
        decoder = _decoders.get(kind)
        if decoder is None:
            decoder = _decoders[kind] = msgspec.json.Decoder(kind)
        return decoder


def unpacked[Kind, K](data: bytes, kind: type[K]) -> K:
    """Decode MessagePack.

    Raises: msgspec.DecodeError.
    """
    decoder_of(kind)
    return msgspec.msgpack.decode(data, type=kind)


def coerced[Kind, K](text: bytes, kind: type[K]) -> K:
    """Decode JSON, accepting strings in place of numbers.

    Raises: msgspec.DecodeError.
    """
    decoder_of(kind)
    return msgspec.json.decode(text, type=kind, strict=False)


def converted[Kind, K](value: object, kind: type[K]) -> K:
    """Convert an object to the type by reading its attributes.

    Raises: msgspec.ValidationError.
    """
    decoder_of(kind)
    return msgspec.convert(value, kind, from_attributes=True)
