"""Regular expressions on columns, with RE2's semantics.

A pattern runs in Rust's regex engine, which is faster on columns, if its syntax means
the same there as in RE2. All other patterns run in RE2 itself.
"""

import re
from collections.abc import Sequence
from contextlib import suppress

import polars as pl
import pyarrow.compute as pc

from loki_py.logql.exec.frame import Mask, or_empty, true_in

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

_ANY_AT_EDGES = re.compile(
    r"(?P<flags>(?:\(\?[ims]+\))?)(?:\.\*\??)?(?P<rest>(?:\\.|[^\\])*?)(?:\.\*\??)?",
    re.DOTALL,
)
"""Matches a pattern and separates its leading and trailing `.*` from the rest.

They do not change a search's result, but keep the engine from skipping ahead.
"""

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


def rust_pattern(pattern: str) -> str | None:
    """Return a pattern that means in Rust what `pattern` means in RE2, or None."""
    if (tokens := tokens_of(pattern)) is None:
        return None
    out = [_translated(*token) for token in tokens]
    return None if None in out else "".join(filter(None, out))


def _translated(kind: str, text: str) -> str | None:
    match kind:
        case "class":
            body = re.sub(r"\\([dws])", lambda m: _PERL[m[1]], text)
            # A "]" at the start of a class is a literal in both RE2 and Rust.
            return None if "&&" in body or "~~" in body else body
        case "perl":
            inverted = "^" if text[1].isupper() else ""
            return f"[{inverted}{_PERL[text[1].lower()]}]"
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
        self._rust = rust_pattern(pattern)
        self._trimmed = self._rust and _without_any_at_edges(self._rust)

    def found_in(self, values: pl.Series) -> Mask:
        """Return a mask of the values that contain a match; false for null."""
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

    def groups_of(self, values: pl.Series, names: Sequence[str]) -> list[pl.Series]:
        """Return these groups of each value's first match; "" where unmatched."""
        if self._rust is not None:
            pattern = _capturing_only(self._rust, names)
            with suppress(pl.exceptions.ComputeError):
                found = values.str.extract_groups(pattern)
                return [or_empty(found.struct.field(name)) for name in names]
        pattern = _capturing_only(self.pattern, names)
        groups = pc.extract_regex(values.to_arrow(), pattern)
        return [or_empty(pl.Series(groups.field(name))) for name in names]


def _without_any_at_edges(pattern: str) -> str:
    parts = _ANY_AT_EDGES.fullmatch(pattern)
    return pattern if parts is None else parts["flags"] + parts["rest"]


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
    return Regex(f"(?s)^(?:{pattern})$")


def contains(values: pl.Series, needle: str) -> Mask:
    """Return a mask of the values that contain the needle; false for null."""
    return true_in(values.str.contains(needle, literal=True))
