"""Detect the structured metadata, JSON and logfmt fields in a sample of lines.

A line is treated as JSON if it parses as JSON, otherwise as logfmt. Pure.
"""

import re
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from decimal import Decimal
from functools import cache
from typing import Any

import msgspec
import numpy as np
import polars as pl

from loki_py.errors import LokiError
from loki_py.logql.exec.frame import Frame, Rows
from loki_py.logql.exec.portions import PARSED_BYTES_MAX
from loki_py.logql.exec.stream_table import StreamTable
from loki_py.logql.field_table import (
    JSON,
    LOGFMT,
    Source,
    fields_table,
    parsed_by,
    parsed_fields,
)
from loki_py.logql.literals import parse_go_duration, parse_size
from loki_py.model.batch import total_bytes_of
from loki_py.model.label_maps import map_of_labels
from loki_py.model.labels import LabelSet
from loki_py.model.results import Categories, Labels, Streams

EXTRACTED = "_extracted"
DEPTH_MAX = 100
BATCH_ROWS = 250
"""The most lines that are parsed in one batch."""


_ERRORS = ["__error__", "__error_details__", "__preserve_error__"]
_INT = re.compile(r"[+-]?[0-9]+")
_FLOAT = re.compile(
    r"[+-]?(?:(?:[0-9]+\.?[0-9]*|\.[0-9]+)(?:e[+-]?[0-9]+)?|inf(?:inity)?|nan)",
    re.IGNORECASE,
)
_BOOLEANS = {"t", "T", "TRUE", "true", "True", "f", "F", "FALSE", "false", "False"}
_NOT_IN_NAMES = re.compile(r"[^a-zA-Z0-9_]")


@dataclass(slots=True)
class DetectedField:
    """One field of a sample.

    Attributes:
        kind: the type of its last value.
        parsers: the parsers that found it; none for structured metadata.
        values: its distinct values, in the order seen.
        json_path: where in a JSON line it was found last.
    """

    kind: str = "string"
    parsers: list[str] = field(default_factory=list)
    values: dict[str, None] = field(default_factory=dict)
    json_path: Sequence[str] = ()


def fields_of(sample: Streams, *, count_max: int) -> dict[str, DetectedField]:
    """Return up to `count_max` fields of a sample.

    The sample must come from a query with `categorized=True`.
    """
    found: dict[str, DetectedField] = {}
    is_json = pl.col("parser") == JSON
    for table in _tables_of(sample):
        summary = table.group_by("name", maintain_order=True).agg(
            values=pl.col("value").unique(maintain_order=True),
            last=pl.col("value").last(),
            parsers=pl.col("parser").unique(maintain_order=True),
            json_row=pl.col("row").filter(is_json).last(),
        )
        paths_in = cache(lambda row: _paths_in(sample.line[row].as_py()))
        for name, values, last, parsers, json_row in summary.iter_rows():
            if name not in found and len(found) >= count_max:
                continue
            each = found.setdefault(name, DetectedField())
            each.kind = kind_of(last)
            each.values |= dict.fromkeys(values)
            each.parsers += (p for p in parsers if p and p not in each.parsers)
            if json_row is not None:
                paths, base = paths_in(json_row), name.removesuffix(EXTRACTED)
                each.json_path = paths.get(name) or paths.get(base) or each.json_path
    return found


def values_of(sample: Streams, name: str, *, count_max: int) -> list[str]:
    """Return distinct values of one field, at most `count_max`."""
    found: dict[str, None] = {}
    for table in _tables_of(sample):
        found |= dict.fromkeys(table.filter(name=name)["value"])
        if len(found) >= count_max:
            break
    return list(found)[:count_max]


def kind_of(value: str) -> str:
    """Return the narrowest of Loki's types that the value parses as."""
    if _INT.fullmatch(value) and -(2**63) <= Decimal(value) < 2**63:
        return "int"
    if _FLOAT.fullmatch(value):
        return "float"
    if value in _BOOLEANS:
        return "boolean"
    for kind, read in (("duration", parse_go_duration), ("bytes", parse_size)):
        try:
            read(value)
        except ValueError, LokiError:
            continue
        return kind
    return "string"


def _tables_of(sample: Streams) -> Iterator[pl.DataFrame]:
    """Yield the fields of the lines in batches, ordered by line; see `field_table`."""
    streams = StreamTable([*map(LabelSet.of, sample.labels)])
    fitting = len(sample) * PARSED_BYTES_MAX // (total_bytes_of(sample.line) + 1)
    count = min(max(fitting, 1), BATCH_ROWS)
    for start in range(0, len(sample), count):
        row = np.arange(start, min(start + count, len(sample)))
        stream = (sample.offsets.searchsorted(row, "right") - 1).astype(np.uint32)
        lines = pl.Series(sample.line.slice(start, len(row)))
        frame = Frame(streams, row=row, stream=stream, timestamp_ns=row, line=lines)
        assert sample.categories is not None
        yield _table_of(frame, sample.categories)


def _table_of(frame: Frame, categories: Categories) -> pl.DataFrame:
    """Return each line's metadata, its parsed labels and its JSON or logfmt fields."""
    as_json = parsed_by(JSON, frame, np.ones(len(frame), np.bool_))
    failed = as_json.has_error()
    as_json.filter(~failed)
    as_logfmt = parsed_by(LOGFMT, frame, failed)
    found = [*parsed_fields(as_json, JSON), *parsed_fields(as_logfmt, LOGFMT)]
    metadata = categories.structured_metadata, categories.structured_metadata_index
    own = categories.parsed, categories.parsed_index
    parsed = [
        _fields_in(*own, as_json.row, "parsed", JSON),
        _fields_in(*own, as_logfmt.row, "parsed", LOGFMT),
        *([pl.concat(found).sort("name")] if found else []),
    ]
    parts = [
        _fields_in(*metadata, frame.row, "metadata"),
        pl.concat(parsed).filter(~pl.col("name").is_in(_ERRORS)),
    ]
    return pl.concat(parts).sort("row", maintain_order=True)


def _fields_in(
    labels: Sequence[Labels], index: Rows, row: Rows, source: Source, parser: str = ""
) -> pl.DataFrame:
    """Return a field table with the labels `labels[index[r]]` for each r in `row`."""
    pairs = map_of_labels(labels, index[row])
    names, values = pl.Series(pairs.keys), pl.Series(pairs.items)
    row = row.repeat(np.diff(pairs.offsets.to_numpy()))
    return fields_table(row, names, values, source, parser)


def _paths_in(line: str) -> dict[str, Sequence[str]]:
    """Return, by label name, the path of keys to its value in a JSON line."""
    try:
        decoded = msgspec.json.decode(line)
    except msgspec.DecodeError, RecursionError, UnicodeError:
        return {}
    return dict(_paths_of(decoded, ()))


def _paths_of(
    value: Any, path: tuple[str, ...]
) -> Iterator[tuple[str, tuple[str, ...]]]:
    if isinstance(value, dict) and len(path) < DEPTH_MAX:
        for key, each in value.items():
            yield from _paths_of(each, (*path, key))
    elif path:
        name = "_".join(_NOT_IN_NAMES.sub("_", key) for key in path)
        yield (f"_{name}" if name[:1].isdigit() else name), path
