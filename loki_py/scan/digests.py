"""A 64-bit hash of each entry, equal for the copies of one entry.

Replicas compare hash and timestamp instead of lines. The hash covers stream, time, line
and metadata; two different entries collide with a chance of 1 in 2^64. Processes with
the same `KIND` compute the same hashes.
"""

from collections.abc import Sequence
from dataclasses import dataclass
from functools import lru_cache

import numpy as np
import numpy.typing as npt
import polars as pl
import pyarrow as pa

from loki_py.model.batch import EntryBatch, Timestamps, null_mask_of

KIND = f"2-polars-{pl.__version__}"
"""Identifies the hash function, which may change with the version of polars."""

VALUES_AT_ONCE = 100_000
"""Short metadata columns are hashed together, since each call of Polars is costly."""

NAME_LISTS_MAX = 64
"""The hashes of this many lists of metadata names are cached."""

Keys = npt.NDArray[np.uint64]
NO_KEYS: Keys = np.zeros(0, np.uint64)
_SPREAD = np.uint64(0x9E3779B97F4A7C15)
_HALF = np.uint64(32)


@dataclass(frozen=True, slots=True)
class Digests:
    """The hash and timestamp of each of n entries.

    Attributes:
        keys: u64[n].
        timestamp_ns: i64[n].
    """

    keys: Keys
    timestamp_ns: Timestamps

    def __len__(self) -> int:
        return len(self.keys)

    def take(self, rows: npt.NDArray[np.bool_ | np.intp]) -> Digests:
        return Digests(self.keys[rows], self.timestamp_ns[rows])

    def contained_in(self, others: Digests) -> npt.NDArray[np.bool_]:
        """Return a mask of the entries that are also in `others`.

        `others` must be sorted by key.
        """
        if not len(others):
            return np.zeros(len(self), np.bool_)
        at = np.searchsorted(others.keys, self.keys)
        at = np.minimum(at, len(others) - 1)
        held: npt.NDArray[np.bool_] = (others.keys[at] == self.keys) & (
            others.timestamp_ns[at] == self.timestamp_ns
        )
        return held


def digests_of(batch: EntryBatch) -> Digests:
    """Return the hash and timestamp of each entry; the batch must have all columns."""
    return Digests(keys_of(batch), batch.timestamp_ns)


def keys_of(batch: EntryBatch) -> Keys:
    """Return the 64-bit hash of each entry."""
    if not len(batch):
        return np.zeros(0, np.uint64)
    used = np.unique(batch.stream)
    streams = np.zeros(int(used[-1]) + 1, np.uint64)
    streams[used] = [batch.streams[n].fingerprint for n in used.tolist()]
    return _with_content(batch, streams[batch.stream] * _SPREAD)


def keys_in_stream(batch: EntryBatch) -> Keys:
    """Return a 64-bit hash of each entry that does not depend on its stream.

    The sum of these hashes is a good hash of a set of entries.
    """
    if not len(batch):
        return np.zeros(0, np.uint64)
    keys = _with_content(batch, np.zeros(len(batch), np.uint64))
    return (keys ^ keys >> _HALF) * _SPREAD


def _with_content(batch: EntryBatch, keys: Keys) -> Keys:
    keys = (keys ^ batch.timestamp_ns.view(np.uint64)) * _SPREAD
    keys ^= _hashes(pl.Series(pl.from_arrow(batch.line)))
    pairs = _pairs_of(batch)
    return keys if pairs is None else np.where(pairs, keys * _SPREAD ^ pairs, keys)


def _pairs_of(batch: EntryBatch) -> Keys | None:
    """Return a 64-bit hash of each entry's metadata; 0 for an entry without any.

    Returns None if the batch has no metadata. The hash is a sum over the name-value
    pairs, so their order does not matter. Nor does it matter whether a name has its own
    column or is in `metadata_rest`.
    """
    if not batch.metadata and batch.metadata_rest is None:
        return None
    total = np.zeros(len(batch), np.uint64)
    name_keys = _name_keys((*batch.metadata,))
    columns, width = [*batch.metadata.values()], 1 + VALUES_AT_ONCE // len(batch)
    for at in range(0, len(columns), width):
        _add_pairs(total, name_keys[at : at + width], columns[at : at + width])
    rest = batch.metadata_rest
    if rest is not None and len(rest):
        offsets = np.asarray(rest.offsets)
        own = slice(int(offsets[0]), int(offsets[-1]))
        names = pl.Series(pl.from_arrow(rest.keys[own]))
        values = pl.Series(pl.from_arrow(rest.items[own]))
        sums = np.zeros(len(names) + 1, np.uint64)
        np.cumsum(_mixed(_hashes(names), _hashes(values)), out=sums[1:])
        ends = offsets - offsets[0]
        total += sums[ends[1:]] - sums[ends[:-1]]
    return total


@lru_cache(NAME_LISTS_MAX)
def _name_keys(names: tuple[str, ...]) -> Keys:
    return _hashes(pl.Series(names, dtype=pl.String))


def _add_pairs(
    total: Keys, name_keys: Keys, columns: Sequence[pa.LargeStringArray]
) -> None:
    """Add the hashes of some metadata columns to those of their rows."""
    cells = pa.concat_arrays(columns) if columns[1:] else columns[0]
    values = pl.Series(pl.from_arrow(cells.drop_null()))  # most columns are sparse
    names = name_keys.repeat([len(each) - each.null_count for each in columns])
    keys = pairs = _mixed(names, _hashes(values))
    if cells.null_count:
        keys = np.zeros(len(cells), np.uint64)
        keys[~null_mask_of(cells)] = pairs
    total += keys.reshape(len(columns), -1).sum(axis=0)


def _mixed(names: Keys, values: Keys) -> Keys:
    """Hash each (name, value) pair; different sets of pairs get different sums."""
    # A product carries each bit upwards, and the shift brings the upper half down.
    hashes = (names * _SPREAD ^ values) * _SPREAD
    hashes = (hashes ^ hashes >> _HALF) * _SPREAD
    mixed: Keys = hashes ^ hashes >> _HALF
    return mixed


def _hashes(values: pl.Series) -> Keys:
    found: Keys = values.hash().to_numpy()
    return found
