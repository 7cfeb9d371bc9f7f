"""`| regexp` and `| pattern`: labels from the parts of a line."""

from dataclasses import replace

import numpy as np
import polars as pl

from loki_py.logql import ast
from loki_py.logql.exec.frame import Frame, constant
from loki_py.logql.patterns import Capture, parse_pattern
from loki_py.logql.regexps import compile_regexp
from loki_py.logql.stages.extraction import PARSER_EFFECTS, finish, is_wanted_stem
from loki_py.logql.stages.fields import pattern_fields
from loki_py.logql.stages.regex import Regex
from loki_py.logql.stages.stage import (
    Apply,
    StageKind,
    Wants,
)


def regexp(stage: ast.RegexpParser, wants: Wants) -> Apply:
    """Set a label for each named group; an unmatched group sets ""."""
    search = Regex(stage.pattern)
    groups = compile_regexp(stage.pattern).groupindex
    names = [name for name in groups if is_wanted_stem(name, wants)]

    def apply(frame: Frame) -> None:
        # Find the matching lines first, because that is much cheaper than capturing.
        matched = search.found_in(frame.lines)
        lines = frame.lines.filter(pl.Series(matched))
        columns = search.groups_of(lines, names)
        if not matched.all():
            rows = pl.Series(np.flatnonzero(matched))
            columns = [constant(None, len(frame)).scatter(rows, c) for c in columns]
        finish(frame, dict(zip(names, columns, strict=True)), wants)

    return apply if names else lambda _: None


def pattern(stage: ast.PatternParser, wants: Wants) -> Apply:
    """Set a label for each named capture."""
    parts = parse_pattern(stage.pattern)
    captures = [part.name for part in parts if isinstance(part, Capture)]
    names = [name for name in captures if name and is_wanted_stem(name, wants)]

    def apply(frame: Frame) -> None:
        fields = pattern_fields(frame.lines, parts, names)
        finish(frame, {name: fields.column(name) for name in names}, wants)

    return apply if names else lambda _: None


_EFFECTS = replace(PARSER_EFFECTS, names_its_labels=True)

REGEXP = StageKind(ast.RegexpParser, regexp, lambda _: replace(_EFFECTS, is_slow=True))
PATTERN = StageKind(ast.PatternParser, pattern, lambda _: _EFFECTS)
