"""Read the rows of some packs, and write them again as new packs. Blocking.

Duplicates and removed entries are dropped on the way.
"""

import contextlib
from collections import Counter
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from itertools import pairwise
from pathlib import Path

import numpy as np

from loki_py.chunks.pack_format import MERGED_ROW_GROUP_BYTES
from loki_py.chunks.pack_reader import Pack, PackPart
from loki_py.chunks.pack_writer import PackWriter
from loki_py.chunks.promoted_fields import FieldFinder, usual_fields
from loki_py.chunks.sorting import sort_and_deduplicate
from loki_py.compaction.merge import Key, merged
from loki_py.compaction.output import SpanPacks, Upload
from loki_py.compaction.plan import Merge, StoredPack
from loki_py.config.units import DAY_NS
from loki_py.errors import CorruptData, ObjectNotFound
from loki_py.index.files import PackEntry
from loki_py.logql.stages.promoted import StageParser
from loki_py.model.batch import EntryBatch
from loki_py.model.labels import LabelSet
from loki_py.model.removals import StreamRemovals
from loki_py.model.scan import TIMES_ONLY, Columns
from loki_py.storage.abc import ObjectStore
from loki_py.storage.packs import open_pack

HELD_BYTES = 24 << 20
"""Approximate memory for all input packs; at least a row group of each is held."""


class PackDamaged(CorruptData):
    """A pack is missing or cannot be read; the arguments are message and key."""

    def __str__(self) -> str:
        return str(self.args[0])

    @property
    def key(self) -> str:
        return str(self.args[1])


@dataclass(slots=True)
class Rewriter:
    """Rewrites packs of one tenant.

    Attributes:
        folder: where packs are written before their upload.
        streams: the label sets that chunks and `removals` refer to by number.
        pack_bytes: compressed size of a new pack.
        rows, duplicates, removed: rows written so far, and dropped for either reason.
    """

    store: ObjectStore
    tenant: str
    writer: str
    folder: Path
    upload: Upload
    streams: Sequence[LabelSet]
    removals: StreamRemovals
    pack_bytes: int
    rows: int = 0
    duplicates: int = 0
    removed: int = 0

    def days_of(self, pack: StoredPack) -> set[int]:
        """Return the UTC days, counted from 1970, on which the pack has entries.

        Raises: PackDamaged, Unavailable.
        """
        chunks, days = pack.chunks, set[int]()
        with _naming(pack):
            opened = open_pack(self.store, pack.ref)
            parts = opened.footer.select(
                chunks["stream"].to_numpy(),
                chunks["row_first"].to_numpy(),
                chunks["rows"].to_numpy(),
                start_ns=int(pack.runs.min_ns.min()),
                end_ns=int(pack.runs.max_ns.max()) + 1,
            )
            for some in _pieces_of(parts, HELD_BYTES):
                times = opened.read(some, TIMES_ONLY, self.streams).timestamp_ns
                days.update(np.unique(times // DAY_NS).tolist())
        return days

    def rewrite(self, merge: Merge) -> list[PackEntry]:
        """Write the new packs of one merge.

        Raises: PackDamaged, Unavailable, OSError.
        """
        opened = []
        for pack in merge.packs:
            with _naming(pack):
                opened.append(open_pack(self.store, pack.ref))
        footers = [pack.footer for pack in opened]
        fields: Counter[str] = Counter()
        for footer in footers:
            fields.update(dict.fromkeys(footer.fields.columns, footer.rows))
        text_fields = {footer.fields.text_field for footer in footers}
        rows = sum(pack.rows for pack in merge.packs)
        finder = FieldFinder(StageParser(), usual_fields(fields, rows))
        output = SpanPacks(
            self.folder,
            lambda sink: PackWriter(
                sink,
                tenant=self.tenant,
                writer=self.writer,
                metadata_names=sorted({n for f in footers for n in f.metadata_names}),
                has_rest=any(footer.has_rest for footer in footers),
                is_merged=True,
                row_group_bytes=MERGED_ROW_GROUP_BYTES,
                text_field=next(iter(text_fields)) if len(text_fields) == 1 else "",
            ),
            self.upload,
            span_ns=merge.span_ns,
            pack_bytes=self.pack_bytes,
        )
        piece_bytes = HELD_BYTES // (2 * merge.files_count)
        runs = [
            _PackRun(self.streams, *each, merge, piece_bytes, finder)
            for each in zip(merge.packs, opened, strict=True)
        ]
        try:
            for step in merged(runs, ahead_bytes=piece_bytes):
                output.append(self._without_removed(step))
            output.close()
        finally:
            output.abandon()
        return output.entries

    def _without_removed(self, step: EntryBatch) -> EntryBatch:
        batch, duplicates = sort_and_deduplicate(step)
        self.duplicates += duplicates
        if self.removals.removals:
            kept = batch.filter(self.removals.kept(batch))
            self.removed += len(batch) - len(kept)
            batch = kept
        self.rows += len(batch)
        return batch


@contextlib.contextmanager
def _naming(pack: StoredPack) -> Iterator[None]:
    """Turn errors about a pack into PackDamaged."""
    key = pack.ref.key
    try:
        yield
    except ObjectNotFound as error:
        raise PackDamaged(f"pack {key} is missing", key) from error
    except CorruptData as error:
        raise PackDamaged(f"pack {key} cannot be read: {error}", key) from error


@dataclass(frozen=True, slots=True)
class _PackRun:
    """The rows of one pack in the time of a merge, read some row groups at a time."""

    streams: Sequence[LabelSet]
    pack: StoredPack
    opened: Pack
    merge: Merge
    piece_bytes: int
    finder: FieldFinder

    @property
    def first(self) -> Key:
        chunks = self.pack.chunks
        return int(chunks["stream"][0]), int(chunks["from"][0])

    def pieces(self) -> Iterator[EntryBatch]:
        """Yield the rows."""
        pack, chunks = self.opened, self.pack.chunks
        with _naming(self.pack):
            parts = pack.footer.select(
                chunks["stream"].to_numpy(),
                chunks["row_first"].to_numpy(),
                chunks["rows"].to_numpy(),
                start_ns=self.merge.start_ns,
                end_ns=self.merge.end_ns,
            )
        for some in _pieces_of(parts, self.piece_bytes):
            fields = self.finder.stored_in(pack.footer.fields)
            with _naming(self.pack):
                batch = pack.read(
                    some, Columns(fields=fields), self.streams, coded=True
                )
            if len(batch):
                yield batch if fields else self.finder.added_to(batch)


def _pieces_of(
    parts: Sequence[PackPart], piece_bytes: int
) -> Iterator[Sequence[PackPart]]:
    """Yield groups of neighbouring parts with about this many bytes of lines."""
    if not parts:
        return
    ends = np.cumsum([part.line_bytes_max for part in parts])
    cuts = np.flatnonzero(np.diff(ends // max(piece_bytes, 1))) + 1
    edges = [0, *cuts.tolist(), len(parts)]
    for start, end in pairwise(edges):
        yield parts[start:end]
