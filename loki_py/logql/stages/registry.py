"""The implementations of all pipeline stages, looked up by syntax tree class."""

from typing import Any

from loki_py.logql import ast
from loki_py.logql.shapes.rule import ShapeRule
from loki_py.logql.stages import (
    captures,
    decolorize,
    drop_keep,
    formats,
    label_filter,
    line_filter,
    parsers,
)
from loki_py.logql.stages.stage import Apply, Effects, StageKind, Wants

STAGES: list[StageKind[Any]] = [
    line_filter.LINE_FILTER,
    label_filter.LABEL_FILTER,
    parsers.JSON,
    parsers.LOGFMT,
    parsers.UNPACK,
    captures.REGEXP,
    captures.PATTERN,
    formats.LINE_FORMAT,
    formats.LABEL_FORMAT,
    drop_keep.DROP,
    drop_keep.KEEP,
    decolorize.DECOLORIZE,
]

_BY_NODE = {kind.node: kind for kind in STAGES}


def compile_stage(stage: ast.Stage, wants: Wants) -> Apply:
    return _BY_NODE[type(stage)].build(stage, wants)


def effects_of(stage: ast.Stage) -> Effects:
    return _BY_NODE[type(stage)].effects(stage)


def rule_of(stage: ast.Stage, wants: Wants) -> ShapeRule | None:
    return _BY_NODE[type(stage)].on_shapes(stage, wants)
