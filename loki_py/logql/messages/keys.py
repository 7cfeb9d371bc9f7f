"""The key of a line: its masked message, and the masked text of its error. Pure.

Structured loggers print a fixed message, and the cause in a field beside it. So
`msg="call failed" err="no route to 10.0.0.1"` has the key
`call failed<error>no route to <#>`. A key depends only on the line and its metadata.
"""

import re
from collections.abc import Iterable

import numpy as np
import polars as pl

from loki_py.logql.exec.frame import Frame, Mask, Rows, true_in
from loki_py.logql.messages.exceptions import FRAME, exception_in
from loki_py.logql.messages.masking import REST_MARK, masked, messages_of
from loki_py.logql.stages.fields import json_fields, logfmt_fields
from loki_py.logql.stages.label_cells import Cells

ERROR_MARK = "\U0010fff9"
"""Stands between the message and the error."""

_ERROR = "(?:err|errors?|exc|exception|thrown)"
_STACK = "stack(?:_?trace)?|traceback"
_NAMES = [
    re.compile(f"(?:^|_)(?:{each})(?:_extracted)?$", re.IGNORECASE)
    for each in (
        f"{_ERROR}_?(?:message|msg|text|description|details?)",
        f"{_ERROR}|exc_info|throwable|^_x",
        "cause|reason",
        _STACK,
        f"{_ERROR}_?(?:type|kind|class|name|code)",
    )
]
"""The names of the fields that hold errors, the most informative first."""

is_error_field = re.compile("|".join(n.pattern for n in _NAMES), re.IGNORECASE).search

_STEMS = "err|exc|throw|cause|reason|stack|traceback"
MAY_HAVE_ERROR = (
    rf'(?:{_STEMS}|{_STEMS.title()}|{_STEMS.upper()}|"@x)[^\s"=]*(?:" ?:|=)'
)
"""Only the lines that match this are searched for an error; `(?i)` is far slower."""

_NO_ERROR = r"(?i)^\PL*(?:true|false|null|nil|none|undefined)?\PL*$"
_QUOTED_ERROR = (
    rf'(?:"{_ERROR}(?:_value)?\\?": ?\[?|\s{_ERROR}=)\\?"([^"\\].*?)\\?"'
    r'(?:, ?\\?"|[}\]]|\s[\w.-]+=|\\n"|\s*$)'
)
"""Matches where no parser applies: in arrays, after a header, or in a wrapped line."""

_BARE_ERROR = rf'^[^"]*?\s{_ERROR}=([^"\s\\]\S*(?: [^=\s]+)+)(?:\s|$)'
"""Matches several words without quotes, of which logfmt would take only the first."""

_BEFORE_FIELDS = r"(?s)^(.*?)\s*(?:\{|[\w.-]+=)"
_IS_NUMBER = r"^[0-9.]+ ?(?:[nuµm]?s|[mh]|[kKMGT]?i?B)$"
_IS_JSON = r"^\s*\{"
_IS_LOGFMT = r'(?:^|\s)[\w.-]+=(?:"(?:[^"\\]|\\.)*"|\S*)\s+[\w.-]+='
_QUOTED = r'="(?:[^"\\]|\\.)*"'
_PAIR, _LISTED_PAIR = r"(?:^|\s)[\w.-]+=", r"[,;] [\w.-]+="
_FIELD = {
    "row": pl.Int64,
    "value": pl.String,
    "name": pl.String,
    "is_in_line": pl.Boolean,
}
_FOUND = {"row": pl.Int64, "text": pl.String, "is_in_line": pl.Boolean}


def keys_of(frame: Frame, rows: Mask | None = None) -> pl.Series:
    """Return the keys of all rows of a frame, or of some."""
    if rows is not None:
        frame = frame.copy()
        frame.filter(rows)
    lines = frame.lines
    messages = messages_of(lines)
    keys = masked(messages)
    searched = np.flatnonzero(true_in(lines.str.contains(MAY_HAVE_ERROR)))
    in_metadata = _in_metadata(frame)
    if not (len(searched) or in_metadata):
        return keys
    errors = _first_errors(_in_lines(lines.gather(searched), searched, in_metadata))
    line, message = lines.gather(errors["row"]), messages.gather(errors["row"])
    # A message that includes the error is shortened to what precedes all fields.
    has_fields = errors["is_in_line"] & (message == line)
    has_fields |= message.str.contains(_QUOTED_ERROR)
    header = message.str.extract(_BEFORE_FIELDS).replace("", None) + REST_MARK
    return _with_errors(
        keys, errors, masked(header.fill_null("").zip_with(has_fields, message))
    )


def keys_with_metadata(messages: pl.Series, frame: Frame) -> pl.Series:
    """Return the keys for the masked messages of lines that have no error."""
    if not (found := _in_metadata(frame)):
        return messages
    errors = _first_errors([_in_fields(found)])
    return _with_errors(messages.clone(), errors, messages.gather(errors["row"]))


def formats_of(lines: pl.Series) -> tuple[Mask, Mask]:
    """Return which lines are JSON, and which are logfmt.

    Pairs between commas, as in `Seat(from=a, to=b)`, are prose.
    """
    is_json = true_in(lines.str.contains(_IS_JSON))
    is_logfmt = ~is_json
    is_logfmt[~is_json] = true_in(lines.filter(~is_json).str.contains(_IS_LOGFMT))
    bare = lines.filter(is_logfmt).str.replace_all(_QUOTED, "=")
    pairs, listed = map(bare.str.count_matches, (_PAIR, _LISTED_PAIR))
    is_logfmt[is_logfmt] = true_in(2 * listed < pairs)
    return is_json, is_logfmt


def _with_errors(
    keys: pl.Series, errors: pl.DataFrame, messages: pl.Series
) -> pl.Series:
    """Replace the keys of the rows with errors; an error is not stated twice."""
    text = masked(errors["text"])
    messages = messages.zip_with(messages != text, pl.Series([""]))
    return keys.scatter(errors["row"], messages + ERROR_MARK + text)


def _first_errors(found: Iterable[pl.DataFrame]) -> pl.DataFrame:
    """Return `row`, `text` and `is_in_line` of each row's first error."""
    errors = pl.concat(found).filter(~pl.col("text").str.contains(_NO_ERROR))
    return errors.unique("row", keep="first", maintain_order=True)


def _in_lines(
    lines: pl.Series, row: Rows, in_metadata: list[pl.DataFrame]
) -> list[pl.DataFrame]:
    """Return the errors of some rows and of all metadata, in order of precedence."""
    is_json, is_logfmt = formats_of(lines)
    fields = [*in_metadata]
    if is_json.any():
        cells = json_fields(lines.filter(is_json), None).cells
        fields += _named_like_errors(cells, row[is_json], is_in_line=True)
    if is_logfmt.any():
        cells = logfmt_fields(lines.filter(is_logfmt), None).cells
        fields += _named_like_errors(cells, row[is_logfmt], is_in_line=True)
    bare, quoted = (
        pl.DataFrame(
            [row, lines.str.extract(each), np.ones(len(row), bool)],
            _FOUND,
            orient="col",
        )
        for each in (_BARE_ERROR, _QUOTED_ERROR)
    )
    return [bare, _in_fields(fields), quoted] if fields else [bare, quoted]


def _in_metadata(frame: Frame) -> list[pl.DataFrame]:
    row = np.arange(len(frame))
    found = [
        _fields_table(row, name, values, is_in_line=False)
        for name, values in frame.metadata.items()
        if is_error_field(name)
    ]
    for cells in frame.sparse_metadata:
        found += _named_like_errors(cells, row, is_in_line=False)
    return found


def _named_like_errors(
    cells: Cells, row: Rows, *, is_in_line: bool
) -> list[pl.DataFrame]:
    is_wanted = np.fromiter(map(bool, map(is_error_field, cells.names)), np.bool_)
    if not is_wanted.any():
        return []
    cells = cells.where(is_wanted[cells.name])
    names = pl.Series(cells.names, dtype=pl.String).gather(cells.name)
    return [_fields_table(row[cells.row], names, cells.values, is_in_line=is_in_line)]


def _fields_table(
    row: Rows, name: str | pl.Series, values: pl.Series, *, is_in_line: bool
) -> pl.DataFrame:
    columns = {"row": row, "value": values, "name": name, "is_in_line": is_in_line}
    return pl.DataFrame(columns, _FIELD)


def _in_fields(fields: list[pl.DataFrame]) -> pl.DataFrame:
    """Return the errors in some fields, in the order of `_NAMES`.

    Of a stack trace, the text is its exception, and of other texts their first line.
    """
    found = pl.concat(fields)
    found = found.filter(~found["value"].str.contains(_IS_NUMBER))
    name, value = found["name"], found["value"]
    names = sorted(name.unique(), key=_precedence_of)
    text = value.str.replace_all(r"(?s)^\s+|[\r\n].*", REST_MARK)
    is_stack, has_frames = name.str.contains(f"(?i){_STACK}"), value.str.contains(FRAME)
    if (is_stack | has_frames).any():
        text = _exceptions_or(text, value, is_stack=is_stack, has_frames=has_frames)
    errors = pl.DataFrame([found["row"], text.alias("text"), found["is_in_line"]])
    return errors[
        name.cast(pl.Enum(names)).to_physical().to_numpy().argsort(stable=True)
    ]


def _exceptions_or(
    text: pl.Series, value: pl.Series, *, is_stack: pl.Series, has_frames: pl.Series
) -> pl.Series:
    """Return the exception of values with frames; a stack without one is no error."""
    parts = pl.select(
        exception_in(pl.when(has_frames | is_stack).then(value))
    ).to_series()
    exception = parts.struct["name"] + parts.struct["text"]
    before = pl.when(~pl.lit(value).str.starts_with(pl.lit(exception))).then(
        pl.lit(REST_MARK)
    )
    return pl.select(
        pl.when(has_frames & exception.is_not_null())
        .then(before.fill_null("") + pl.lit(exception) + REST_MARK)
        .when(~is_stack | exception.is_not_null())
        .then(text)
    ).to_series()


def _precedence_of(name: str) -> tuple[int, int, str]:
    kind = next(at for at, each in enumerate(_NAMES) if each.search(name))
    return kind, len(name), name
