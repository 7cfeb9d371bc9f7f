"""Decode values of our types, by decoders that one thread makes at a time.

When msgspec meets a type for the first time, it looks at its fields. A second thread
that meets the type meanwhile ends the process with a segmentation fault.
"""

from threading import Lock
from typing import Any, TypeVar

import msgspec

_Kind = TypeVar("_Kind")
_one_at_a_time = Lock()
_decoders: "dict[type, msgspec.json.Decoder[Any]]" = {}


def decoder_of(kind: type[_Kind]) -> "msgspec.json.Decoder[_Kind]":
    """Return the decoder of a type, which any thread may use."""
    with _one_at_a_time:
        decoder = _decoders.get(kind)
        if decoder is None:
            decoder = _decoders[kind] = msgspec.json.Decoder(kind)
        return decoder


def unpacked(data: bytes, kind: type[_Kind]) -> _Kind:
    """Return the value that MessagePack holds.

    Raises: msgspec.DecodeError.
    """
    decoder_of(kind)
    return msgspec.msgpack.decode(data, type=kind)


def coerced(text: bytes, kind: type[_Kind]) -> _Kind:
    """Return the value that JSON holds, whose numbers may be strings.

    Raises: msgspec.DecodeError.
    """
    decoder_of(kind)
    return msgspec.json.decode(text, type=kind, strict=False)


def converted(value: object, kind: type[_Kind]) -> _Kind:
    """Return a value of the type with the attributes that another one has.

    Raises: msgspec.ValidationError.
    """
    decoder_of(kind)
    return msgspec.convert(value, kind, from_attributes=True)
