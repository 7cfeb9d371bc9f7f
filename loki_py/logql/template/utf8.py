"""Strings as Go has them: bytes, which need not be UTF-8.

A byte that is no part of a character stands in a string as Python's lone surrogate
for it, until the template has printed: cut characters may be joined again.
"""

import re

_STRAY = re.compile("[\ud800-\udfff]")
_HALF = re.compile("[\ud800-\udc7f\udd00-\udfff]")
"""Halves of characters that JSON may name alone, and that stand for no byte."""


def raw(text: str) -> bytes:
    try:
        return text.encode(errors="surrogateescape")
    except UnicodeEncodeError:
        return _HALF.sub("\ufffd", text).encode(errors="surrogateescape")


def text_of(data: bytes) -> str:
    return data.decode(errors="surrogateescape")


def size_of(text: str) -> int:
    return len(text) if text.isascii() else len(raw(text))


def valid(text: str) -> str:
    """Return the text as clients see it, with U+FFFD for each stray byte."""
    if text.isascii() or _STRAY.search(text) is None:
        return text
    return _STRAY.sub("\ufffd", text_of(raw(text)))
