"""Order entries by stream and time, and find exact duplicates.

Streams are ordered by the caller's ranks (`pack_order_of`), or else by fingerprint and
canonical text; entries of equal timestamp stay in order of arrival. Two entries are
duplicates if their stream, timestamp, line and metadata are equal.

Pure and vectorised: lines are compared only among rows that agree in stream,
timestamp and line length already.
"""

from collections.abc import Sequence
from itertools import pairwise

import numpy as np
import numpy.typing as npt
import pyarrow as pa
import pyarrow.compute as pc

from loki_py.model.batch import (
    EntryBatch,
    Rows,
    StreamIndex,
    Timestamps,
    with_names_as_columns,
)
from loki_py.model.labels import LabelSet
from loki_py.model.runs import run_starts

_Ints = npt.NDArray[np.int64]

_KEY_BITS = 64
_NO_ROWS = np.zeros(0, dtype=np.int64)


def sort_and_deduplicate(
    batch: EntryBatch, *, ranks: StreamIndex | None = None
) -> tuple[EntryBatch, int]:
    """Return the batch in file order and how many duplicates were dropped.

    The first of several duplicates is retained. The result has the same `streams`; a
    batch that is already in order is returned as it is.

    Args:
        ranks: the sort rank of each stream in `batch.streams`; None to use
            `stream_ranks`.
    """
    if len(batch) == 0:
        return batch, 0
    if ranks is None:
        ranks = stream_ranks(batch.streams, batch.stream)
    rows = distinct_in_order(batch, ranks)
    return (batch, 0) if rows is None else (batch.take(rows), len(batch) - len(rows))


def distinct_in_order(batch: EntryBatch, ranks: StreamIndex) -> Rows | None:
    """Return the rows that `sort_and_deduplicate` takes; None for all, as they are."""
    rank = ranks[batch.stream]
    order = _order_of(rank, batch.timestamp_ns)
    timestamp_ns = batch.timestamp_ns
    if order is not None:
        rank, timestamp_ns = rank[order], timestamp_ns[order]
    same = (rank[1:] == rank[:-1]) & (timestamp_ns[1:] == timestamp_ns[:-1])
    repeated = _later_equals(batch, order, same) if same.any() else _NO_ROWS
    if order is None and len(repeated) == 0:
        return None
    return np.delete(np.arange(len(batch)) if order is None else order, repeated)


def rows_of_equal_times(stream: StreamIndex, timestamp_ns: Timestamps) -> Rows:
    """Return the rows that share stream and timestamp with another row, ascending."""
    if not len(stream):
        return _NO_ROWS
    keys = _packed([stream, timestamp_ns])
    ordered = np.sort(keys)
    shared = ordered[1:][ordered[1:] == ordered[:-1]]
    return np.flatnonzero(np.isin(keys, shared)) if len(shared) else _NO_ROWS


def repeated_rows(batch: EntryBatch) -> Rows:
    """Return the rows that duplicate an earlier row, ascending.

    The batch must not be empty.
    """
    order = np.lexsort((batch.timestamp_ns, batch.stream))
    stream, timestamp_ns = batch.stream[order], batch.timestamp_ns[order]
    same = (stream[1:] == stream[:-1]) & (timestamp_ns[1:] == timestamp_ns[:-1])
    return np.sort(order[_later_equals(batch, order, same)]) if same.any() else _NO_ROWS


def stream_ranks(streams: Sequence[LabelSet], stream: StreamIndex) -> StreamIndex:
    """Return each stream's rank in file order, indexed by position in `streams`.

    Equal label sets get equal ranks. Only streams that occur in `stream` are
    ranked; the ranks of the others are undefined.
    """
    used = np.flatnonzero(np.bincount(stream, minlength=len(streams)))
    found = [streams[position] for position in used.tolist()]
    prints = np.array([labels.fingerprint for labels in found], np.uint64)
    ranks = np.zeros(len(streams), dtype=np.uint32)
    distinct = _ranks_of_fingerprints(prints)
    if distinct is not None:
        ranks[used] = distinct
        return ranks
    # A stream is listed twice, or two fingerprints collide: sort by text as well.
    listed = sorted(range(len(used)), key=lambda at: file_order_of(found[at]))
    texts = [found[at].text for at in listed]
    steps = [before != after for before, after in pairwise(texts)]
    ranks[used[listed]] = np.cumsum([0, *steps])
    return ranks


def _ranks_of_fingerprints(prints: npt.NDArray[np.uint64]) -> StreamIndex | None:
    """Return each stream's rank in file order; None if two fingerprints are equal."""
    order = np.argsort(prints)
    ordered = prints[order]
    if (ordered[1:] == ordered[:-1]).any():
        return None
    ranks = np.empty(len(prints), dtype=np.uint32)
    ranks[order] = np.arange(len(prints))
    return ranks


def file_order_of(labels: LabelSet) -> tuple[int, str]:
    """Return the sort key of a label set, used if the caller has no ranks."""
    return labels.fingerprint, labels.text


def _order_of(rank: StreamIndex, timestamp_ns: Timestamps) -> Rows | None:
    """Return the stable order by (rank, timestamp), None if already sorted."""
    span_bits = (int(timestamp_ns.max()) - int(timestamp_ns.min())).bit_length()
    if int(rank.max()).bit_length() + span_bits > _KEY_BITS:
        return np.lexsort((timestamp_ns, rank))
    key = _packed([rank, timestamp_ns])
    if (key[1:] >= key[:-1]).all():
        return None
    return np.argsort(key, kind="stable")


def _later_equals(
    batch: EntryBatch, order: Rows | None, same: npt.NDArray[np.bool_]
) -> Rows:
    """Return the positions in `order` whose row repeats an earlier row of its group.

    Args:
        order: the rows of the batch in file order; None if already sorted.
        same: bool[n - 1], whether positions i and i + 1 are in the same group, that is,
            have the same stream and timestamp.
    """
    group = np.concatenate(([0], np.cumsum(~same)))
    tied = np.concatenate((same, [False]))
    tied[1:] |= same
    places = np.flatnonzero(tied)
    rows = places if order is None else order[places]
    length = batch.line_bytes()[rows]
    ids = _group_ids([group[places], length])
    alike = (np.bincount(ids) > 1)[ids]
    places, rows = places[alike], rows[alike]
    if len(places) == 0:
        return places
    entry = _entry_ids(batch.take(rows), [group[places]])
    _, firsts = np.unique(entry, return_index=True)
    return np.delete(places, firsts)


def _entry_ids(batch: EntryBatch, keys: Sequence[npt.NDArray[np.integer]]) -> _Ints:
    """Return an id per row; ids are equal exactly if keys, line and metadata match."""
    batch = with_names_as_columns(batch, batch.metadata)
    columns = [*keys, _text_ids(batch.line)]
    columns += [_text_ids(values) for values in batch.metadata.values()]
    if batch.metadata_rest is not None:
        columns.append(_rest_ids(batch.metadata_rest))
    return _group_ids(columns)


def _text_ids(values: pa.Array) -> _Ints:
    codes = pc.dictionary_encode(values).indices.fill_null(-1)
    ids: _Ints = codes.to_numpy(zero_copy_only=False).astype(np.int64)
    return ids


def _rest_ids(rest: pa.MapArray) -> _Ints:
    # A Python loop is fine here. It sees only suspected duplicates, and only for
    # tenants with more metadata names than columns.
    seen: dict[object, int] = {}
    pairs = rest.to_pylist()
    return np.array(
        [
            seen.setdefault(None if not row else tuple(sorted(row)), len(seen))
            for row in pairs
        ],
        dtype=np.int64,
    )


def _group_ids(columns: Sequence[npt.NDArray[np.integer]]) -> _Ints:
    """Return an id below n for each of n rows; rows share an id if they are equal."""
    return _dense_ids(_packed(columns))


def _packed(columns: Sequence[npt.NDArray[np.integer]]) -> npt.NDArray[np.uint64]:
    """Return a uint64 key per row; keys are equal exactly if all columns are equal.

    Columns are packed into the bits of one number. If the next column does not fit,
    the values are first replaced by dense ids.
    """
    packed = np.zeros(len(columns[0]), dtype=np.uint64)
    bits_used = 0
    for column in columns:
        lowest = int(column.min())
        bits = (int(column.max()) - lowest).bit_length()
        codes = column.astype(np.uint64) - np.uint64(lowest % 2**_KEY_BITS)
        if bits_used + bits > _KEY_BITS:
            packed = _dense_ids(packed).astype(np.uint64)
            bits_used = int(packed.max()).bit_length()
        if bits_used + bits > _KEY_BITS:
            codes = _dense_ids(codes).astype(np.uint64)
            bits = int(codes.max()).bit_length()
        packed = codes if bits_used == 0 else packed << np.uint64(bits) | codes
        bits_used += bits
    return packed


def _dense_ids(keys: npt.NDArray[np.uint64]) -> _Ints:
    order = np.argsort(keys)
    starts = run_starts(keys[order])
    ids = np.empty(len(keys), dtype=np.int64)
    ids[order] = np.repeat(
        np.arange(len(starts)), np.diff(np.append(starts, len(keys)))
    )
    return ids
