"""The id of a stored entry, by which a link names it and a result continues. Pure.

An id is the timestamp and a hash of the stream, the line and the metadata. No stage of
a query changes it. Links hold ids, so the hash must stay the same in all releases.
"""

import re
from typing import NamedTuple

import numpy as np
import pyarrow as pa

from loki_py.base.kernels.sandbox import Output, run
from loki_py.errors import ValidationFailed
from loki_py.logql.exec.frame import Rows
from loki_py.logql.exec.label_keys import Hashes
from loki_py.logql.exec.stream_table import StreamTable
from loki_py.model.batch import EntryBatch, buffers_of, value_bytes_of

_ID = re.compile(r"(-?[0-9]{1,19})-([0-9a-f]{16})")
_SPREAD = np.uint64(0x9E3779B97F4A7C15)
_HALF = np.uint64(32)


class EntryId(NamedTuple):
    timestamp_ns: int
    digest: int


class Page(NamedTuple):
    """Which entries of a log query are returned, and which of them are named.

    Attributes:
        edge: the entries before this one are skipped. If the query does not have it,
            none of its timestamp are.
        includes_edge: whether the result begins with that entry, or after it.
        names_all: whether every entry gets its id, or only the last.
    """

    limit: int
    edge: EntryId | None = None
    includes_edge: bool = False
    names_all: bool = False

    def skipped_count(self, batch: EntryBatch, rows: Rows) -> int:
        """Return how many of the rows, which are in query order, precede the page."""
        if self.edge is None:
            return 0
        tied = rows[batch.timestamp_ns[rows] == self.edge.timestamp_ns]
        found = np.flatnonzero(_digests_of(batch.take(tied)) == self.edge.digest)
        return int(found[-1]) + (not self.includes_edge) if len(found) else 0


def parse_entry_id(text: str) -> EntryId:
    """Raises: ValidationFailed."""
    if not (found := _ID.fullmatch(text)):
        raise ValidationFailed("expected the id of an entry, from `ids` or `next`")
    return EntryId(int(found[1]), int(found[2], 16))


def ids_of(batch: EntryBatch) -> list[str]:
    """Return the id of each entry, as text; the batch must have all columns."""
    digests = _digests_of(batch).astype(">u8").tobytes().hex(" ", 8).split()
    return [*map("{}-{}".format, batch.timestamp_ns.tolist(), digests, strict=True)]


def _digests_of(batch: EntryBatch) -> Hashes:
    """Return a sum of hashes, so the order and the layout of metadata do not matter."""
    if not len(batch):
        return np.zeros(0, np.uint64)
    streams = StreamTable(batch.streams).hashes(batch.stream)
    digests = _pairs_of(streams, batch.line, counts_empty=True)
    names = _hashes_of(pa.array([*batch.metadata], pa.large_string()))
    for name, values in zip(names[:, None], batch.metadata.values(), strict=True):
        digests += _pairs_of(name, values)
    if (rest := batch.metadata_rest) is not None:
        offsets = rest.offsets.to_numpy()
        own = slice(offsets[0], offsets[-1])
        pairs = _pairs_of(_hashes_of(rest.keys[own]), rest.items[own])
        np.add.at(digests, np.arange(len(batch)).repeat(np.diff(offsets)), pairs)
    return digests


def _pairs_of(names: Hashes, values: pa.Array, *, counts_empty: bool = False) -> Hashes:
    values = values.cast(pa.large_string()).fill_null("")
    mixed = (names * _SPREAD ^ _hashes_of(values)) * _SPREAD
    is_counted = counts_empty | (value_bytes_of(values) > 0)
    return np.where(is_counted, mixed ^ mixed >> _HALF, np.uint64(0))


def _hashes_of(values: pa.Array) -> Hashes:
    strings, count = buffers_of(values.cast(pa.large_string())), len(values)
    (hashes,) = run("hash_strings", count, *strings, Output(np.uint64, count))
    return hashes.copy()
