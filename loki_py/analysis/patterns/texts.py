"""The two kinds of texts that are counted, from lines or from their shapes. Pure."""

from abc import ABC, abstractmethod
from collections.abc import Sequence
from dataclasses import dataclass, field, replace

import numpy as np
import polars as pl
import pyarrow as pa

from loki_py.logql import ast
from loki_py.logql.exec.frame import constant, frame_of, true_in
from loki_py.logql.exec.log_leaf import filtering
from loki_py.logql.exec.portions import in_portions, parsed_rows_of
from loki_py.logql.exec.stream_table import StreamTable
from loki_py.logql.messages.keys import (
    MAY_HAVE_ERROR,
    is_error_field,
    keys_of,
    keys_with_metadata,
)
from loki_py.logql.messages.masking import (
    HIDDEN_IN_SHAPES,
    framed_messages_of,
    masked,
    messages_of,
)
from loki_py.logql.prefilter import prefilter_of
from loki_py.logql.shapes.query import CompiledShapes, LeafShapes
from loki_py.logql.stages.pipeline import Pipeline, hints_of, split_line_filters
from loki_py.logql.stages.registry import effects_of
from loki_py.logql.stages.stage import Wants, union
from loki_py.model.batch import EntryBatch, StreamIndex
from loki_py.model.labels import LabelSet
from loki_py.model.levels import DETECTED_LEVEL
from loki_py.scan.shape_query import Decided
from loki_py.scan.spec import Columns, Scan
from loki_py.shapes.texts import Shapes

_FIELD = "message"


class Texts(ABC):
    """Gives a masked text for each line of a query.

    Attributes:
        filtering: decides which lines the query has.
        undecided: the regex of the shapes whose lines must be read.
    """

    undecided = HIDDEN_IN_SHAPES

    def __init__(self, query: ast.LogQuery) -> None:
        self._query = query
        self.filtering = filtering(query.stages)
        self._is_altered = any(
            each.changes_line or each.alters_labels
            for each in map(effects_of, query.stages)
        )

    def scan_of(self, start_ns: int, end_ns: int, *, uses_shapes: bool) -> Scan:
        stages, pipeline = self._query.stages, self.filtering
        compiled = CompiledShapes(stages, pipeline.hints, pipeline)
        is_decided = not pipeline.columns.line or compiled.whole is not None
        shapes = None
        if uses_shapes and is_decided and not self._is_altered:
            shapes = _MaskedShapes(compiled, is_ordered=False, texts=self)
        return Scan(
            self._query.matchers,
            start_ns,
            end_ns,
            self.columns(),
            prefilter=prefilter_of(stages),
            shapes=shapes,
        )

    @abstractmethod
    def columns(self) -> Columns: ...

    @abstractmethod
    def of_shapes(self, shapes: pl.Series) -> pl.Series: ...

    @abstractmethod
    def of(
        self, batch: EntryBatch, table: StreamTable
    ) -> tuple[pa.DictionaryArray, pl.Series | None]:
        """Return the texts of rows that have passed `filtering`, and their examples."""


class FramedMessages(Texts):
    """The results of `framed_messages_of`, for a query without stages."""

    def columns(self) -> Columns:
        names = union(self.filtering.columns.metadata, frozenset({DETECTED_LEVEL}))
        return replace(self.filtering.columns, line=True, metadata=names)

    def of_shapes(self, shapes: pl.Series) -> pl.Series:
        return framed_messages_of(shapes)

    def of(
        self,
        batch: EntryBatch,
        table: StreamTable,  # noqa: ARG002
    ) -> tuple[pa.DictionaryArray, None]:
        if batch.fields is not None:
            return batch.fields[_FIELD], None
        return _coded(framed_messages_of(pl.Series(batch.line))), None


class Keys(Texts):
    """The results of `keys_of` after all stages, where `pattern()` would see them."""

    undecided = f"{HIDDEN_IN_SHAPES}|{MAY_HAVE_ERROR}"

    def __init__(self, query: ast.LogQuery) -> None:
        super().__init__(query)
        _, stages = split_line_filters(query.stages)
        wants = Wants(None, line=True, hints=hints_of(query.stages, grouping=None))
        self._whole = Pipeline(stages if self._is_altered else (), wants)

    def columns(self) -> Columns:
        return self.filtering.columns.whole()

    def of_shapes(self, shapes: pl.Series) -> pl.Series:
        return masked(messages_of(shapes))

    def of(
        self, batch: EntryBatch, table: StreamTable
    ) -> tuple[pa.DictionaryArray, pl.Series | None]:
        if batch.fields is not None:
            return _with_metadata(batch.fields[_FIELD], batch, table), None

        def keys_and_lines(part: EntryBatch) -> tuple[pl.Series, pl.Series]:
            frame = self._whole.run(part, table)
            # A stage that depends on the time may drop a row that has passed before.
            none = constant("", len(part))
            keys = none.clone().scatter(frame.row, keys_of(frame))
            return keys, none.scatter(frame.row, frame.lines)

        rows_max = parsed_rows_of(batch) if self._whole.extracts_all else 0
        parts = (
            each for _, each in in_portions(batch, keys_and_lines, rows_max=rows_max)
        )
        keys, lines = map(pl.concat, zip(*parts, strict=True))
        return _coded(keys), lines


@dataclass(frozen=True)
class _MaskedShapes(LeafShapes):
    """Adds each row's masked text to its fields."""

    texts: Texts = field(kw_only=True)

    @property
    def replaces_lines(self) -> bool:
        return True

    @property
    def searches(self) -> bool:
        return True

    def parses(self, *, replaces_lines: bool) -> bool:  # noqa: ARG002
        return False  # as for a search, shapes must show all words

    def decided(
        self, shapes: Shapes, streams: Sequence[LabelSet], stream: StreamIndex
    ) -> Decided:
        rows, fields, unknown = Decided(shapes.row, {}, shapes.row[:0])
        if self.compiled.whole:
            rows, fields, unknown = super().decided(shapes, streams, stream)
        passing = shapes.take(rows)
        texts = pl.Series(passing.texts)
        fields = {
            **fields,
            _FIELD: _coded(self.texts.of_shapes(texts)).take(passing.code),
        }
        is_unknown = true_in(texts.str.contains(self.texts.undecided)).take(
            passing.code
        )
        if not is_unknown.any():
            return Decided(rows, fields, unknown)
        is_known = pa.array(~is_unknown)
        fields = {name: column.filter(is_known) for name, column in fields.items()}
        return Decided(rows[~is_unknown], fields, np.union1d(unknown, rows[is_unknown]))


def _with_metadata(
    messages: pa.DictionaryArray, batch: EntryBatch, table: StreamTable
) -> pa.DictionaryArray:
    """Return the keys of rows that have their masked messages in place of lines."""
    if batch.metadata_rest is None and not any(map(is_error_field, batch.metadata)):
        return messages
    frame = frame_of(batch, table, metadata_wanted=None, rows=None, lines=None)
    return _coded(keys_with_metadata(pl.Series(messages.dictionary_decode()), frame))


def _coded(texts: pl.Series) -> pa.DictionaryArray:
    return texts.to_arrow(compat_level=pl.CompatLevel.oldest()).dictionary_encode()
