"""String functions of templates; lengths and positions are bytes, as in Go.

They raise CallFailed if Go would reject the arguments, or if the result is too long.
"""

import base64
import binascii
import re
from functools import partial
from urllib.parse import quote_plus, unquote_to_bytes

from loki_py.logql.template.bounds import checked_size
from loki_py.logql.template.errors import CallFailed
from loki_py.logql.template.replacing import regexp_count, regexp_replaced
from loki_py.logql.template.signatures import Signature
from loki_py.logql.template.utf8 import raw, size_of, text_of
from loki_py.model.labels import quote

_BAD_ESCAPE = re.compile(r"%(?![0-9a-fA-F]{2}).{0,2}", re.DOTALL)
_LOWER = {"\u0130": "i"}
"""Go's lower case for characters that Python's `lower` expands to several."""

_BASE64 = re.compile(rb"[A-Za-z0-9+/]*")


def text_slice(text: str, start: int, end: int) -> str:
    """Return bytes [start, end) of the text, which may cut characters."""
    if text.isascii():
        return text[start:end]
    return text_of(raw(text)[start:end])


def truncated(count: int, text: str) -> str:
    """Return the first `count` bytes, or for a negative count the last ones."""
    size = size_of(text)
    if count < 0 and size + count > 0:
        return text_slice(text, size + count, size)
    return text_slice(text, 0, count) if 0 <= count < size else text


def substring(start: int, end: int, text: str) -> str:
    """Return bytes [start, end); a negative bound means the string's start or end."""
    size = size_of(text)
    if start < 0:
        if not 0 <= end <= size:
            bound = f"[:{end}]" if end < 0 else f"[:{end}] with length {size}"
            raise CallFailed(f"runtime error: slice bounds out of range {bound}")
        return text_slice(text, 0, end)
    if end < 0 or end > size:
        end = size
    if start > end:
        raise CallFailed(f"runtime error: slice bounds out of range [{start}:{end}]")
    return text_slice(text, start, end)


def lowered(text: str) -> str:
    """Return the text in lower case, mapping each character separately."""
    lower = text.lower()
    # `str.lower` chooses a sigma's form by its neighbours, so it cannot be used then.
    if len(lower) == len(text) and "\u03a3" not in text:
        return lower
    return "".join(_LOWER.get(char) or char.lower() for char in text)


def uppered(text: str) -> str:
    """Return the text in upper case, never expanding a character (as in ß to SS)."""
    upper = text.upper()
    if len(upper) == len(text):
        return upper
    return "".join(map(_capital, text))


def _capital(char: str) -> str:
    upper = char.upper()
    return upper if len(upper) == 1 else _title_case(char)


def _title_case(char: str) -> str:
    upper = char.title()
    return upper if len(upper) == 1 else char


def title(text: str) -> str:
    """Return the text with every word's first letter in upper case."""
    parts = []
    after_separator = True
    for char in text:
        parts.append(_title_case(char) if after_separator else char)
        after_separator = not (char == "_" or char.isalnum()) and (
            char.isascii() or char.isspace()
        )
    return "".join(parts)


def repeated(count: int, text: str) -> str:
    if count < 0:
        raise CallFailed("strings: negative Repeat count")
    checked_size(count * size_of(text))
    return text * count


def indented(spaces: int, text: str) -> str:
    pad = repeated(spaces, " ")
    checked_size(size_of(text) + len(pad) * (text.count("\n") + 1))
    return pad + text.replace("\n", f"\n{pad}")


def replaced(text: str, old: str, new: str, count: int) -> str:
    """Replace the first `count` occurrences of `old`; all if `count` is negative."""
    found = text.count(old) if old else len(text) + 1
    if count >= 0:
        found = min(found, count)
    checked_size(size_of(text) + found * (size_of(new) - size_of(old)))
    return text.replace(old, new, count)


def aligned_left(count: int, text: str) -> str:
    """Return exactly `count` characters: truncate or pad on the right."""
    if count < 0 or count == len(text):
        return text
    return text[:count].ljust(checked_size(count))


def aligned_right(count: int, text: str) -> str:
    """Return exactly `count` characters: truncate or pad on the left."""
    if count < 0 or count == len(text):
        return text
    return text[max(0, len(text) - count) :].rjust(checked_size(count))


def url_escaped(text: str) -> str:
    escaped = quote_plus(raw(text))
    checked_size(len(escaped))
    return escaped


def url_unescaped(text: str) -> str:
    bad = _BAD_ESCAPE.search(text)
    if bad is not None:
        raise CallFailed(f"invalid URL escape {quote(bad.group())}")
    return text_of(unquote_to_bytes(raw(text.replace("+", " "))))


def base64_encoded(text: str) -> str:
    checked_size(size_of(text) * 4 // 3)
    return base64.b64encode(raw(text)).decode()


def base64_decoded(text: str) -> str:
    """Decode base64, which may lack its padding; if it is invalid, return the error."""
    padded = raw(text) + b"=" * (-size_of(text) % 4)
    try:
        return text_of(base64.b64decode(padded, validate=True))
    except binascii.Error:
        good = _BASE64.match(padded)
        at = 0 if good is None else good.end()
        return f"illegal base64 data at input byte {at}"


_SPACES = "\t\n\v\f\r \x85\xa0\u1680\u2000\u2001\u2002\u2003\u2004\u2005\u2006"
_SPACES += "\u2007\u2008\u2009\u200a\u2028\u2029\u202f\u205f\u3000"

FUNCTIONS = {
    "ToLower": Signature("s", lowered),
    "ToUpper": Signature("s", uppered),
    "Replace": Signature("sssi", replaced, grows=True),
    "Trim": Signature("ss", str.strip),
    "TrimLeft": Signature("ss", str.lstrip),
    "TrimRight": Signature("ss", str.rstrip),
    "TrimPrefix": Signature("ss", str.removeprefix),
    "TrimSuffix": Signature("ss", str.removesuffix),
    "TrimSpace": Signature("s", lambda text: text.strip(_SPACES)),
    "lower": Signature("s", lowered),
    "upper": Signature("s", uppered),
    "title": Signature("s", title),
    "trunc": Signature("is", truncated),
    "substr": Signature("iis", substring),
    "contains": Signature("ss", lambda needle, text: needle in text),
    "hasPrefix": Signature("ss", lambda prefix, text: text.startswith(prefix)),
    "hasSuffix": Signature("ss", lambda suffix, text: text.endswith(suffix)),
    "indent": Signature("is", indented, grows=True),
    "nindent": Signature("is", lambda n, text: "\n" + indented(n, text), grows=True),
    "replace": Signature(
        "sss", lambda old, new, text: replaced(text, old, new, -1), grows=True
    ),
    "repeat": Signature("is", repeated, grows=True),
    "trim": Signature("s", lambda text: text.strip(_SPACES)),
    "trimAll": Signature("ss", lambda cut, text: text.strip(cut)),
    "trimPrefix": Signature("ss", lambda prefix, text: text.removeprefix(prefix)),
    "trimSuffix": Signature("ss", lambda suffix, text: text.removesuffix(suffix)),
    "alignLeft": Signature("is", aligned_left, grows=True),
    "alignRight": Signature("is", aligned_right, grows=True),
    "regexReplaceAll": Signature("sss", regexp_replaced, grows=True),
    "regexReplaceAllLiteral": Signature(
        "sss", partial(regexp_replaced, expands=False), grows=True
    ),
    "count": Signature("ss", regexp_count),
    "urlencode": Signature("s", url_escaped, grows=True),
    "urldecode": Signature("s", url_unescaped),
    "b64enc": Signature("s", base64_encoded),
    "b64dec": Signature("s", base64_decoded),
}
