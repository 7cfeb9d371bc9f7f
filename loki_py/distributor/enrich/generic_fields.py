"""Copy the fields that a tenant configured into its entries' structured metadata.

Each field has a list of source names, and gets the value of the first source that the
entry has. Labels are searched first, then metadata, then the line as JSON or logfmt.
"""

from collections.abc import Mapping, Sequence
from functools import lru_cache

import numpy as np
import polars as pl
import pyarrow as pa
import pyarrow.compute as pc

from loki_py.logql import ast
from loki_py.logql.exec.stream_table import StreamTable
from loki_py.logql.literals import TextInvalid
from loki_py.logql.patterns import parse_path
from loki_py.logql.stages.pipeline import Pipeline
from loki_py.logql.stages.stage import Hints, Wants
from loki_py.model.batch import EntryBatch, null_mask_of, with_names_as_columns
from loki_py.model.labels import NAME_PATTERN, LabelSet, quote

type Strings = pa.LargeStringArray
type Fields = Mapping[str, Sequence[str]]


class GenericFields:
    """Extracts the configured fields; caches the parsers for each list of sources."""

    def __init__(self) -> None:
        self._parsers_of = lru_cache(maxsize=64)(_new_parsers)

    def with_fields(self, batch: EntryBatch, wanted: Fields) -> EntryBatch:
        """Add the wanted fields to the metadata of the entries that lack them.

        Args:
            wanted: maps each metadata name to its sources, in order of priority.
        """
        for name, sources in wanted.items():
            batch = with_names_as_columns(batch, [name, *sources])
            given = [batch.metadata[name]] if name in batch.metadata else []
            known = _coalesced([*given, *_known(batch, sources)])
            if known is None or known.null_count:
                known = _coalesced([known, *self._in_lines(batch, known, sources)])
            if known is not None and known.null_count < len(batch):
                batch = batch.with_metadata(name, known)
        return batch

    def _in_lines(
        self, batch: EntryBatch, known: Strings | None, sources: Sequence[str]
    ) -> list[Strings]:
        """Parse the lines of entries that lack the field; return the values found."""
        rows = np.arange(len(batch))
        if known is not None:
            rows = np.flatnonzero(null_mask_of(known))
        line = batch.line
        assert line is not None
        lacking = EntryBatch(
            _NO_STREAMS,
            np.zeros(len(rows), np.uint32),
            batch.timestamp_ns[rows],
            line.take(pa.array(rows)),
        )
        back = np.full(len(batch), -1)
        back[rows] = np.arange(len(rows))
        positions = pa.array(back, mask=back < 0)
        return [
            found.take(positions)
            for parser in self._parsers_of(tuple(sources))
            for found in _parsed(parser, lacking, len(sources))
        ]


_NO_STREAMS = (LabelSet.of({}),)


def _new_parsers(sources: Sequence[str]) -> list[Pipeline]:
    names = [f"f{number}" for number in range(len(sources))]
    named = list(zip(names, sources, strict=True))
    paths = [
        ast.Extraction(name, path)
        for name, source in named
        if (path := _path_of(source)) is not None
    ]
    keys = [
        ast.Extraction(name, source)
        for name, source in named
        if NAME_PATTERN.fullmatch(source)
    ]
    wants = Wants(frozenset(names), line=False, hints=Hints(preserve_error=True))
    stages: list[ast.Stage] = [ast.LogfmtParser(tuple(keys))] if keys else []
    if paths:
        stages.insert(0, ast.JsonParser(tuple(paths)))
    return [Pipeline((stage,), wants) for stage in stages]


def _path_of(source: str) -> str | None:
    """Return a name's JSON path: `a.b` is `b` within `a`, but `a-b` is a single key.

    Returns None if the source cannot be written as a path.
    """
    for path in (source, f"[{quote(source)}]"):
        try:
            parse_path(path)
        except TextInvalid:
            continue
        return path
    return None


def _parsed(parser: Pipeline, batch: EntryBatch, count: int) -> list[Strings]:
    frame = parser.run(batch, StreamTable(batch.streams))
    values = (frame.value(f"f{number}") for number in range(count))
    return [_text_of(value) for value in values if value is not None]


def _text_of(values: pl.Series) -> Strings:
    """Convert the values to an Arrow string column; empty strings become null."""
    column = values.to_arrow().cast(pa.large_string())
    if isinstance(column, pa.ChunkedArray):
        column = column.combine_chunks()
    return pc.if_else(pc.equal(column, ""), pa.scalar(None, pa.large_string()), column)


def _known(batch: EntryBatch, sources: Sequence[str]) -> list[Strings]:
    """Return the values of the names in `sources`, as far as they need no parsing.

    There is a column for each name that is a label, then for each that is metadata.
    """
    stream = pa.array(batch.stream)
    found = []
    for source in sources:
        values = [labels.get(source) or None for labels in batch.streams]
        if any(values):
            found.append(pa.array(values, pa.large_string()).take(stream))
    found += [batch.metadata[source] for source in sources if source in batch.metadata]
    return found


def _coalesced(columns: Sequence[Strings | None]) -> Strings | None:
    """Return the first non-null value of each row; None if there are no columns."""
    given = [column for column in columns if column is not None]
    return pc.coalesce(*given) if given else None
