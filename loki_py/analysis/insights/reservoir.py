"""Draw a bounded random sample from the lines that pass a query's filters.

The random key of a row depends on its timestamp and stream, so a repeated request draws
the same sample. Error lines have a pool of their own, because they are rare and explain
most incidents. Each pool is stratified by service, and errors also by message, so that
a busy service or a frequent error does not displace the others.
"""

from collections import Counter
from dataclasses import dataclass

import numpy as np
import polars as pl

from loki_py.analysis.insights.strata import Keys, leading, weights_of
from loki_py.analysis.patterns.cells import errors_among, levels_of
from loki_py.logql import ast
from loki_py.logql.exec.frame import Mask, Rows, frame_of
from loki_py.logql.exec.log_leaf import copied, filtering, surviving
from loki_py.logql.exec.stream_table import StreamTable, StreamTables
from loki_py.logql.messages.keys import keys_of
from loki_py.model.batch import EntryBatch, joined
from loki_py.model.results import Floats, Labels
from loki_py.scan.evaluators import Shortcuts

SERVICE = "service_name"

POOL_BYTES_MAX = 16 << 20
"""Maximum bytes of sampled lines per pool; long lines make the sample smaller."""

ERRORS_FACTOR = 2
"""Up to this many times the sample's size, error lines are counted by message."""

_KEY_MAX = np.iinfo(np.uint64).max


@dataclass(frozen=True, slots=True)
class Candidates:
    """Rows that may be in the sample, and how many lines of each service matched."""

    rows: EntryBatch | None
    key: Keys
    matched: Counter[Labels]

    @property
    def held_bytes(self) -> int:
        return 0 if self.rows is None else self.rows.held_bytes


Partial = tuple[Candidates, Candidates]
"""The candidates among the lines that are not errors, and among the errors."""


@dataclass(frozen=True, slots=True)
class Drawn:
    """The sampled rows of one pool.

    Attributes:
        weight: how many lines each row represents.
        pool_weight: the same before frequent messages were thinned out; the weight
            that a rare message of the row's service has.
    """

    rows: EntryBatch
    weight: Floats
    pool_weight: Floats
    is_error: bool


class Pool:
    """Holds a few times `size` rows at most: those that can still be in the sample.

    Attributes:
        share: the fraction of all entries that is read.
    """

    def __init__(self, size: int, share: float) -> None:
        self.size, self.share = size, share
        self.matched = Counter[Labels]()
        self.held_bytes = self._held_rows = 0
        self._held: list[Candidates] = []
        self._cutoffs: dict[Labels, int] = {}  # a service's lowest discarded key

    def candidates(
        self, batch: EntryBatch, table: StreamTable, rows: Rows, key: Keys
    ) -> Candidates:
        """Count the rows, and copy those with low keys; thread-safe."""
        if not len(rows):
            return Candidates(None, key, Counter())
        names, service = table.groups((SERVICE,), batch.stream[rows])
        counts = np.bincount(service)
        matched, cutoffs = Counter[Labels](), np.full(len(counts), _KEY_MAX)
        for code in np.flatnonzero(counts).tolist():
            matched[names[code]] = int(counts[code])
            cutoffs[code] = self._cutoffs.get(names[code], _KEY_MAX)
        low = np.flatnonzero(key <= cutoffs[service])
        if len(low) > self.size:
            low = np.sort(low[leading(service[low], key[low], self.size)])
        taken = copied(batch, rows[low]) if len(low) else None
        return Candidates(taken, key[low], matched)

    def add(self, more: Candidates) -> None:
        self.matched.update(more.matched)
        if more.rows is None:
            return
        self._held.append(more)
        self._held_rows += len(more.key)
        self.held_bytes += more.held_bytes
        if self._held_rows > 5 * self.size or self.held_bytes > 2 * POOL_BYTES_MAX:
            self.shrunk()

    def shrunk(self) -> Candidates:
        """Discard the rows that cannot be chosen; return the rest, the best first."""
        batches = [each.rows for each in self._held if each.rows is not None]
        if not batches:
            return Candidates(None, np.zeros(0, np.uint64), self.matched)
        batch = joined(batches)
        key = np.concatenate([each.key for each in self._held])
        names, service = _services_in(batch)
        cutoffs = np.array([self._cutoffs.get(n, _KEY_MAX) for n in names], np.uint64)
        rows = np.flatnonzero(key <= cutoffs[service])
        rows = rows[leading(service[rows], key[rows], self.size)]
        fitting = np.searchsorted(batch.line_bytes()[rows].cumsum(), POOL_BYTES_MAX)
        rows = rows[: fitting + 1]
        np.minimum.at(cutoffs, np.delete(service, rows), np.delete(key, rows))
        self._cutoffs.update(zip(names, cutoffs.tolist(), strict=True))
        retained = Candidates(copied(batch, rows), key[rows], self.matched)
        self._held, self._held_rows = [retained], len(rows)
        self.held_bytes = retained.held_bytes
        return retained

    def weights_of(self, chosen: EntryBatch) -> Floats:
        """Return how many lines of the whole range each chosen row represents."""
        names, service = _services_in(chosen)
        totals = [self.matched[name] for name in names]
        totals.append(self.matched.total() - sum(totals))
        return weights_of(service, np.array(totals) / self.share)


class Reservoir:
    """An `Evaluator` that samples `size` rows from `share` of a scan."""

    def __init__(self, query: ast.LogQuery, size: int, share: float = 1.0) -> None:
        self._size = size
        self._filtering = filtering(query.stages)
        self._tables = StreamTables()
        self.others = Pool(size, share)
        self.errors = Pool(ERRORS_FACTOR * size, share)
        self.columns = self._filtering.columns.whole()
        self.by_line = self._filtering.by_line
        self.shortcuts: Shortcuts[Partial] = Shortcuts()

    @property
    def rows_matched(self) -> int:
        return self.others.matched.total() + self.errors.matched.total()

    @property
    def held_bytes(self) -> int:
        return self.others.held_bytes + self.errors.held_bytes

    def map(self, batch: EntryBatch) -> Partial:
        """Return the rows that pass the filters and have low keys; thread-safe."""
        table = self._tables.of(batch.streams)
        rows: Rows = np.arange(len(batch))
        if len(batch) and not self._filtering.is_empty:
            rows = surviving(self._filtering, batch, table)
        key, is_error = _keys_of(batch, rows, table), _errors_in(batch)[rows]
        return (
            self.others.candidates(batch, table, rows[~is_error], key[~is_error]),
            self.errors.candidates(batch, table, rows[is_error], key[is_error]),
        )

    def bytes_of(self, partial: Partial) -> int:
        return sum(each.held_bytes for each in partial)

    def add(self, partial: Partial) -> None:
        self.others.add(partial[0])
        self.errors.add(partial[1])

    def collected(self) -> Partial:
        """Discard the rows that cannot be chosen; return the others, and counts."""
        return self.others.shrunk(), self.errors.shrunk()

    def finish(self) -> list[Drawn]:
        """Return the final sample of at most `size` rows, for each pool that has any.

        Error lines take at most half of `size`, plus any room that other lines leave.
        """
        others, errors = self.collected()
        count = min(len(errors.key), max(self._size // 2, self._size - len(others.key)))
        drawn = []
        if others.rows is not None:
            rows = others.rows.slice(0, min(len(others.key), self._size - count))
            weight = self.others.weights_of(rows)
            drawn.append(Drawn(rows, weight, weight, is_error=False))
        if errors.rows is not None:
            weight = self.errors.weights_of(errors.rows)
            drawn.append(_thinned(errors.rows, errors.key, weight, count))
        return drawn


def _thinned(errors: EntryBatch, key: Keys, weight: Floats, count: int) -> Drawn:
    """Choose `count` error lines, with a stratum for each message of each service."""
    if len(errors) == count:
        return Drawn(errors, weight, weight, is_error=True)
    table, lines = StreamTable(errors.streams), pl.Series(errors.line)
    frame = frame_of(errors, table, metadata_wanted=None, rows=None, lines=lines)
    message = keys_of(frame).rank("dense").to_numpy()
    names, service = _services_in(errors)
    pair = message.astype(np.int64) * len(names) + service
    stratum = np.unique(pair, return_inverse=True)[1]
    rows = leading(stratum, key, count)[:count]
    totals = np.bincount(stratum, weight).astype(np.float64)
    thinned = weights_of(stratum[rows], totals)
    return Drawn(errors.take(rows), thinned, weight[rows], is_error=True)


def _services_in(batch: EntryBatch) -> tuple[list[Labels], Rows]:
    return StreamTable(batch.streams).groups((SERVICE,), batch.stream)


def _errors_in(batch: EntryBatch) -> Mask:
    levels, level = levels_of(batch)
    return errors_among(levels).take(level)


def _keys_of(batch: EntryBatch, rows: Rows, table: StreamTable) -> Keys:
    """Hash each row's stream, timestamp and position among rows that share both."""
    if not len(rows):
        return np.zeros(0, np.uint64)
    stream, time_ns = batch.stream[rows], batch.timestamp_ns[rows]
    place = np.arange(len(rows))
    is_first = np.append(True, (np.diff(time_ns) != 0) | (np.diff(stream) != 0))
    place -= np.maximum.accumulate(place * is_first)
    mixed = _mixed(time_ns.astype(np.uint64) ^ table.fingerprints(stream))
    return _mixed(mixed + place.astype(np.uint64))


def _mixed(key: Keys) -> Keys:
    """Return the keys after the finalizer of SplitMix64."""
    key = (key ^ (key >> np.uint64(30))) * np.uint64(0xBF58476D1CE4E5B9)
    key = (key ^ (key >> np.uint64(27))) * np.uint64(0x94D049BB133111EB)
    return key ^ (key >> np.uint64(31))
