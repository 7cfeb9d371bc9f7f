"""`| regexp` and `| pattern`: labels from the parts of a line."""

from collections.abc import Mapping, Sequence
from dataclasses import replace

import numpy as np
import polars as pl

from loki_py.logql import ast
from loki_py.logql.exec.frame import Frame, constant, true_in, with_nulls
from loki_py.logql.patterns import Capture, PatternPart, parse_pattern
from loki_py.logql.regexps import compile_regexp
from loki_py.logql.shapes import parser_rules
from loki_py.logql.shapes.automata import regexp_automaton
from loki_py.logql.shapes.match_rule import samples_of
from loki_py.logql.shapes.rule import DOES_NOTHING, Errors, Read, Reading, ShapeRule
from loki_py.logql.stages.extraction import (
    PARSER_EFFECTS,
    finish,
    has_plain_names,
    is_wanted_stem,
)
from loki_py.logql.stages.fields import pattern_fields
from loki_py.logql.stages.regex import Regex
from loki_py.logql.stages.stage import (
    Apply,
    StageKind,
    Wants,
)
from loki_py.shapes.texts import Shapes

PROBED_ROWS_MIN = 2_048
PROBE_STEP = 101
MOST_SHARE = 0.75


def regexp(stage: ast.RegexpParser, wants: Wants) -> Apply:
    """Set a label for each named group; an unmatched group sets ""."""
    search = Regex(stage.pattern)
    names = _groups_of(stage, wants)

    def apply(frame: Frame) -> None:
        finish(frame, _captured(search, frame.lines, names), wants)

    return apply if names else lambda _: None


def regexp_on_shapes(stage: ast.RegexpParser, wants: Wants) -> ShapeRule | None:
    """See `shapes.match_rule`."""
    search = Regex(stage.pattern)
    wanted = _groups_of(stage, wants)
    if (automaton := regexp_automaton(stage.pattern, (*wanted,))) is None:
        return None

    def read(shapes: Shapes, names: Sequence[str]) -> Reading:
        doubts, samples = samples_of(shapes, automaton, wants_span=True)
        found = _captured(search, with_nulls(samples, doubts.verdict > 0), wanted)
        columns = {name: parser_rules.as_arrow(found[name]) for name in names}
        return Reading(doubts, np.zeros_like(doubts.verdict), columns)

    return _rule_of(read, wanted, wants)


def _groups_of(stage: ast.RegexpParser, wants: Wants) -> list[str]:
    groups = compile_regexp(stage.pattern).groupindex
    return [name for name in groups if is_wanted_stem(name, wants)]


def _captured(
    search: Regex, lines: pl.Series, names: Sequence[str]
) -> dict[str, pl.Series]:
    if _match_mostly(search, lines):
        # One pass is enough, except for the lines that capture nothing.
        columns = search.groups_of(lines, names)
        is_unmatched = np.ones(len(lines), np.bool_)
        for each in columns:
            is_unmatched &= true_in(each == "")
        if is_unmatched.any():
            is_unmatched &= ~search.found_in(with_nulls(lines, ~is_unmatched))
        return {
            name: with_nulls(each, is_unmatched)
            for name, each in zip(names, columns, strict=True)
        }
    # Find the matching lines first, because that is much cheaper than capturing.
    matched = search.found_in(lines)
    columns = search.groups_of(lines.filter(pl.Series(matched)), names)
    if not matched.all():
        rows = pl.Series(np.flatnonzero(matched))
        columns = [constant(None, len(lines)).scatter(rows, c) for c in columns]
    return dict(zip(names, columns, strict=True))


def _match_mostly(search: Regex, lines: pl.Series) -> bool:
    if len(lines) < PROBED_ROWS_MIN:
        return False
    return bool(search.found_in(lines.gather_every(PROBE_STEP)).mean() >= MOST_SHARE)


def pattern(stage: ast.PatternParser, wants: Wants) -> Apply:
    """Set a label for each named capture."""
    parts = parse_pattern(stage.pattern)
    names = _captures_of(parts, wants)

    def apply(frame: Frame) -> None:
        fields = pattern_fields(frame.lines, parts, names)
        finish(frame, {name: fields.column(name) for name in names}, wants)

    return apply if names else lambda _: None


def pattern_on_shapes(stage: ast.PatternParser, wants: Wants) -> ShapeRule | None:
    parts = parse_pattern(stage.pattern)
    if not parser_rules.is_ruled(parts):
        return None

    def read(shapes: Shapes, names: Sequence[str]) -> Reading:
        return parser_rules.pattern_reading(shapes, parts, names)

    return _rule_of(read, _captures_of(parts, wants), wants)


def _captures_of(parts: Sequence[PatternPart], wants: Wants) -> list[str]:
    captures = [part.name for part in parts if isinstance(part, Capture)]
    return [name for name in captures if name and is_wanted_stem(name, wants)]


def _rule_of(read: Read, names: Sequence[str], wants: Wants) -> ShapeRule | None:
    def apply(frame: Frame, columns: Mapping[str, pl.Series], _: Errors) -> None:
        finish(frame, columns, wants)

    if not names:
        return DOES_NOTHING
    return ShapeRule(read, names, apply) if has_plain_names(wants) else None


_EFFECTS = replace(PARSER_EFFECTS, names_its_labels=True)
_SLOW = replace(_EFFECTS, is_slow=True)

REGEXP = StageKind(ast.RegexpParser, regexp, lambda _: _SLOW, regexp_on_shapes)
PATTERN = StageKind(ast.PatternParser, pattern, lambda _: _EFFECTS, pattern_on_shapes)
