"""Count and replace the matches of a regular expression, in bounded size and time.

A match costs about 8 µs in Python and 0.1 µs in Arrow, but each call into Arrow adds
50 µs. So short strings are handled in Python, and long strings in Arrow. Both use RE2.
"""

import re
from collections import Counter
from collections.abc import Iterator, Sequence
from functools import lru_cache

import pyarrow as pa
import pyarrow.compute as pc
import re2

from loki_py.logql.regexps import compile_regexp
from loki_py.logql.template.bounds import TEXT_BYTES_MAX, checked_size, collected
from loki_py.logql.template.errors import CallFailed
from loki_py.logql.template.utf8 import size_of, text_of, valid

MATCHES_MAX = 100_000
"""The maximum matches of a regular expression in one string."""

_REFERENCE = re.compile(r"\$(?:(\$)|\{(\w+)\}|(\w+))")
"""`$1`, `${1}`, `$name`, `${name}` and `$$`."""

_SHORT_CHARS_MAX = 300
_REGEXPS_MAX = 256
_GROUP_DIGITS_MAX = 8
_ARROW_GROUP_MAX = 9

_compiled = lru_cache(maxsize=_REGEXPS_MAX)(compile_regexp)

Replacement = Sequence[str | int]
"""A parsed replacement: a sequence of literal strings and capture group numbers."""


def regexp_count(pattern: str, text: str) -> int:
    regexp, text = _compiled(pattern), valid(text)
    if len(text) <= _SHORT_CHARS_MAX:
        return sum(1 for _ in _matches(regexp, text))
    return _checked_count(pattern, text, count_max=MATCHES_MAX, bytes_each=0)


def regexp_replaced(pattern: str, text: str, new: str, *, expands: bool = True) -> str:
    """Replace every match; with `expands`, `$1` and `${name}` stand for groups.

    Raises: CallFailed if the result would be too long, or the matches too many.
    """
    regexp, text = _compiled(pattern), valid(text)
    parts = replacement_of(new, regexp) if expands else [new]
    if len(text) * len(parts) > _SHORT_CHARS_MAX:
        # An upper bound on the output size. At worst, every position matches and emits
        # the literal text of `new`. Each group reference in `new` adds at most the size
        # of the input, over all matches together.
        most = (size_of(text) + 1) * (size_of(new) + 1)
        if len(text) >= MATCHES_MAX or most > TEXT_BYTES_MAX:
            _check_size(pattern, text, parts)
        if valid(new) == new and all(_is_for_arrow(part) for part in parts):
            return text_of(_by_arrow(pattern, text, parts))
    return collected(_replaced(regexp, text, parts))


def replacement_of(text: str, regexp: re2._Regexp) -> Replacement:
    """Parse a replacement; a reference to a group that does not exist is left out."""
    parts: list[str | int] = []
    at = 0
    for reference in _REFERENCE.finditer(text):
        dollar, braced, bare = reference.groups()
        parts.append(text[at : reference.start()] + (dollar or ""))
        at, name = reference.end(), braced or bare or ""
        is_number = name.isdecimal() and len(name) <= _GROUP_DIGITS_MAX
        index = int(name) if is_number else regexp.groupindex.get(name)
        if index is not None and index <= regexp.groups:
            parts.append(index)
    return [part for part in (*parts, text[at:]) if part != ""] or [""]


def expanded(parts: Replacement, match: re2._Match) -> Iterator[str]:
    """Yield the parts of a replacement for one match."""
    for part in parts:
        yield part if isinstance(part, str) else match.group(part) or ""


def with_groups(replacement: str, match: re2._Match) -> str:
    """Expand `$1` and `${name}` in the replacement with the match's groups."""
    return "".join(expanded(replacement_of(replacement, match.re), match))


def _replaced(regexp: re2._Regexp, text: str, parts: Replacement) -> Iterator[str]:
    at = 0
    for match in _matches(regexp, text):
        yield text[at : match.start()]
        yield from expanded(parts, match)
        at = match.end()
    yield text[at:]


def _matches(regexp: re2._Regexp, text: str) -> Iterator[re2._Match]:
    """Yield the matches, except an empty match directly after another match."""
    end = -1
    for match in regexp.finditer(text):
        if match.end() != end or match.start() != match.end():
            yield match
            end = match.end()


def _checked_count(pattern: str, text: str, *, count_max: int, bytes_each: int) -> int:
    """Return the number of matches, each of which will produce at least `bytes_each`.

    Growing prefixes are searched, so a rejection need not read the whole text.

    Raises: CallFailed if there are too many matches, or the output would be too long.
    """
    end = MATCHES_MAX + 1
    while True:
        count = len(_by_arrow(pattern, text[:end], [0, "x"])) - size_of(text[:end])
        checked_size(count * bytes_each)
        if count > count_max:
            raise CallFailed(
                f"text of {size_of(text)} bytes is longer than allowed: expression "
                f"matches more than {count_max} times"
            )
        if end >= len(text):
            return count
        end *= 2


def _check_size(pattern: str, text: str, parts: Replacement) -> None:
    """Raise CallFailed if replacing the matches would cost too much."""
    literal_bytes = sum(size_of(part) for part in parts if isinstance(part, str))
    count_max = min(MATCHES_MAX, TEXT_BYTES_MAX // len(parts))
    count = _checked_count(pattern, text, count_max=count_max, bytes_each=literal_bytes)
    unmatched_bytes = len(_by_arrow(pattern, text, []))
    size = checked_size(unmatched_bytes + count * literal_bytes)
    groups = Counter(part for part in parts if part in range(_ARROW_GROUP_MAX + 1))
    for group, uses in groups.items():
        group_bytes = len(_by_arrow(pattern, text, [group])) - unmatched_bytes
        size = checked_size(size + uses * group_bytes)


def _is_for_arrow(part: str | int) -> bool:
    return isinstance(part, str) or part <= _ARROW_GROUP_MAX


def _by_arrow(pattern: str, text: str, parts: Replacement) -> bytes:
    rewrite = "".join(
        part.replace("\\", r"\\") if isinstance(part, str) else rf"\{part}"
        for part in parts
    )
    replaced = pc.replace_substring_regex(pa.scalar(text), pattern, rewrite)
    return bytes(replaced.as_buffer())
