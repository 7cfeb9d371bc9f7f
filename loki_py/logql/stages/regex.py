"""Regular expressions on columns, with RE2's semantics.

A pattern runs in Rust's regex engine, which is faster on columns, if its syntax means
the same there as in RE2. All other patterns run in RE2 itself.
"""

import re
from collections.abc import Callable, Sequence
from contextlib import suppress

import numpy as np
import polars as pl
import pyarrow.compute as pc

from loki_py.base.runtime.pace import Pace
from loki_py.logql.exec.frame import Mask, or_empty, true_in
from loki_py.logql.regexps import group_names, weight_of
from loki_py.logql.stages.open_ends import trimmed
from loki_py.model.batch import joined_arrays

# The tokens that mean the same in RE2 and, once translated, in Rust's engine.
# Everything else, such as \pN, \Q…\E, \C, nested classes or set operations in
# a class, goes to RE2.
_TOKEN = re.compile(
    r"""
    (?P<class>\[\^?\]?(?:[^\[\]\\&~\-]|-(?!-)|\\[dws.\-\[\]\\/+*?(){}|^$]|\\[nrtfv]
               |\[:\^?[a-z]+:\])*\])
  | (?P<perl>\\[dDwWsS])
  | (?P<boundary>\\[bB])
  | (?P<escape>\\[nrtfvAz]|\\[-.+*?()|\[\]{}^$\\/"'=,:;<>@!%&\#~`_\ ])
  | (?P<repeat>\{\d{1,3}(?:,\d{0,3})?\})
  | (?P<group>\((?:(?!\?)|\?(?:[ims]*(?:-[ims]+)?:|[ims]+\)|P<[A-Za-z_]\w*>)))
  | (?P<plain>[^\\\[\](){}])
  | (?P<close>\))
    """,
    re.VERBOSE,
)
_GROUP = re.compile(
    r"""
    \\Q.*?(?:\\E|\Z) | \\. | \[\^?\]?(?:\[:\^?[a-z]+:\]|\\.|[^\]\\])*\]
  | (?P<open>\((?:\?P?<(?P<name>[^>]*)>|(?!\?)))
    """,
    re.VERBOSE | re.DOTALL,
)
"""Matches the start of a capturing group, and constructs in which `(` is literal."""

_ORDERED_BAR = "|[a&&b]|"
"""`|` for patterns that capture. Rust turns `.*a|.*b` into `.*(?:a|b)`, which may match
another part of a line. It does not if one alternative, as here, matches nothing."""

_CASELESS_LIST = re.compile(r"\(\?i\)((?:[-\w :/=@]+\|){15,}[-\w :/=@]+)", re.ASCII)
"""Many words in any case, for which a regex is a hundred times slower than a search."""

_FOLDED_TO_ASCII = ["\N{KELVIN SIGN}", "\N{LATIN SMALL LETTER LONG S}"]

FIRST_STEP_WORK = 25_000_000
"""The most bytes times weight of the pattern that is searched before the speed is
known. At worst that takes a quarter of a second."""

_PERL = {
    "d": "0-9",
    "w": "0-9A-Za-z_",
    "s": r"\t\n\f\r ",
}


def tokens_of(pattern: str) -> list[tuple[str, str]] | None:
    """Return the kind and text of each token; None if one is not in `_TOKEN`."""
    tokens = []
    at = 0
    while at < len(pattern):
        token = _TOKEN.match(pattern, at)
        if token is None:
            return None
        at = token.end()
        tokens.append((token.lastgroup or "", token.group()))
    return tokens


def rust_pattern(pattern: str, bar: str = "|") -> str | None:
    """Return a pattern that means in Rust what `pattern` means in RE2, or None."""
    if (tokens := tokens_of(pattern)) is None:
        return None
    out = [_translated(*token, bar) for token in tokens]
    return None if None in out else "".join(filter(None, out))


def _translated(kind: str, text: str, bar: str) -> str | None:
    match kind:
        case "class":
            body = re.sub(r"\\([dws])", lambda m: _PERL[m[1]], text)
            # A "]" at the start of a class is a literal in both RE2 and Rust.
            return None if "&&" in body or "~~" in body else body
        case "perl":
            inverted = "^" if text[1].isupper() else ""
            return f"[{inverted}{_PERL[text[1].lower()]}]"
        case "plain" if text == "|":
            return bar
        case "boundary":
            return f"(?-u:{text})" if text == r"\b" else None
        case "escape" if text[1] in "\"'=,:;<>@!%`_ /":
            return text[1]
        case _:
            return text


class Regex:
    """One checked RE2 pattern, to be searched in columns."""

    def __init__(self, pattern: str) -> None:
        self.pattern = pattern
        self._rust = rust_pattern(pattern, _ORDERED_BAR)
        tokens = tokens_of(pattern)
        self._trimmed = rust_pattern(trimmed(tokens).pattern) if tokens else self._rust
        listed = _CASELESS_LIST.fullmatch(self._trimmed or "")
        self._caseless = listed[1].split("|") if listed else None
        self._pace = Pace(FIRST_STEP_WORK // max(weight_of(pattern), 1))

    def found_in(self, values: pl.Series) -> Mask:
        """Return a mask of the values that contain a match; false for null."""
        return joined_arrays(self._in_steps(values, self._found_in))

    def groups_of(self, values: pl.Series, names: Sequence[str]) -> list[pl.Series]:
        """Return these groups of each value's first match; "" where unmatched."""
        first, *more = self._in_steps(values, lambda part: self._groups_of(part, names))
        return [*map(pl.concat, zip(first, *more, strict=True))] if more else first

    def _in_steps[T](
        self, values: pl.Series, work: Callable[[pl.Series], T]
    ) -> list[T]:
        """Work on slices of the values, so that a query can be stopped in between."""
        size_bytes = int(values.estimated_size())
        if size_bytes <= self._pace.amount or len(values) < 2:
            return [work(values)]
        ends = values.str.len_bytes().fill_null(0).to_numpy().cumsum(dtype=np.int64)
        return [work(values[rows]) for rows in self._pace.slices(ends)]

    def _found_in(self, values: pl.Series) -> Mask:
        if self._caseless is None:
            return self._matched(values)
        contains_any = values.str.contains_any
        found = true_in(contains_any(self._caseless, ascii_case_insensitive=True))
        if (is_unsure := true_in(contains_any(_FOLDED_TO_ASCII))).any():
            found = found.copy()
            found[is_unsure] = self._matched(values.filter(is_unsure))
        return found

    def _matched(self, values: pl.Series) -> Mask:
        if self._trimmed is not None:
            try:
                found = values.str.contains(self._trimmed, strict=True)
            except pl.exceptions.ComputeError:
                # Rust's size limit for patterns differs from RE2's; fall back to RE2.
                self._rust = self._trimmed = None
            else:
                return true_in(found)
        matched = pc.match_substring_regex(values.to_arrow(), self.pattern)
        return true_in(pl.Series(matched))

    def _groups_of(self, values: pl.Series, names: Sequence[str]) -> list[pl.Series]:
        if self._rust is not None:
            pattern = _capturing_only(self._rust, names)
            with suppress(pl.exceptions.ComputeError):
                found = values.str.extract_groups(pattern)
                return [or_empty(found.struct.field(name)) for name in names]
        pattern = _capturing_only(self.pattern, names)
        groups = pc.extract_regex(values.to_arrow(), pattern)
        return [or_empty(pl.Series(groups.field(name))) for name in names]


def _capturing_only(pattern: str, names: Sequence[str]) -> str:
    """Return the pattern with all groups except `names` made non-capturing."""

    def rewritten(token: re.Match[str]) -> str:
        if token["open"] is None:
            # `\C` matches one byte and could split a character; match a whole one.
            return "(?s:.)" if token.group() == r"\C" else token.group()
        return f"(?P<{token['name']}>" if token["name"] in names else "(?:"

    return _GROUP.sub(rewritten, pattern)


def anchored(pattern: str) -> Regex:
    """Return the regex of a label matcher: anchored, and `.` also matches newlines."""
    tokens, start, end = tokens_of(pattern), "^", "$"
    # A flag could keep `.*` from matching newlines.
    if tokens and not any(kind == "group" and "-" in text for kind, text in tokens):
        _, is_open_left, is_open_right = trimmed(tokens)
        start, end = start * (not is_open_left), end * (not is_open_right)
    return Regex(f"(?s){start}(?:{pattern}){end}")


def any_of(patterns: Sequence[str]) -> list[Regex]:
    """Return few regexes, of which one finds a match if one of the patterns does."""
    is_plain = all(tokens_of(each) and not group_names(each) for each in patterns)
    if len(patterns) > 1 and is_plain:
        return [Regex("|".join(f"(?:{each})" for each in patterns))]
    return [*map(Regex, patterns)]


def contains(values: pl.Series, needle: str) -> Mask:
    """Return a mask of the values that contain the needle; false for null."""
    return true_in(values.str.contains(needle, literal=True))
