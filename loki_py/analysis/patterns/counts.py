"""Count the masked texts of a scan by service, level and time step.

Rows that have a shape are all counted, without their lines. Of the others, a sample is
masked if they are many. Pure.
"""

from collections.abc import Sequence
from typing import NamedTuple

import numpy as np
import numpy.typing as npt
import polars as pl
import pyarrow as pa

from loki_py.analysis.patterns.cells import GOLDEN_RATIO, Cells, spread
from loki_py.analysis.patterns.texts import Texts
from loki_py.chunks.pack.rollups import dense_ids
from loki_py.logql.exec.log_leaf import copied, surviving
from loki_py.logql.exec.stream_table import StreamTables
from loki_py.model.batch import EntryBatch, Rows, joined
from loki_py.model.results import Floats
from loki_py.querier.plan.sampling import INTERVALS, Extent
from loki_py.scan.evaluators import Shortcuts
from loki_py.shapes.masked import starts_of

MESSAGES_MAX = 10_000
"""In an estimate with more distinct texts, a sample of the rare ones represents all."""

ADDED_ROWS_MAX = 200_000
"""Counts are summed whenever they have grown by this many rows."""

SAMPLED_BYTES_MAX = 8 << 20
"""Samples are masked whenever they have grown to this size."""

EXAMPLE_CHARS_MAX = 2_000

_KEY = {"id": pl.UInt64, "service": pl.String, "level": pl.String, "step": pl.Int64}
_MESSAGE = {
    "id": pl.UInt64,
    "text": pl.String,
    "example": pl.String,
    "first_ns": pl.Int64,
    "last_ns": pl.Int64,
}
_START = r"(?s)^((?:[^|]*\|)?.?)"  # the frame, if there is one, and a character
_WEIGHT_UNITS = 1 << 20


class Steps(NamedTuple):
    """Step n begins at `first_ns + n * step_ns`."""

    first_ns: int
    step_ns: int


class Counts(NamedTuple):
    """How many lines have each masked text.

    Attributes:
        messages: `id`, `text`, the oldest line as `example` or null,
            and `first_ns` and `last_ns`.
        lines: `id`, `service`, `level`, `step` and `weight`, a number of lines.
            Several rows may differ only in their weights.
        rows_masked: the lines from which these are known.
    """

    messages: pl.DataFrame
    lines: pl.DataFrame
    rows_masked: int = 0
    is_exact: bool = True

    @property
    def total(self) -> float:
        return float(self.lines["weight"].sum())


NO_COUNTS = Counts(
    pl.DataFrame(schema=_MESSAGE), pl.DataFrame(schema={**_KEY, "weight": pl.Float64})
)


def whole_counts(weights: npt.NDArray[np.number], step: Rows | int = 0) -> Rows:
    """Round the weights of ascending steps, so that each step retains its sum.

    Each remainder is carried to the next weight: 1.4 three times gives 1, 2 and 1. The
    first remainder differs by step, so that no position is always rounded down.
    """
    exact = np.round(weights * _WEIGHT_UNITS).astype(np.int64)
    carried = (0.5 + step * GOLDEN_RATIO) % 1 * _WEIGHT_UNITS
    ends = exact.cumsum() + np.int64(carried)
    counts: Rows = ends // _WEIGHT_UNITS - (ends - exact) // _WEIGHT_UNITS
    return counts


class _Counted(NamedTuple):
    """The counts of some rows; the `id` of `lines` is a position in `messages`."""

    messages: pa.Table
    lines: pa.Table
    rows: int
    rows_masked: int


class _Thinned(NamedTuple):
    """A sample of `rows` rows. Samples are masked together, as each is small."""

    batch: EntryBatch
    step: Rows
    weight: Floats
    rows: int


type _Partial = _Counted | _Thinned | None


def _joined(parts: Sequence[_Counted]) -> tuple[pl.DataFrame, pl.DataFrame]:
    """Return all messages and all counts; a message's `id` is now its text's hash."""
    messages = pl.DataFrame(pa.concat_tables(part.messages for part in parts))
    messages = messages.with_columns(id=pl.col("text").hash()).select(*_MESSAGE)
    lines = pl.DataFrame(pa.concat_tables(part.lines for part in parts)).fill_null("")
    # After a part with five messages, position 2 of the next part is position 7.
    part_starts = starts_of([len(part.messages) for part in parts])
    offsets = part_starts.repeat([len(part.lines) for part in parts])
    ids = messages["id"].gather(lines["id"].to_numpy() + offsets)
    return messages, lines.with_columns(ids)


class MessageCounter:
    """A `scans.Collector`; `counts` is complete after `collected`.

    Args:
        masked_max: about how many lines are masked, and how many errors; None for all.
    """

    def __init__(
        self,
        texts: Texts,
        extent: Extent,
        steps: Steps,
        masked_max: int | None,
        share: float,
    ) -> None:
        self._texts = texts
        self._extent = extent
        self._steps = steps
        self._masked_max = masked_max
        self.share = share
        self._tables = StreamTables()
        self._added: list[_Counted] = []
        self._samples: list[_Thinned] = []
        self._added_rows = self._sampled_bytes = 0
        self.counts = NO_COUNTS._replace(is_exact=share >= 1)
        self.held_bytes = self.rows_matched = 0
        self.by_line = texts.filtering.by_line
        self.shortcuts: Shortcuts[_Partial] = Shortcuts()

    def map(self, batch: EntryBatch) -> _Partial:
        rows_read = len(batch)
        if not self._texts.filtering.is_empty:
            table = self._tables.of(batch.streams)
            batch = batch.take(surviving(self._texts.filtering, batch, table))
        if not (matched := len(batch)):
            return None
        step = self._steps_of(batch)
        if batch.fields is not None or self._masked_max is None:
            return self._counted(batch, step, None, matched)
        wanted = self._masked_max * rows_read / max(self._extent.rows * self.share, 1)
        cells = Cells(batch, self._tables.of(batch.streams), step)
        rows, weight = cells.thinned(wanted)
        return _Thinned(copied(batch, rows), step[rows], weight / self.share, matched)

    def _counted(
        self, batch: EntryBatch, step: Rows, weight: Floats | None, rows_count: int
    ) -> _Counted:
        table = self._tables.of(batch.streams)
        texts, lines = self._texts.of(batch, table)
        used, text = dense_ids(texts.indices.to_numpy())
        counts = Cells(batch, table, step).counts(text, len(used), weight)
        messages = _messages_of(texts.dictionary.take(used), text, batch, lines)
        return _Counted(messages, counts, rows_count, len(batch))

    def bytes_of(self, partial: _Partial) -> int:
        if isinstance(partial, _Thinned):
            return partial.batch.held_bytes
        return (
            sum(each.get_total_buffer_size() for each in partial[:2]) if partial else 0
        )

    def add(self, partial: _Partial) -> None:
        if partial is None:
            return
        if isinstance(partial, _Thinned):
            self._samples.append(partial)
            self._sampled_bytes += self.bytes_of(partial)
        else:
            self._added.append(partial)
            self._added_rows += len(partial.lines)
        self.rows_matched += partial.rows
        self.held_bytes += self.bytes_of(partial)
        if self._added_rows > ADDED_ROWS_MAX or self._sampled_bytes > SAMPLED_BYTES_MAX:
            self.collected()

    def collected(self) -> None:
        if self._samples:
            batches, steps, weights, rows = zip(*self._samples, strict=True)
            step, weight = np.concatenate(steps), np.concatenate(weights)
            self._added.append(self._counted(joined(batches), step, weight, sum(rows)))
            self._samples, self._sampled_bytes = [], 0
        if not self._added:
            return
        messages, lines = _joined(self._added)
        messages = (
            pl.concat([self.counts.messages, messages])
            .group_by("id")
            .agg(
                pl.first("text"),
                pl.col("example").sort_by("first_ns", "example").drop_nulls().first(),
                pl.min("first_ns"),
                pl.max("last_ns"),
            )
        )
        lines = pl.concat([self.counts.lines, lines])
        if len(lines) > ADDED_ROWS_MAX:
            lines = lines.group_by(*_KEY).agg(pl.sum("weight"))
        is_exact = self.counts.is_exact and all(
            p.rows == p.rows_masked for p in self._added
        )
        if len(messages) > MESSAGES_MAX and self._masked_max is not None:
            lines = _of_fewer_messages(messages, lines, seed=self.rows_matched)
            messages, is_exact = messages.join(lines, "id", "semi"), False
        rows_masked = self.counts.rows_masked + sum(p.rows_masked for p in self._added)
        self.counts = Counts(messages, lines, rows_masked, is_exact)
        self._added.clear()
        self._added_rows = 0
        self.held_bytes = int(messages.estimated_size() + lines.estimated_size())

    def _steps_of(self, batch: EntryBatch) -> Rows:
        """Return each row's step. A share's rows are spread over their intervals."""
        times = batch.timestamp_ns
        if self.share < 1 and batch.fields is None:
            _, _, start_ns, end_ns, _ = self._extent
            width_ns = -((start_ns - end_ns) // INTERVALS)
            offsets = (spread(len(batch)) * width_ns).astype(np.int64)
            times = times - (times - start_ns) % width_ns + offsets
            times = times.clip(max=end_ns - 1)
        return (times - self._steps.first_ns) // self._steps.step_ns


def _messages_of(
    texts: pa.Array, text: Rows, batch: EntryBatch, lines: pl.Series | None
) -> pa.Table:
    """Return the columns of `Counts.messages`; `text` is each row's among `texts`."""
    times = batch.timestamp_ns
    first_ns, last_ns = (
        np.full(len(texts), times.max()),
        np.full(len(texts), times.min()),
    )
    np.minimum.at(first_ns, text, times)
    np.maximum.at(last_ns, text, times)
    examples = pa.nulls(len(texts), pa.large_string())
    if lines is not None:
        oldest = np.flatnonzero(times == first_ns[text])
        row = np.full(len(texts), len(text))
        np.minimum.at(row, text[oldest], oldest)
        heads = lines.gather(row).str.head(EXAMPLE_CHARS_MAX)
        examples = heads.to_arrow(compat_level=pl.CompatLevel.oldest())
    return pa.table([texts, examples, first_ns, last_ns], [*_MESSAGE][1:])


def _of_fewer_messages(
    messages: pl.DataFrame, lines: pl.DataFrame, *, seed: int
) -> pl.DataFrame:
    """Return the lines with MESSAGES_MAX messages; the most frequent half stay exact.

    Of the others, the first of each kind and a weighted sample stay. The rest give
    their lines to a neighbour in sorted order, so no sum of a step changes.
    """
    half = MESSAGES_MAX // 2
    text = pl.col("text").str
    kind = pl.struct(words=text.count_matches(" "), start=text.extract(_START))
    chance = pl.col("weight") / pl.col("id").hash(seed)
    priority = pl.when(kind.is_first_distinct()).then(np.inf).otherwise(chance)
    stays = priority.rank("ordinal", descending=True) <= half
    totals = lines.group_by("id").agg(pl.sum("weight"))
    rare = totals.sort("weight", "id").head(-half).join(messages, "id")
    heir = pl.when(stays).then("id").forward_fill().backward_fill()
    heirs = rare.sort(kind, "text").select("id", heir=heir)
    lines = lines.join(heirs, "id", "left")
    lines = lines.with_columns(id=pl.coalesce("heir", "id"))
    return lines.group_by(*_KEY).agg(pl.sum("weight"))
