"""Encode and decode the partial results of evaluators.

An ingester evaluates rows for a query of another process and sends such results. Each
column of numbers is sent in the smallest type that represents all of it exactly.

Pure.
"""

from collections.abc import Iterator, Sequence
from typing import Any, TypeAlias, TypeVar

import msgspec
import numpy as np
import numpy.typing as npt

from loki_py.encoding.decbuf import Decbuf
from loki_py.errors import (
    CorruptData,
    QueryInvalid,
)
from loki_py.logql.exec.log_leaf import LogPartial
from loki_py.logql.exec.range_leaf import RangePartial
from loki_py.logql.exec.summaries import Block
from loki_py.logql.question import LeafQuestion, Question
from loki_py.model.json_types import converted
from loki_py.model.labels import LabelSet
from loki_py.model.scan import ReadStats, Skipped
from loki_py.wire.messages import (
    ColumnTold,
    MapAnswered,
    QuestionAsked,
    RowsTold,
    SamplesTold,
    decode_message,
)
from loki_py.wire.payloads import decode_batch, encode_batch, pieces_of

Partial: TypeAlias = LogPartial | tuple[RangePartial, ...]
Told: TypeAlias = RowsTold | SamplesTold
_Column = npt.NDArray[Any]

Counts = TypeVar("Counts", ReadStats, Skipped)

_TYPES = ("u1", "u2", "u4", "i8", "f8")
_NARROW = (("u1", 1 << 8), ("u2", 1 << 16), ("u4", 1 << 32))
_COLUMNS_MAX = 8


def encode_partial(partial: Partial) -> Iterator[tuple[Told, Sequence[Any]]]:
    """Yield header and payload of each piece of a partial result."""
    if isinstance(partial, LogPartial):
        kept = partial.kept
        for rows in pieces_of(partial.rows):
            shape, batch = encode_batch(rows, rows.stream)
            yield RowsTold(shape, len(batch), kept), [batch]
            kept = 0
        return
    for each in partial:
        columns = (each.block.series, each.block.when, *each.block.fields)
        told, payload = zip(*map(_encoded, columns), strict=True)
        failure = "" if each.failure is None else str(each.failure)
        labels = [list(pairs) for pairs in each.labels]
        rows_count = len(each.block.series)
        header = SamplesTold(labels, rows_count, list(told), each.kept, failure)
        yield header, payload


def decode_partials(
    answer: MapAnswered, payload: memoryview, streams: Sequence[LabelSet]
) -> list[Partial]:
    """Return the partial results of a message.

    Raises: CorruptData.
    """
    source = Decbuf(payload)
    return [
        LogPartial(
            decode_batch(source.view(told.batch_bytes), told.batch, streams), told.kept
        )
        if isinstance(told, RowsTold)
        else (_samples(told, source),)
        for told in answer.partials
    ]


def decoded_partials(
    fetched: Sequence[bytes], streams: Sequence[LabelSet], stats: ReadStats
) -> list[Any]:
    """Return the partial results of an answer; adds what reading them cost."""
    partials: list[Any] = []
    for data in fetched:
        answer, payload = decode_message(data, MapAnswered)
        partials += decode_partials(answer, payload, streams)
        stats.add(counts_of(ReadStats, answer.stats))
    return partials


def counts_of(kind: type[Counts], told: dict[str, int]) -> Counts:
    """Return the counts of a message, ignoring names not known here."""
    known = {n: v for n, v in told.items() if n in kind.__slots__}
    return kind(**known)


def counts_told(counts: ReadStats | Skipped) -> dict[str, int]:
    """Return the counts as a message has them."""
    values = {name: getattr(counts, name) for name in counts.__slots__}
    return {name: value for name, value in values.items() if value}


def question_asked(question: LeafQuestion) -> QuestionAsked:
    return QuestionAsked(leaf=question.leaf, **msgspec.to_builtins(question.question))


def question_of(asked: QuestionAsked) -> LeafQuestion:
    return LeafQuestion(converted(asked, Question), asked.leaf)


def _samples(told: SamplesTold, source: Decbuf) -> RangePartial:
    if not 2 <= len(told.columns) <= _COLUMNS_MAX:
        raise CorruptData(f"samples have {len(told.columns)} columns")
    columns = [_decoded(c, source.view(c.bytes), told.rows) for c in told.columns]
    series, when = (column.astype(np.int64) for column in columns[:2])
    if len(series) and int(series.max()) >= len(told.labels):
        raise CorruptData(f"sample refers to series {series.max()}")
    fields = tuple(_floats(column) for column in columns[2:])
    block = Block(series, when, fields)
    labels = [tuple(pairs) for pairs in told.labels]
    failure = QueryInvalid(told.failure) if told.failure else None
    return RangePartial(labels, block, told.kept, failure)


def _encoded(column: _Column) -> tuple[ColumnTold, bytes]:
    kind, is_constant = "i8" if column.dtype.kind in "iu" else "f8", False
    if len(column):
        is_constant = bool((column == column[0]).all())
        if is_constant:
            column = column[:1]
        kind = _narrowest(column, kind)
    data = np.ascontiguousarray(column, kind).tobytes()
    return ColumnTold(kind, len(data), is_constant), data


def _narrowest(column: _Column, kind: str) -> str:
    """Return the smallest type that represents every number exactly."""
    low, high = column.min(), column.max()
    if not (low >= 0 and high < _NARROW[-1][1]):
        return kind
    if kind == "f8" and (np.signbit(column).any() or (column != np.rint(column)).any()):
        return kind
    return next(name for name, end in _NARROW if high < end)


def _decoded(told: ColumnTold, data: memoryview, rows: int) -> _Column:
    if (kind := told.type) not in _TYPES:
        raise CorruptData(f"column of numbers has type {told.type!r}")
    count = min(rows, 1) if told.is_constant else rows
    if len(data) != count * np.dtype(kind).itemsize:
        raise CorruptData(f"column of {count} numbers has {len(data)} bytes")
    values = np.frombuffer(data, kind, count)
    return np.broadcast_to(values, rows) if told.is_constant else values


def _floats(column: _Column) -> _Column:
    if column.strides == (0,):
        # Summaries count constants without looking at each.
        one = column[:1].astype(np.float64)
        return np.broadcast_to(one[0], len(column))
    return column.astype(np.float64, copy=False)
