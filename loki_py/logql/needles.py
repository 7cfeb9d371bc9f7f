"""Needles of a query: the strings and labels that its filters require of an entry.

Of regular expressions only what is certain is used; patterns with parts that are not
known here give nothing.
"""

import re
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field

from loki_py.logql import ast
from loki_py.logql.exec.frame import DUPLICATE_SUFFIX
from loki_py.logql.exec.stream_table import StreamTables
from loki_py.logql.patterns import parse_line_pattern
from loki_py.logql.stages.label_filter import names_of
from loki_py.logql.stages.pipeline import Pipeline
from loki_py.logql.stages.stage import Wants
from loki_py.model.batch import EntryBatch, Rows
from loki_py.model.matchers import Matcher, MatchType
from loki_py.model.needles import LabelNeedle, Needles

ALTERNATIVES_MAX = 16
"""More alternatives than this are not looked for."""

_Texts = tuple[str, ...]
_Labels = tuple[LabelNeedle, ...]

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
"""Letters that may be equal to others than those that differ in one bit."""


_PARSERS = ast.JsonParser | ast.LogfmtParser | ast.RegexpParser | ast.PatternParser
"""Stages that set labels to parts of the line, and change nothing else."""


def needles_of(stages: Sequence[ast.Stage]) -> Needles:
    """Return what entries that pass the stages have, as they are stored."""
    return Needles(_line_needles(stages), _label_needles(stages), _row_filter(stages))


def _line_needles(stages: Sequence[ast.Stage]) -> tuple[_Texts, ...]:
    found: list[_Texts] = []
    for stage in stages:
        if isinstance(stage, ast.LineFormat | ast.Decolorize | ast.UnpackParser):
            break
        if not isinstance(stage, ast.LineFilter):
            continue
        if stage.op.is_negative or any(term.is_ip for term in stage.terms):
            continue
        each = [_clauses_of(stage.op, term.value) for term in stage.terms]
        found += each[0] if len(each) == 1 else _any_of(each)
    return tuple(dict.fromkeys(found))


def _label_needles(stages: Sequence[ast.Stage]) -> tuple[_Labels, ...]:
    found: list[_Labels] = []
    parsed = False
    for stage in stages:
        if isinstance(stage, ast.LabelFilterStage):
            found += _required_labels(stage.filter, parsed=parsed)
        elif isinstance(stage, _PARSERS):
            parsed = True
        elif not isinstance(stage, ast.LineFilter | ast.Drop | ast.Keep):
            break
    return tuple(dict.fromkeys(found))


def _required_labels(condition: ast.LabelFilter, *, parsed: bool) -> list[_Labels]:
    """Return sets of labels; a row that passes the filter has one of each set."""
    match condition:
        case ast.AndFilter(left, right) | ast.OrFilter(left, right):
            first, second = (_required_labels(f, parsed=parsed) for f in (left, right))
            if isinstance(condition, ast.AndFilter):
                return first + second
            either = [a + b for a, b in zip(first[:1], second[:1], strict=False)]
            return [labels for labels in either if len(labels) <= ALTERNATIVES_MAX]
        case ast.StringFilter(Matcher(name, MatchType.EQUAL, value)) if (
            value and _is_stored(name) and not name.endswith(DUPLICATE_SUFFIX)
        ):
            return [(LabelNeedle(name, value, parsed),)]
        case _:
            return []


def _is_stored(name: str) -> bool:
    """Errors and a federated query's `__tenant_id__` are set after rows were read."""
    return not name.endswith("__")


def _row_filter(stages: Sequence[ast.Stage]) -> "_MetadataFilter | None":
    """Return the label filters that come before any stage that changes labels."""
    filters = []
    for stage in stages:
        if isinstance(stage, ast.LineFilter):
            continue
        if not isinstance(stage, ast.LabelFilterStage):
            break
        if not all(map(_is_stored, names_of(stage.filter))):
            break
        filters.append(stage)
    return _MetadataFilter(filters) if filters else None


class _MetadataFilter:
    """A `model.needles.RowFilter` of label filters."""

    def __init__(self, stages: Sequence[ast.Stage]) -> None:
        self._pipeline = Pipeline(stages, Wants(labels=frozenset(), line=False))
        self._tables = StreamTables()
        self.metadata = self._pipeline.columns.metadata or frozenset()

    def matching(self, batch: EntryBatch) -> Rows:
        return self._pipeline.run(batch, self._tables.of(batch.streams)).row


def _clauses_of(op: ast.LineFilterOp, value: str) -> list[_Texts]:
    if op is ast.LineFilterOp.REGEXP:
        return regexp_clauses(value)
    if op is ast.LineFilterOp.PATTERN:
        return [(part,) for part in parse_line_pattern(value) if isinstance(part, str)]
    return [(value,)] if value else []


def _any_of(each: Iterable[Sequence[_Texts]]) -> list[_Texts]:
    """Return one set for several alternatives: of each its most selective set."""
    texts: list[str] = []
    for clauses in each:
        if not clauses:
            return []
        texts += max(clauses, key=lambda clause: min(map(len, clause)))
    return [tuple(dict.fromkeys(texts))] if len(texts) <= ALTERNATIVES_MAX else []


@dataclass(slots=True)
class _Group:
    """An open group of a pattern.

    Attributes:
        done: the clauses of the alternatives before the current one.
        clauses: of the current alternative.
        text: the characters that follow each other at its end.
        last: the clauses of a group that has just ended; they count unless it may
            be left out.
    """

    done: list[list[_Texts]] = field(default_factory=list)
    clauses: list[_Texts] = field(default_factory=list)
    text: str = ""
    last: list[_Texts] = field(default_factory=list)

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
        """Handle a repetition of the last item, which may occur zero times."""
        if _ONCE_OR_MORE.match(token) is None:
            self.text, self.last = self.text[:-1], []
        self.end_text()


def regexp_clauses(pattern: str) -> list[_Texts]:
    """Return sets of texts; a match has one of each set, in upper or lower case."""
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


def _joined(alternatives: Sequence[list[_Texts]]) -> list[_Texts]:
    return alternatives[0] if len(alternatives) == 1 else _any_of(alternatives)


def _without_folded(clauses: Iterable[_Texts]) -> list[_Texts]:
    """Return the longest substrings without letters of unusual case variants."""
    return [
        tuple(max(_FOLDED.split(text), key=len) for text in texts) for texts in clauses
    ]
