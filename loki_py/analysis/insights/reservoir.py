"""Draw a bounded random sample from the lines that pass a query's filters.

Each row gets a pseudo-random key, and the sample is the rows with the lowest keys. The
key depends on timestamp and stream, so a repeated request draws the same sample. Error
lines are sampled separately, as their own stratum, because they are rare and explain
most incidents.
"""

from collections.abc import Sequence
from dataclasses import dataclass, replace

import numpy as np
import numpy.typing as npt
import polars as pl
import pyarrow as pa

from loki_py.logql import ast
from loki_py.logql.exec.frame import Mask, Rows, true_in
from loki_py.logql.exec.log_leaf import filtering, surviving, with_used_streams
from loki_py.logql.exec.stream_table import StreamTable, StreamTables
from loki_py.model.batch import EntryBatch, joined
from loki_py.scan.evaluators import Shortcuts

LEVEL = "detected_level"
ERROR_LEVELS = ("error", "critical", "fatal")
OTHERS, ERRORS = STRATA = (0, 1)

STRATUM_BYTES_MAX = 16 << 20
"""Maximum bytes of sampled lines per stratum; long lines make the sample smaller."""

Keys = npt.NDArray[np.uint64]
_KEY_MAX = np.iinfo(np.uint64).max


@dataclass(frozen=True, slots=True)
class Candidates:
    """Rows that may be in the sample, and how many lines of each stratum matched."""

    rows: EntryBatch | None
    key: Keys
    is_error: Mask
    matched: Rows


class Reservoir:
    """An `Evaluator` that holds a few times `size` rows at most."""

    def __init__(self, query: ast.LogQuery, size: int) -> None:
        self._size = size
        self._filtering = filtering(query.stages)
        self._tables = StreamTables()
        self._held: list[Candidates] = []
        self._cutoffs = np.full(len(STRATA), _KEY_MAX)
        self._matched = np.zeros(len(STRATA), np.int64)
        self._held_rows = 0
        self.held_bytes = 0
        self.columns = self._filtering.columns.whole()
        self.by_line = self._filtering.by_line
        self.shortcuts: Shortcuts[Candidates] = Shortcuts()

    @property
    def rows_matched(self) -> int:
        return int(self._matched.sum())

    def map(self, batch: EntryBatch) -> Candidates:
        """Return the rows that pass the filters and have low keys; thread-safe."""
        table = self._tables.of(batch.streams)
        rows: Rows = np.arange(len(batch))
        if len(batch) and not self._filtering.is_empty:
            rows = surviving(self._filtering, batch, table)
        is_error = _errors_in(batch)[rows]
        matched = np.bincount(is_error, minlength=len(STRATA))
        key = _keys_of(batch, rows, table)
        low = np.flatnonzero(key <= self._cutoffs[is_error.astype(np.intp)])
        low = low[_lowest(key[low], is_error[low], self._size)]
        taken = _copied(batch, rows[low]) if len(low) else None
        return Candidates(taken, key[low], is_error[low], matched)

    def bytes_of(self, partial: Candidates) -> int:
        return 0 if partial.rows is None else partial.rows.held_bytes

    def add(self, partial: Candidates) -> None:
        self._matched += partial.matched
        if partial.rows is None:
            return
        self._held.append(partial)
        self._held_rows += len(partial.key)
        self.held_bytes += self.bytes_of(partial)
        if self._held_rows > 4 * self._size or self.held_bytes > 4 * STRATUM_BYTES_MAX:
            self._shrink((self._size, self._size))

    def collected(self) -> Candidates:
        """Return the candidates and counts, to be merged into another reservoir."""
        return self._shrink((self._size, self._size))

    def finish(self) -> Candidates:
        """Return the final sample of at most `size` rows.

        Error lines take at most half of `size`, plus any room that other lines leave.
        """
        others, errors = self._matched.tolist()
        errors = min(errors, max(self._size // 2, self._size - others))
        return self._shrink((self._size - errors, errors))

    def _shrink(self, sizes: Sequence[int]) -> Candidates:
        """Keep the rows with the lowest keys of each stratum, and return them."""
        batches = [each.rows for each in self._held if each.rows is not None]
        if not batches:
            none = np.zeros(0, np.uint64)
            return Candidates(None, none, none.astype(np.bool_), self._matched)
        batch = joined(batches)
        key = np.concatenate([each.key for each in self._held])
        is_error = np.concatenate([each.is_error for each in self._held])
        line_bytes = pl.Series(batch.line).str.len_bytes().to_numpy()
        chosen = []
        for stratum, size in zip(STRATA, sizes, strict=True):
            in_stratum = np.flatnonzero(
                (is_error == stratum) & (key <= self._cutoffs[stratum])
            )
            in_stratum = in_stratum[key[in_stratum].argsort()]
            fitting = np.searchsorted(
                line_bytes[in_stratum].cumsum(), STRATUM_BYTES_MAX
            )
            count = min(size, int(fitting) + 1)
            if 0 < count < len(in_stratum):
                self._cutoffs[stratum] = key[in_stratum[count - 1]]
            chosen.append(in_stratum[:count])
        rows = np.concatenate(chosen)
        retained = Candidates(
            _copied(batch, rows), key[rows], is_error[rows], self._matched
        )
        self._held, self._held_rows = [retained], len(rows)
        self.held_bytes = self.bytes_of(retained)
        return retained


def _errors_in(batch: EntryBatch) -> Mask:
    levels = batch.metadata.get(LEVEL)
    if levels is None:
        return np.zeros(len(batch), np.bool_)
    return true_in(pl.Series(levels).is_in(ERROR_LEVELS))


def _keys_of(batch: EntryBatch, rows: Rows, table: StreamTable) -> Keys:
    """Hash each row's stream, timestamp and position among rows that share both."""
    if not len(rows):
        return np.zeros(0, np.uint64)
    stream, time_ns = batch.stream[rows], batch.timestamp_ns[rows]
    place = np.arange(len(rows))
    is_first = np.append(True, (np.diff(time_ns) != 0) | (np.diff(stream) != 0))
    place -= np.maximum.accumulate(place * is_first)
    mixed = _mixed(time_ns.astype(np.uint64) ^ table.hashes(stream))
    return _mixed(mixed + place.astype(np.uint64))


def _mixed(key: Keys) -> Keys:
    """Return the keys after the finalizer of SplitMix64."""
    key = (key ^ (key >> np.uint64(30))) * np.uint64(0xBF58476D1CE4E5B9)
    key = (key ^ (key >> np.uint64(27))) * np.uint64(0x94D049BB133111EB)
    return key ^ (key >> np.uint64(31))


def _lowest(key: Keys, is_error: Mask, size: int) -> Rows:
    """Return the positions of each stratum's lowest keys, ascending."""
    chosen = []
    for stratum in STRATA:
        in_stratum = np.flatnonzero(is_error == stratum)
        chosen.append(
            in_stratum[key[in_stratum].argpartition(size)[:size]]
            if len(in_stratum) > size
            else in_stratum
        )
    return np.sort(np.concatenate(chosen))


def _copied(batch: EntryBatch, rows: Rows) -> EntryBatch:
    """Return a copy of the rows that does not pin the batch's line buffers."""
    taken = with_used_streams(batch.take(rows))
    assert taken.line is not None
    return replace(taken, line=taken.line.cast(pa.large_string()))
