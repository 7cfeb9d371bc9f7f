"""Write sorted rows to packs, with one open pack per time span. Blocking."""

from bisect import bisect
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import BinaryIO

import numpy as np

from loki_py.chunks.pack.writer import ByteSink, PackWriter
from loki_py.index.files import PackEntry
from loki_py.model.batch import EntryBatch, Rows

COLUMN_CHUNKS_MAX = 50_000
"""A new pack is started after this many Parquet column chunks, because each takes 1 KB
of a querier's memory."""

type NewWriter = Callable[[ByteSink], PackWriter]
type Upload = Callable[[Path, int], str]
"""Stores a pack, given its file and a timestamp of its day; returns its key."""


@dataclass(slots=True)
class _OpenPack:
    path: Path
    file: BinaryIO
    writer: PackWriter


@dataclass(slots=True)
class SpanPacks:
    """Writes sorted rows to packs; each pack holds rows of only one time span.

    Attributes:
        folder: where packs are written before their upload.
        cuts_ns: where each time span but the first begins, ascending.
        pack_bytes: size at which a pack is closed.
    """

    folder: Path
    new_writer: NewWriter
    upload: Upload
    cuts_ns: Sequence[int]
    pack_bytes: int
    entries: list[PackEntry] = field(default_factory=list)
    _open: dict[int, _OpenPack] = field(default_factory=dict)

    def append(self, batch: EntryBatch, slices: Rows) -> None:
        """Write the rows, each to the pack of its span; see `PackWriter.append`."""
        if not len(batch):
            return
        times = batch.timestamp_ns
        first, last = (bisect(self.cuts_ns, t) for t in (times.min(), times.max()))
        if first == last:
            self._append(first, batch, slices)
            return
        span = np.searchsorted(self.cuts_ns, times, "right")
        for each in np.unique(span).tolist():
            self._append(each, batch.filter(span == each), slices[span == each])

    def close(self) -> None:
        """Finish all packs and add them to `entries`."""
        for span in list(self._open):
            self._finish(span)

    def abandon(self) -> None:
        """Remove the files of packs that were not finished."""
        for pack in self._open.values():
            pack.file.close()
            pack.path.unlink(missing_ok=True)

    def _append(self, span: int, batch: EntryBatch, slices: Rows) -> None:
        pack = self._open.get(span)
        if pack is None:
            path = self.folder / f"{span}.parquet"
            file = path.open("wb")
            pack = self._open[span] = _OpenPack(path, file, self.new_writer(file))
        pack.writer.append(batch, slices)
        is_wide = pack.writer.column_chunks_count >= COLUMN_CHUNKS_MAX
        if is_wide or pack.file.tell() >= self.pack_bytes:
            self._finish(span)

    def _finish(self, span: int) -> None:
        pack = self._open[span]
        summary = pack.writer.close()
        pack.file.close()
        key = self.upload(pack.path, summary.chunks["through"][0])
        pack.path.unlink()
        del self._open[span]
        self.entries.append(
            PackEntry(
                key,
                summary.object_bytes,
                summary.footer_bytes,
                summary.sha256,
                summary.chunks,
            )
        )
