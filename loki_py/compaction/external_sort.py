"""Sort more rows than fit into memory, using temporary files. Blocking.

Rows are sorted a *run* at a time. Each run is written as an Arrow file, and samples of
its keys stay in memory. The samples divide the sort order into *steps* of equal size,
and a step reads its rows from every run. Equal entries always fall into the same step.
"""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from itertools import pairwise
from pathlib import Path

import numpy as np
import pyarrow as pa

from loki_py.compaction.merge import MergeOrder
from loki_py.model.batch import EntryBatch, Rows, concat
from loki_py.model.labels import LabelSet

RUN_BYTES = 16 << 20
"""Bytes of rows sorted in memory at once. Smaller inputs need no temporary file."""

STEP_BYTES = 8 << 20
"""Approximate total bytes of the rows in one step."""

SAMPLES_PER_STEP = 128
"""How many keys are sampled per STEP_BYTES of rows. A step may exceed STEP_BYTES by one
sampling interval per run."""

type _Key = tuple[int, int]
"""A row's sort position: its key from `MergeOrder.keys_of`, and its timestamp."""

_FIXED_COLUMNS = ("key", "stream", "timestamp", "line", "rest")


@dataclass(frozen=True, slots=True)
class _Run:
    """A file of sorted rows, with a sample of its keys that includes the first key."""

    path: Path
    samples: Rows
    last: _Key

    def rows(
        self, start: _Key | None, end: _Key | None, streams: Sequence[LabelSet]
    ) -> Iterator[EntryBatch]:
        """Yield the rows in [start, end), if any, as views of the mapped file."""
        first = tuple(self.samples[:, 0].tolist())
        if (end and end <= first) or (start and start > self.last):
            return
        with pa.memory_map(str(self.path)) as file:
            table = pa.ipc.open_stream(file).read_next_batch()
        bounds = (edge and _rows_before(table, edge) for edge in (start, end))
        _, stream, times, line, rest, *values = table[slice(*bounds)].columns
        if len(stream):
            names = table.schema.names[len(_FIXED_COLUMNS) :]
            metadata = dict(zip(names, values, strict=True))
            rest = None if rest.null_count == len(rest) else rest
            yield EntryBatch(
                streams, stream.to_numpy(), times.to_numpy(), line, metadata, rest
            )


def _rows_before(table: pa.RecordBatch, edge: _Key) -> int:
    keys, times = table.column(0).to_numpy(), table.column(2).to_numpy()
    first, last = keys.searchsorted(edge[0]), keys.searchsorted(edge[0], "right")
    return int(first + times[first:last].searchsorted(edge[1]))


class ExternalSort:
    """Sorts batches with the same `streams` and drops duplicates; close it after use.

    Args:
        folder: where the runs are written.
        columns_count: how many metadata columns a row may end up with.

    Attributes:
        duplicates: the number of duplicate rows dropped so far.
    """

    def __init__(self, order: MergeOrder, folder: Path, *, columns_count: int) -> None:
        self.duplicates = 0
        self._order = order
        self._folder = folder
        self._row_bytes = 8 * (len(_FIXED_COLUMNS) + columns_count)
        self._streams: Sequence[LabelSet] = ()
        self._pending: list[EntryBatch] = []
        self._pending_bytes = 0
        self._paths: list[Path] = []
        self._runs: list[_Run] = []

    def add(self, batch: EntryBatch) -> None:
        """Add rows. Rows with equal stream and timestamp stay in arrival order."""
        if len(batch):
            self._streams = batch.streams
            self._pending.append(batch)
            self._pending_bytes += int(self._sizes_of(batch).sum())
        if self._pending_bytes >= RUN_BYTES:
            self._write_run()

    def steps(self) -> Iterator[EntryBatch]:
        """Yield all rows in order."""
        if not self._runs:
            yield from [self._sorted(self._pending)] if self._pending else ()
            return
        if self._pending:
            self._write_run()
        samples = np.concatenate([run.samples for run in self._runs], axis=1)
        chosen = np.lexsort(samples[::-1])[SAMPLES_PER_STEP::SAMPLES_PER_STEP]
        edges = dict.fromkeys(map(tuple, samples[:, chosen].T.tolist()))
        for start, end in pairwise([None, *edges, None]):
            parts = [
                p for run in self._runs for p in run.rows(start, end, self._streams)
            ]
            if parts:
                yield self._sorted(parts)

    def close(self) -> None:
        """Remove the temporary files."""
        for path in self._paths:
            path.unlink(missing_ok=True)

    def _sizes_of(self, batch: EntryBatch) -> Rows:
        return batch.line_bytes() + batch.metadata_bytes() + self._row_bytes

    def _sorted(self, parts: list[EntryBatch]) -> EntryBatch:
        """Return the rows of `parts`, sorted; clears the list to free memory early."""
        batch = concat(parts)
        parts.clear()
        batch, dropped = self._order.sorted(batch)
        self.duplicates += dropped
        return batch

    def _write_run(self) -> None:
        batch, self._pending_bytes = self._sorted(self._pending), 0
        keys, times = self._order.keys_of(batch), batch.timestamp_ns
        rest = batch.metadata_rest or pa.nulls(len(batch))
        columns = [
            keys,
            batch.stream,
            times,
            batch.line,
            rest,
            *batch.metadata.values(),
        ]
        table = pa.record_batch(columns, names=[*_FIXED_COLUMNS, *batch.metadata])
        path = self._folder / f"{len(self._paths)}.arrows"
        self._paths.append(path)
        with path.open("wb") as file, pa.ipc.new_stream(file, table.schema) as writer:
            writer.write_batch(table)
        ends = np.cumsum(self._sizes_of(batch))
        distance = max(STEP_BYTES // SAMPLES_PER_STEP, 1)
        rows = ends.searchsorted(np.arange(0, ends[-1], distance))
        samples = np.stack((keys[rows], times[rows]))
        self._runs.append(_Run(path, samples, (int(keys[-1]), int(times[-1]))))
