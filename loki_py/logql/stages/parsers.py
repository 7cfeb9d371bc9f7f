"""`| json`, `| logfmt` and `| unpack`: each extracts what later stages need.

Loki's parsers stop reading a line once they have all labels that the query requires
(`Hints.required`), so an error after that point is not reported here either.
"""

from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace

import polars as pl

from loki_py.logql import ast
from loki_py.logql.exec.frame import (
    ERROR,
    ERROR_DETAILS,
    Frame,
    Mask,
    metadata_sources,
    or_empty,
    present_in,
    with_nulls,
)
from loki_py.logql.shapes import parser_rules
from loki_py.logql.shapes.rule import DOES_NOTHING, Errors, Read, Reading, ShapeRule
from loki_py.logql.stages.extraction import (
    PARSER_EFFECTS,
    by_label,
    has_plain_names,
    is_needed,
    is_wanted_stem,
    rows_with_all,
    set_cells,
    set_columns,
    taken_mask,
)
from loki_py.logql.stages.fields import (
    ENTRY,
    NOT_JSON,
    Fields,
    Path,
    json_fields,
    json_paths,
    logfmt_fields,
    logfmt_keys,
    packed_fields,
)
from loki_py.logql.stages.stage import (
    Apply,
    Effects,
    Names,
    StageKind,
    Wants,
    Writes,
)
from loki_py.model.batch import value_bytes_of
from loki_py.shapes.texts import Shapes

JSON_ERROR = "JSONParserErr"
LOGFMT_ERROR = "LogfmtParserErr"

_ERRORS = frozenset({ERROR, ERROR_DETAILS})
_EMPTY_LINE = 255
"""In place of a kind of error, marks a line in which expressions set no labels."""

type _Extract = Callable[[Frame, pl.Series, Sequence[str] | None], Fields]
"""Maps (frame, some of its lines, names to extract or None for all) to the fields."""


def json(stage: ast.JsonParser, wants: Wants) -> Apply:
    """Set a label for each scalar of a JSON object, or for each expression."""
    required = wants.hints.required
    if required == frozenset():
        return lambda _: None
    if stage.extractions:
        return _json_expressions(stage, wants)
    objects_of = sorted(required or ())

    def extract(frame: Frame, lines: pl.Series, names: Sequence[str] | None) -> Fields:
        stops_early = names is not None and (
            not reads_errors(wants)
            or (
                frozenset(names) == required
                and all(taken_mask(frame, n) is None for n in names)
            )
        )
        return json_fields(lines, names, stops_early=stops_early, objects_of=objects_of)

    return _parser(extract, wants, error=JSON_ERROR)


def logfmt(stage: ast.LogfmtParser, wants: Wants) -> Apply:
    """Set a label for each key=value in a line, or only for the keys in the query."""
    if wants.hints.required == frozenset():
        return lambda _: None
    if stage.extractions:
        return _logfmt_expressions(stage, wants)

    def extract(_: Frame, lines: pl.Series, names: Sequence[str] | None) -> Fields:
        strict, keep_empty = stage.strict, stage.keep_empty
        return logfmt_fields(lines, names, strict=strict, keep_empty=keep_empty)

    return _parser(extract, wants, error=LOGFMT_ERROR if stage.strict else None)


def unpack(stage: ast.UnpackParser, wants: Wants) -> Apply:  # noqa: ARG001
    """Replace the line by its `_entry` and set the other strings as labels."""
    if wants.hints.required == frozenset():
        return lambda _: None
    exposed = _labels_to_extract(wants, can_fail=False)

    def apply(frame: Frame) -> None:
        fields = packed_fields(frame.lines, _useful_fields(frame, exposed))
        entries = fields.column(ENTRY)
        frame.line = entries.zip_with(pl.Series(present_in(entries)), frame.lines)
        passed = set_cells(frame, fields.cells.without({ENTRY}), wants)
        if reads_errors(wants):
            _set_errors(frame, fields, wants, JSON_ERROR, ignored=None)
        if passed is not None:
            frame.filter(passed)

    return apply


def reads_errors(wants: Wants) -> bool:
    """Return whether a parser's errors can affect the query's result."""
    return wants.hints.preserve_error or any(map(wants.label, _ERRORS))


def _labels_to_extract(wants: Wants, *, can_fail: bool) -> Names:
    if wants.labels is None:
        return None
    labels = wants.labels.union(wants.hints.filters)
    if can_fail and reads_errors(wants):
        labels |= wants.hints.required or frozenset()
    return labels - _ERRORS


def _useful_fields(frame: Frame, labels: Names) -> list[str] | None:
    """Return the fields that may become one of `labels` in the frame; None for all."""
    if labels is None:
        return None
    return [n for n in sorted(metadata_sources(labels)) if is_needed(frame, n, labels)]


def _parser(extract: _Extract, wants: Wants, *, error: str | None) -> Apply:
    """Return a parser stage, which skips rows that already have all needed labels.

    Args:
        error: the `__error__` value for lines that fail; None if the parser cannot
            fail.
    """
    labels = _labels_to_extract(wants, can_fail=error is not None)
    error = error if reads_errors(wants) else None
    required = wants.hints.required
    wants = replace(wants, labels=labels)

    def apply(frame: Frame) -> None:
        names = _useful_fields(frame, labels)
        if names == [] and error is None:
            return
        done = rows_with_all(frame, required if error else _settable(labels, names))
        if done is None:
            fields = extract(frame, frame.lines, names)
        elif done.all():
            return
        else:
            lines = frame.lines.filter(pl.Series(~done))
            fields = extract(frame, lines, names).spread(~done)
        _conclude(frame, fields, set_cells(frame, fields.cells, wants), wants, error)

    return apply


def _conclude(
    frame: Frame, fields: Fields, passed: Mask | None, wants: Wants, error: str | None
) -> None:
    # Errors are set after the labels, so early filters do not see this parser's error.
    if error is not None and fields.error.any():
        ignored = rows_with_all(frame, wants.hints.required)
        _set_errors(frame, fields, wants, error, ignored=ignored)
    if passed is not None:
        frame.filter(passed)


def _settable(labels: Names, fields: Sequence[str] | None) -> list[str] | None:
    """Return the subset of `labels` that extracting `fields` can set."""
    if labels is None or fields is None:
        return None
    return [
        n for n in labels if not metadata_sources(frozenset([n])).isdisjoint(fields)
    ]


def _set_errors(
    frame: Frame, fields: Fields, wants: Wants, error: str, *, ignored: Mask | None
) -> None:
    failed = fields.failed if ignored is None else fields.failed & ~ignored
    if not failed.any():
        return
    frame.set_error(failed, error, fields.error_details())
    if wants.hints.preserve_error:
        frame.preserved = _either(frame.preserved, failed)


def _json_expressions(stage: ast.JsonParser, wants: Wants) -> Apply:
    """Compile `| json a="path"`; lines that do not start like JSON get no labels."""
    paths = _paths_of(stage, wants)

    def apply(frame: Frame) -> None:
        fields = json_paths(frame.lines, paths)
        columns = {name: fields.column(name) for name in paths}
        skipped = (fields.error == NOT_JSON) | (frame.lines == "").to_numpy()
        _set_expressions(frame, columns, fields, wants, JSON_ERROR, skipped=skipped)

    return apply


def _paths_of(stage: ast.JsonParser, wants: Wants) -> dict[str, Path]:
    return {
        one.name: one.path
        for one in stage.extractions
        if is_wanted_stem(one.name, wants) or reads_errors(wants)
    }


def _logfmt_expressions(stage: ast.LogfmtParser, wants: Wants) -> Apply:
    """Compile `| logfmt a="key"`; if a line repeats the key, its last value wins."""
    keys, names = _keys_of(stage, wants)

    def apply(frame: Frame) -> None:
        fields = logfmt_keys(frame.lines, names, strict=stage.strict)
        columns = {name: fields.column(key) for name, key in keys.items()}
        _set_expressions(frame, columns, fields, wants, LOGFMT_ERROR)

    return apply


def _keys_of(stage: ast.LogfmtParser, wants: Wants) -> tuple[dict[str, str], list[str]]:
    """Return each wanted label's key, and the keys that can match: the label names."""
    keys = {o.name: o.key for o in stage.extractions if is_wanted_stem(o.name, wants)}
    return keys, sorted({key for key in keys.values() if key.isidentifier()})


def _set_expressions(
    frame: Frame,
    columns: Mapping[str, pl.Series],
    fields: Fields,
    wants: Wants,
    error: str,
    *,
    skipped: Mask | None = None,
) -> None:
    done = rows_with_all(frame, wants.hints.required)
    for name, values in columns.items():
        _set_expression(frame, name, values, _either(done, skipped))
    if reads_errors(wants):
        _set_errors(frame, fields, wants, error, ignored=done)


def _set_expression(
    frame: Frame, name: str, values: pl.Series, skipped: Mask | None
) -> None:
    """Set an expression's values, overwriting the label of an earlier parser.

    If the expression found nothing in a row, the label is set to "", unless the row
    already has a label of that name.
    """
    if values.null_count():
        old = frame.parsed_value(name)
        exists = _either(
            taken_mask(frame, name), None if old is None else present_in(old)
        )
        missing = ~present_in(values)
        values = or_empty(values)
        if exists is not None:
            values = with_nulls(values, missing & exists)
    for label, part in [*by_label(frame, name, values)]:
        if part.null_count() < len(part):
            frame.set_parsed(label, part, None if skipped is None else ~skipped)


def _either(a: Mask | None, b: Mask | None) -> Mask | None:
    if a is None or b is None:
        return b if a is None else a
    return a | b


def json_on_shapes(stage: ast.JsonParser, wants: Wants) -> ShapeRule | None:
    required = wants.hints.required
    if required == frozenset():
        return DOES_NOTHING
    if not has_plain_names(wants):
        return None
    if stage.extractions:
        return _paths_on_shapes(_paths_of(stage, wants), wants)
    objects_of = sorted(required or ())

    def read(shapes: Shapes, names: Sequence[str]) -> Reading:
        # If errors count, `_conclude` ignores those after the last required name.
        early = bool(names) and not reads_errors(wants)
        fields = json_fields(shapes, names, stops_early=early, objects_of=objects_of)
        return parser_rules.json_reading(shapes, fields, names)

    return _rule_of(read, wants, error=JSON_ERROR)


def _paths_on_shapes(paths: dict[str, Path], wants: Wants) -> ShapeRule | None:
    def read(shapes: Shapes, names: Sequence[str]) -> Reading:
        fields = json_paths(shapes, paths)
        fields.error[value_bytes_of(shapes.texts) == 0] = _EMPTY_LINE
        return parser_rules.json_reading(shapes, fields, names, paths)

    def apply(frame: Frame, columns: Mapping[str, pl.Series], error: Errors) -> None:
        skipped = (error == NOT_JSON) | (error == _EMPTY_LINE)
        fields = Fields.of_errors(error * (error != _EMPTY_LINE))
        _set_expressions(frame, columns, fields, wants, JSON_ERROR, skipped=skipped)

    required = wants.hints.required or ()
    names = [name for name in paths if is_wanted_stem(name, wants) or name in required]
    return ShapeRule(read, names, apply) if parser_rules.are_ruled(paths) else None


def logfmt_on_shapes(stage: ast.LogfmtParser, wants: Wants) -> ShapeRule | None:
    """A strict parser has no rule, because its errors name a position in the line."""
    if wants.hints.required == frozenset():
        return DOES_NOTHING
    if stage.strict or not has_plain_names(wants):
        return None
    if stage.extractions:
        return _keys_on_shapes(*_keys_of(stage, wants), wants)

    def read(shapes: Shapes, names: Sequence[str]) -> Reading:
        if not (keeps_empty := stage.keep_empty):
            shapes = parser_rules.with_logfmt_names(shapes, names)
        fields = logfmt_fields(shapes, names, keep_empty=keeps_empty)
        keys = {name: name for name in names}
        return parser_rules.logfmt_reading(
            shapes, fields, keys, keeps_empty=keeps_empty
        )

    return _rule_of(read, wants, error=None)


def _keys_on_shapes(keys: dict[str, str], valid: list[str], wants: Wants) -> ShapeRule:
    def read(shapes: Shapes, names: Sequence[str]) -> Reading:
        fields = logfmt_keys(shapes, valid, strict=False)
        own = {name: keys[name] for name in names}
        return parser_rules.logfmt_reading(shapes, fields, own, keeps_empty=True)

    def apply(frame: Frame, columns: Mapping[str, pl.Series], error: Errors) -> None:
        _set_expressions(frame, columns, Fields.of_errors(error), wants, LOGFMT_ERROR)

    return ShapeRule(read, [*keys], apply)


def _rule_of(read: Read, wants: Wants, *, error: str | None) -> ShapeRule:
    """Return the rule that does what the stage of `_parser` does."""
    labels = _labels_to_extract(wants, can_fail=error is not None)
    assert labels is not None
    error = error if reads_errors(wants) else None
    wants = replace(wants, labels=labels)

    def apply(frame: Frame, columns: Mapping[str, pl.Series], errors: Errors) -> None:
        passed = set_columns(frame, columns, wants)
        _conclude(frame, Fields.of_errors(errors), passed, wants, error)

    return ShapeRule(read, sorted(labels), apply)


def _effects_of(stage: ast.JsonParser | ast.LogfmtParser) -> Effects:
    """Return a parser's effects; with expressions, it may overwrite parsed labels."""
    if stage.extractions:
        return replace(PARSER_EFFECTS, alters_labels=True, allows_filter_pushdown=True)
    return PARSER_EFFECTS


JSON = StageKind(ast.JsonParser, json, _effects_of, json_on_shapes)
LOGFMT = StageKind(ast.LogfmtParser, logfmt, _effects_of, logfmt_on_shapes)
UNPACK = StageKind(
    ast.UnpackParser,
    unpack,
    lambda _: replace(PARSER_EFFECTS, writes_line=Writes.PARTS_OF_LINE),
)
