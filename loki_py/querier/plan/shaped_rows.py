"""The fragment for rows whose shapes replace their lines."""

from collections.abc import Callable, Sequence
from dataclasses import dataclass, replace

from loki_py.model.batch import EntryBatch, Rows
from loki_py.model.labels import LabelSet
from loki_py.model.runs import StreamRuns
from loki_py.querier.plan.pack_fragments import RowGroups
from loki_py.scan.fragments import Fragment
from loki_py.scan.spec import Columns, ReadStats


@dataclass(frozen=True, slots=True, eq=False)
class ShapedRows(Fragment):
    """Rows of a pack that have passed the line filters, with their fields.

    Attributes:
        source: the rows of which these are some.
        batch: the rows without metadata, and with times rounded up to seconds.
        exact: if that is not enough, rows that include them, whatever their time.
        positions: of the rows among those of `exact`.
    """

    source: RowGroups
    batch: EntryBatch
    exact: Fragment | None = None
    positions: Rows | None = None

    is_local = False

    @property
    def streams(self) -> Sequence[LabelSet]:
        return self.source.streams

    @property
    def origin(self) -> str:
        return self.source.origin

    @property
    def runs(self) -> StreamRuns:
        return self.source.runs

    @property
    def rows_max(self) -> int:
        return len(self.batch)

    @property
    def min_ns(self) -> int:
        return self.source.min_ns

    @property
    def max_ns(self) -> int:
        return self.source.max_ns

    @property
    def waits(self) -> bool:
        return self.exact is not None and self.exact.waits

    def fetch(self, columns: Columns, stats: ReadStats) -> Callable[[], EntryBatch]:
        if self.exact is None:
            stats.block_rows += len(self.batch)
            stats.rows_promoted += len(self.batch)
            return lambda: self.batch
        decode = self.exact.fetch(columns, stats)
        return lambda: self._with_fields(decode(), stats)

    def read(self, columns: Columns, stats: ReadStats) -> EntryBatch:
        return self.fetch(columns, stats)()

    def _with_fields(self, batch: EntryBatch, stats: ReadStats) -> EntryBatch:
        assert self.positions is not None
        if len(batch) > len(self.batch):
            batch = batch.take(self.positions)
        times = batch.timestamp_ns
        batch = replace(batch, fields=self.batch.fields)
        batch = batch.filter((times >= self.min_ns) & (times <= self.max_ns))
        stats.rows_promoted += len(batch)
        return batch
