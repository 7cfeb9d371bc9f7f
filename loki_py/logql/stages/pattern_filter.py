"""`name=pattern("…")`: keep the rows whose masked text has a template.

Patterns are counted by the same functions, so a pattern's filter finds its lines.
"""

import numpy as np
import polars as pl

from loki_py.base.runtime.checkpoints import checkpoint
from loki_py.logql import ast
from loki_py.logql.exec.frame import LINE, Frame, Mask, or_empty, true_in
from loki_py.logql.messages.keys import keys_of
from loki_py.logql.messages.masking import masked, messages_of
from loki_py.logql.messages.templates import (
    key_regex_of,
    parse_template,
    required_text_of,
)
from loki_py.logql.stages.stage import Test

MESSAGE = "__message__"
"""Names a line's message, whereas LINE names the message together with the error."""

OF_LINES = frozenset({LINE, MESSAGE})


def pattern_test(node: ast.PatternFilter) -> Test:
    regexes = [key_regex_of(parse_template(each)) for each in node.patterns]
    required = _required_texts_of(node)

    def test(frame: Frame, rows: Mask) -> Mask:
        tested = rows
        if required:
            tested = rows & true_in(frame.lines.str.contains(required[0], literal=True))
        matches = np.zeros_like(rows)
        if tested.any():
            texts = _masked_texts_of(node.name, frame, tested)
            for regex in regexes:
                checkpoint()
                matches[tested] |= true_in(texts.str.contains(regex))
        passing: Mask = rows & (matches != node.is_negative)
        return passing

    return test


def implied_filters_of(stage: ast.Stage) -> list[ast.LineFilter]:
    """Return line filters that drop only what a stage drops; readers can use them."""
    match stage:
        case ast.LabelFilterStage(ast.PatternFilter(is_negative=False) as node):
            terms = map(ast.LineTerm, _required_texts_of(node))
            return [ast.LineFilter(ast.LineFilterOp.CONTAINS, (t,)) for t in terms]
    return []


def _required_texts_of(node: ast.PatternFilter) -> list[str]:
    """Return the string that all matching lines have, if there is one."""
    texts = {required_text_of(parse_template(each)) for each in node.patterns}
    return [*filter(None, texts)] if node.name in OF_LINES and len(texts) == 1 else []


def _masked_texts_of(name: str, frame: Frame, rows: Mask) -> pl.Series:
    if name == LINE:
        return keys_of(frame, rows)
    if name == MESSAGE:
        return masked(messages_of(frame.lines.filter(rows)))
    values = frame.value(name)
    if values is None:
        return pl.repeat("", int(rows.sum()), eager=True)
    return masked(or_empty(values.filter(rows)))
