"""Find the strings that a line must contain to pass a line filter.

A regular expression contributes only the strings that every match must contain. A
pattern with syntax that this module does not know contributes none.
"""

import re
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field

from loki_py.logql import ast
from loki_py.logql.patterns import parse_line_pattern

ALTERNATIVES_MAX = 16
"""The maximum alternatives in a clause; a larger clause is not searched for."""

type Clause = tuple[str, ...]
"""Alternative strings, of which a line must contain at least one."""

_TOKEN = re.compile(
    r"""
    (?P<class>\[\^?\]?(?:\[:\^?[a-z]+:\]|\\.|[^\]\\])*\])
  | (?P<text>\\[-.+*?()|\[\]{}^$\\/"'=,:;<>@!%&\#~`_\ ]|[^\\\[\](){}|*+?.^$])
  | (?P<other>\\[dDwWsSbBAznrtfv]|[.^$])
  | (?P<repeat>(?:[*+?]|\{\d+(?:,\d*)?\})\??)
  | (?P<flags>\(\?[ims]+\))
  | (?P<open>\((?:\?:|\?[ims]+:|\?P?<[A-Za-z_]\w*>|(?!\?)))
  | (?P<close>\))
  | (?P<or>\|)
    """,
    re.VERBOSE,
)
_ONCE_OR_MORE = re.compile(r"\+|\{0*[1-9]")
_FOLDED = re.compile(r"[ksKS]|[^\x00-\x7f]")
"""Characters that may match a non-ASCII character when case is ignored.

Besides non-ASCII characters, these are `k` (the Kelvin sign) and `s` (the long s).
"""


def required_strings(stage: ast.LineFilter) -> list[Clause]:
    """Return the clauses that every passing line satisfies, ignoring case."""
    if stage.op.is_negative or any(term.is_ip for term in stage.terms):
        return []
    each = [_clauses_of(stage.op, term.value) for term in stage.terms]
    return each[0] if len(each) == 1 else _any_of(each)


def _clauses_of(op: ast.LineFilterOp, value: str) -> list[Clause]:
    if op is ast.LineFilterOp.REGEXP:
        return regexp_clauses(value)
    if op is ast.LineFilterOp.PATTERN:
        return [(part,) for part in parse_line_pattern(value) if isinstance(part, str)]
    return [(value,)] if value else []


def _any_of(each: Iterable[Sequence[Clause]]) -> list[Clause]:
    """Merge `or` branches into one clause, from each branch's most selective clause."""
    strings: list[str] = []
    for clauses in each:
        if not clauses:
            return []
        strings += max(clauses, key=lambda clause: min(map(len, clause)))
    return [tuple(dict.fromkeys(strings))] if len(strings) <= ALTERNATIVES_MAX else []


@dataclass(slots=True)
class _Group:
    """The parser's state for a regular expression group that is not yet closed.

    Attributes:
        done: the clauses of the alternatives before the current one.
        clauses: the clauses of the current alternative.
        text: the literal characters at the end of the current alternative.
        last: the clauses of a group that has just ended; they count unless the group
            is optional.
    """

    done: list[list[Clause]] = field(default_factory=list)
    clauses: list[Clause] = field(default_factory=list)
    text: str = ""
    last: list[Clause] = field(default_factory=list)

    def end_text(self) -> None:
        self.clauses += self.last
        if self.text:
            self.clauses.append((self.text,))
        self.text, self.last = "", []

    def end_alternative(self) -> None:
        self.end_text()
        self.done.append(self.clauses)
        self.clauses = []

    def repeat(self, token: str) -> None:
        """Handle a repetition operator; drop the last item if it becomes optional."""
        if _ONCE_OR_MORE.match(token) is None:
            self.text, self.last = self.text[:-1], []
        self.end_text()


def regexp_clauses(pattern: str) -> list[Clause]:
    """Return the clauses that every match of the pattern satisfies, ignoring case."""
    groups = [_Group()]
    at = 0
    while at < len(pattern):
        token = _TOKEN.match(pattern, at)
        if token is None or not _take(token, groups):
            return []
        at = token.end()
    if len(groups) != 1:
        return []
    groups[0].end_alternative()
    found = _joined(groups[0].done)
    folds = re.search(r"\(\?[ms]*i", pattern) is not None
    return _without_folded(found) if folds else found


def _take(token: re.Match[str], groups: list[_Group]) -> bool:
    """Handle the next token of a pattern; return whether it is valid there."""
    text, group = token.group(), groups[-1]
    match token.lastgroup:
        case "text":
            if group.last:
                group.end_text()
            group.text += text[-1]
        case "repeat":
            group.repeat(text)
        case "open":
            group.end_text()
            groups.append(_Group())
        case "close":
            group.end_alternative()
            groups.pop()
            if groups:
                groups[-1].last = _joined(group.done)
        case "or":
            group.end_alternative()
        case _:
            group.end_text()
    return bool(groups)


def _joined(alternatives: Sequence[list[Clause]]) -> list[Clause]:
    return alternatives[0] if len(alternatives) == 1 else _any_of(alternatives)


def _without_folded(clauses: Iterable[Clause]) -> list[Clause]:
    """Shorten each string to its longest substring without a `_FOLDED` character."""
    return [
        tuple(max(_FOLDED.split(text), key=len) for text in strings)
        for strings in clauses
    ]
