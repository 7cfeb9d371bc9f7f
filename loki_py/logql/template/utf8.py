"""Strings as Go has them: bytes, which need not be UTF-8.

A byte that is not part of a valid character is stored as a lone surrogate
(`surrogateescape`) until rendering ends, because split characters may be rejoined.
"""

import re

_STRAY = re.compile("[\ud800-\udfff]")
_HALF = re.compile("[\ud800-\udc7f\udd00-\udfff]")
"""Lone surrogates that JSON escapes can produce, and that do not represent a byte."""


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
    """Return the text as clients see it, with U+FFFD for each invalid byte."""
    if text.isascii() or _STRAY.search(text) is None:
        return text
    return _STRAY.sub("\ufffd", text_of(raw(text)))
