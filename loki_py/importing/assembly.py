"""Build entries from rows: join multi-line entries, make timestamps distinct. Pure.

Decoders deliver frames with the columns

    line        text
    time        unix ns; null inherits the previous row's
    continues   the row belongs to the entry before it (optional)
    is_partial  the line is incomplete and continues in the next row (optional)
    label:NAME, metadata:NAME   text, or null

Rows continue only entries with the same labels. An entry is complete once a frame has
not continued it; so an empty frame, which is a pipe's pause, completes all.
"""

from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass, field

import numpy as np
import polars as pl
import pyarrow as pa

from loki_py.base.time_units import HOUR_NS
from loki_py.importing.notes import LineCounts, Skip
from loki_py.importing.options import Contradiction, Unreadable
from loki_py.importing.times.stamps import Ints
from loki_py.model.batch import (
    EntryBatch,
    offsets_of,
    within_columns_max,
)
from loki_py.model.labels import LabelSet

LABEL, METADATA = "label:", "metadata:"
LEVEL = f"{METADATA}detected_level"

ENTRY_BYTES_MAX = 100_000
"""The size at which a stack trace continues in a new entry, so that entries stay below
`max_line_size`."""

PARTIAL_NS_MAX = HOUR_NS
"""A partial line is not continued after this long; its writer has probably died."""

TIMES_MAX = 250_000
"""Maximum timestamps that `DistinctTimes` tracks; the least recently seen are
evicted."""


def batches_of(
    frames: Iterable[pl.DataFrame],
    labels: Mapping[str, str],
    given: Mapping[str, str],
    counts: LineCounts,
    *,
    is_live: bool,
) -> Iterator[EntryBatch]:
    """Yield the entries of one source, and add their rows to `counts`.

    Args:
        labels: default labels; a label column overrides them.
        given: labels that override the columns; "" removes a label.
        is_live: the source is a pipe, which cannot be read again.

    Raises: any error of `frames`, after yielding the entries before that point.
    """
    times = DistinctTimes()
    for found in _entries_of(frames, is_live=is_live):
        entries = _trimmed(found, counts) if "rows_count" in found.columns else found
        counts.entries += len(entries)
        if len(entries):
            yield _batch_of(
                entries, times.apart(entries["time"].to_numpy()), labels, given
            )


def _entries_of(
    frames: Iterable[pl.DataFrame], *, is_live: bool
) -> Iterator[pl.DataFrame]:
    """Yield complete entries; each stream's last entry waits for the next frame."""
    pending = pl.DataFrame()
    try:
        for frame in frames:
            if len(frame) and "continues" not in frame.columns:
                yield frame
            elif len(frame) or len(pending):
                new = frame.with_columns(is_new=True, rows_count=pl.lit(1, pl.Int64))
                if "is_partial" not in frame.columns:
                    new = new.with_columns(is_partial=False)
                rows = [each for each in (pending, new.head(len(frame))) if len(each)]
                entries = _joined(pl.concat(rows, how="diagonal"))
                waits = entries["is_last"] & (entries["is_new"] | entries["is_partial"])
                pending = (
                    entries.filter(waits).drop("is_last").with_columns(is_new=False)
                )
                yield entries.filter(~waits)
    except Unreadable as error:
        # After an I/O error or a contradiction, another run can read the pending
        # entries whole, so they are left out. Otherwise the rest is unreadable for
        # good.
        if is_live or not isinstance(error, Contradiction):
            yield pending
        raise
    yield pending


def _trimmed(entries: pl.DataFrame, counts: LineCounts) -> pl.DataFrame:
    """Strip trailing blank lines from entries, and drop entries that become empty."""
    lines, rows = (
        entries["line"].str.strip_chars_end("\n"),
        entries["rows_count"].to_numpy(),
    )
    stripped = (entries["line"].str.len_bytes() - lines.str.len_bytes()).to_numpy()
    is_empty = (lines == "").to_numpy()
    empty = np.where(is_empty, rows, np.minimum(stripped, rows - 1))
    counts.skipped[Skip.EMPTY] += int(empty.sum())
    counts.joined += int((rows - empty - ~is_empty).sum())
    return entries.with_columns(line=lines).filter(~is_empty)


def _joined(rows: pl.DataFrame) -> pl.DataFrame:
    """Join each entry's lines into one row; other columns come from its first row."""
    keys = [name for name in rows.columns if name.startswith(LABEL)]
    is_first = np.zeros(len(rows), np.bool_)
    if keys:
        rows = rows.sort(keys, maintain_order=True)
        is_first[1:] = np.diff(rows.select(pl.struct(keys).rle_id()).to_series()) > 0
    is_first[0] = True
    is_glued = np.append(False, rows["is_partial"].to_numpy()[:-1]) & ~is_first
    is_glued &= (rows["time"].diff().abs() < PARTIAL_NS_MAX).fill_null(True).to_numpy()
    continues = is_glued | (rows["continues"].to_numpy() & ~is_first)
    rows = rows.with_columns(pl.col("time").forward_fill(), continues=False)
    if not continues.any():
        return rows.with_columns(is_last=np.append(is_first[1:], True))
    sizes = rows["line"].str.len_bytes().to_numpy().astype(np.int64) + 1
    continues &= ~_is_overflowing(sizes, continues)
    breaks = pl.Series(["", "\n"]).gather((continues & ~is_glued).astype(np.uint32))
    text = arrow_of(breaks + rows["line"])
    starts = np.flatnonzero(~continues)
    ends = np.append(starts[1:], len(rows))
    offsets = pa.py_buffer(offsets_of(text)[np.append(starts, len(rows))])
    line = pa.LargeStringArray.from_buffers(len(starts), offsets, text.buffers()[2])
    is_last = np.append(is_first[1:], True)[ends - 1]
    return rows[starts].with_columns(
        line=pl.Series(line),
        is_partial=rows["is_partial"].gather(ends - 1),
        is_new=rows["is_new"].gather(ends - 1),
        is_last=is_last,
        rows_count=np.add.reduceat(rows["rows_count"].to_numpy(), starts),
    )


def _is_overflowing(sizes: Ints, continues: np.ndarray) -> np.ndarray:
    """Return a mask of the lines at which a multi-line entry must be split.

    An entry is split whenever its size so far passes a multiple of ENTRY_BYTES_MAX.
    """
    before = np.cumsum(sizes) - sizes
    within = before - np.maximum.accumulate(np.where(continues, 0, before))
    found: np.ndarray = np.diff(within // ENTRY_BYTES_MAX, prepend=0) > 0
    return found


@dataclass(slots=True)
class DistinctTimes:
    """Makes timestamps distinct by adding 1 ns per earlier entry with the same time.

    Equal lines thus stay separate entries, and entries keep their order in the file.
    """

    _times: Ints = field(default_factory=lambda: np.zeros(0, np.int64))  # ascending
    _counts: Ints = field(default_factory=lambda: np.zeros(0, np.int64))
    _seen: Ints = field(default_factory=lambda: np.zeros(0, np.int64))
    _calls: int = 0

    def apart(self, times: Ints) -> Ints:
        order = np.argsort(times, kind="stable")
        distinct, first, counts = np.unique(
            times[order], return_index=True, return_counts=True
        )
        at = np.searchsorted(self._times, distinct)
        is_known = at < len(self._times)
        is_known[is_known] = self._times[at[is_known]] == distinct[is_known]
        before = np.zeros(len(distinct), np.int64)
        before[is_known] = self._counts[at[is_known]]
        steps = np.empty(len(times), np.int64)
        steps[order] = np.arange(len(times)) + np.repeat(before - first, counts)
        self._calls += 1
        self._counts[at[is_known]] += counts[is_known]
        self._seen[at[is_known]] = self._calls
        self._add(at[~is_known], distinct[~is_known], counts[~is_known])
        moved: Ints = times + steps
        return moved

    def _add(self, at: Ints, times: Ints, counts: Ints) -> None:
        self._times = np.insert(self._times, at, times)
        self._counts = np.insert(self._counts, at, counts)
        self._seen = np.insert(self._seen, at, self._calls)
        if len(self._times) > TIMES_MAX:
            stays = self._seen >= np.median(self._seen)
            self._times, self._counts = self._times[stays], self._counts[stays]
            self._seen = self._seen[stays]


def _batch_of(
    entries: pl.DataFrame,
    times: Ints,
    labels: Mapping[str, str],
    given: Mapping[str, str],
) -> EntryBatch:
    own = entries.select(pl.col(f"^{LABEL}.*$"))
    stream, rows = np.zeros(len(entries), np.uint32), [dict[str, str | None]()]
    if own.width:
        distinct = own.unique(maintain_order=True)
        numbered = distinct.with_row_index("number")
        found = own.join(numbered, own.columns, nulls_equal=True, maintain_order="left")
        stream, rows = found["number"].to_numpy(), distinct.to_dicts()
    streams = []
    for row in rows:
        found_labels = {k.removeprefix(LABEL): v for k, v in row.items() if v}
        pairs = {**labels, **found_labels, **given}
        streams.append(LabelSet.of({k: v for k, v in pairs.items() if v}))
    metadata = {
        name.removeprefix(METADATA): arrow_of(entries[name])
        for name in entries.columns
        if name.startswith(METADATA) and entries[name].null_count() < len(entries)
    }
    batch = EntryBatch(streams, stream, times, arrow_of(entries["line"]), metadata)
    return within_columns_max(batch)


def arrow_of(texts: pl.Series) -> pa.LargeStringArray:
    return texts.rechunk().to_arrow(compat_level=pl.CompatLevel.oldest())
