"""Divide rows by service, level and time step, to sample and to count them. Pure."""

import re

import numpy as np
import pyarrow as pa

from loki_py.chunks.pack.rollups import dense_ids
from loki_py.chunks.pack.schema import SERVICE
from loki_py.logql.exec.frame import Mask
from loki_py.logql.exec.stream_table import StreamTable
from loki_py.model.batch import EntryBatch, Rows
from loki_py.model.levels import DETECTED_LEVEL, ERROR_LEVELS
from loki_py.model.results import Floats

STRATUM_SHARE_MIN = 1 / 32
STRATUM_LINES_MAX = 64
"""A small stratum gets this share of a batch's sample, up to this many lines."""

GOLDEN_RATIO = 0.618034

_is_error = re.compile(ERROR_LEVELS).match


class Cells:
    """A *stratum* has the rows of a service and level; a *cell* is one step of it."""

    def __init__(self, batch: EntryBatch, table: StreamTable, step: Rows) -> None:
        self._services, service = table.groups((SERVICE,), batch.stream)
        self._levels, level = levels_of(batch)
        self._strata, self._stratum = dense_ids(service * len(self._levels) + level)
        self._step_min = step.min()
        self._steps_count = step.max() - self._step_min + 1
        self._cell = self._stratum * self._steps_count + (step - self._step_min)

    def thinned(self, wanted: float) -> tuple[Rows, Floats]:
        """Choose about `wanted` rows, and as many errors; return them with weights.

        The weights of a cell add up to all its rows.
        """
        counts = np.bincount(self._stratum)
        is_error = errors_among(self._levels)[self._strata % len(self._levels)]
        alike = np.where(is_error, counts[is_error].sum(), counts.sum())
        least = min(wanted * STRATUM_SHARE_MIN, STRATUM_LINES_MAX)
        rate = np.maximum(least / counts, wanted / alike).take(self._stratum)
        cells, cell = dense_ids(self._cell)
        key = spread(len(cell))
        lowest = np.ones(len(cells))
        np.minimum.at(lowest, cell, key)
        rows = np.flatnonzero((key < rate) | (key == lowest.take(cell)))
        chosen = cell.take(rows)
        return rows, (np.bincount(cell) / np.bincount(chosen)).take(chosen)

    def counts(self, text: Rows, texts_count: int, weight: Floats | None) -> pa.Table:
        """Return the columns of `Counts.lines`, given the number of each row's text."""
        keys, key = dense_ids(self._cell * texts_count + text)
        shape = len(self._strata), self._steps_count, texts_count
        stratum, step, number = np.unravel_index(keys, shape)
        service, level = np.divmod(self._strata, len(self._levels))
        names = [dict(self._services[each]).get(SERVICE, "") for each in service]
        return pa.table(
            {
                "id": number,
                "service": pa.array(names).take(stratum),
                "level": self._levels.take(level[stratum]),
                "step": step + self._step_min,
                "weight": np.bincount(key, weight).astype(np.float64),
            }
        )


def levels_of(batch: EntryBatch) -> tuple[pa.Array, Rows]:
    """Return the distinct levels, and each row's position among them."""
    column = batch.metadata.get(DETECTED_LEVEL, pa.nulls(len(batch), pa.large_string()))
    coded = column.dictionary_encode(null_encoding="encode")
    return coded.dictionary, coded.indices.to_numpy()


def errors_among(levels: pa.Array) -> Mask:
    """Return which of some distinct levels are those of errors."""
    return np.array([bool(_is_error(n or "")) for n in levels.to_pylist()], np.bool_)


def spread(count: int) -> Floats:
    """Return numbers in [0, 1) that are evenly spread, and follow no cycle of lines."""
    return np.arange(count, dtype=np.float64) * GOLDEN_RATIO % 1
