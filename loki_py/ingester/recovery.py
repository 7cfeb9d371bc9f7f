"""Replay the WAL at startup, except for the segments that block files cover.

Blocking; runs on a worker thread before the ingester serves. Lines are not copied: they
stay in the mapped segments until they are cut. Memory stays bounded, because full heads
are sealed as in normal operation, with the same limit on sealed generations.
"""

from collections.abc import Callable, Iterable
from dataclasses import dataclass
from pathlib import Path

import numpy as np

from loki_py.ingester.blockstore import LocalFile
from loki_py.ingester.generation import Generation
from loki_py.ingester.head import runs_of
from loki_py.ingester.stream_table import Refs, TenantStreams, grown
from loki_py.ingester.wal.records import EntriesRecord, SeriesRecord
from loki_py.ingester.wal.replay import Replayed
from loki_py.ingester.wal.segment_file import delete_covered, is_covered
from loki_py.model.batch import EntryBatch

UNCUT_HEADS_MAX = 2
"""The multiple of `head_bytes_max` at which replay seals a generation mid-segment.

Normally replay seals only between WAL segments. A segment large enough to reach this
limit was written with different settings.
"""

_UNKNOWN = np.iinfo(np.uint32).max


def delete_cut_segments(wal_folder: Path, files: Iterable[LocalFile]) -> None:
    """Delete the WAL segments that an intact block file lists, to skip their replay.

    Such segments exist only after a crash right after a cut, or in a backup.
    Raises: OSError.
    """
    for local in files:
        refs = [
            ref for ref in local.file.header.segments if is_covered(wal_folder, ref)
        ]
        if refs and local.file.is_intact():
            delete_covered(wal_folder, refs)


@dataclass(slots=True)
class Replay:
    """Rebuilds the heads from WAL records.

    Attributes:
        generation: the open generation; it is replaced by the result of `full`.
        full: seals a full generation and returns the next one. Generations normally end
            at a segment boundary, so that the segment need not be replayed again.
        entries: entries replayed.
        orphans: entries that were dropped because their series record was damaged.
    """

    generation: Generation
    tables: dict[str, TenantStreams]
    head_bytes_max: int
    full: Callable[[Generation], Generation]
    now_ns: int
    entries: int = 0
    orphans: int = 0

    def run(self, records: Iterable[Replayed]) -> Generation:
        """Replay the records in order; return the open generation."""
        refs: dict[str, Refs] = {}
        began_in = None  # the generation with the first entries of the segment
        for record in records:
            if isinstance(record, SeriesRecord):
                self._add_series(record, refs)
            elif isinstance(record, EntriesRecord):
                heads = 1 if began_in is None else UNCUT_HEADS_MAX
                if self.generation.bytes >= heads * self.head_bytes_max:
                    self.generation = self.full(self.generation)
                began_in = began_in or self.generation
                self._add_entries(record, refs)
            else:
                last = self.generation
                is_whole = record.crc is None and (began_in or last) is last
                (last.segments if is_whole else last.partial_segments).append(record)
                refs, began_in = {}, None
        return self.generation

    def _add_series(self, record: SeriesRecord, refs: dict[str, Refs]) -> None:
        """Map the WAL segment's refs to refs in the tenant's stream table."""
        table = self.tables.setdefault(record.tenant, TenantStreams())
        known = refs.get(record.tenant, np.zeros(0, np.uint32))
        highest = int(record.ref.max(initial=0))
        if highest >= len(known):
            known = grown(known, max(highest + 1, 2 * len(known)), _UNKNOWN)
        known[record.ref] = table.refs_of(record.labels, now_ns=self.now_ns)
        refs[record.tenant] = known

    def _add_entries(self, record: EntriesRecord, refs: dict[str, Refs]) -> None:
        known = refs.get(record.tenant, np.zeros(0, np.uint32))
        in_range = record.ref < len(known)
        placed = np.full(len(record.ref), _UNKNOWN, np.uint32)
        placed[in_range] = known[record.ref[in_range]]
        batch = EntryBatch(
            (),
            placed,
            record.timestamp_ns,
            record.line,
            record.metadata,
            record.metadata_rest,
        )
        is_known = placed != _UNKNOWN
        self.orphans += int(np.count_nonzero(~is_known))
        batch = batch.filter(is_known)
        if not len(batch):
            return
        table = self.tables[record.tenant]
        runs = runs_of(batch.stream, batch.timestamp_ns)
        self.generation.append(record.tenant, batch, runs, table, now_ns=self.now_ns)
        table.appended_ns[runs.ref] = self.now_ns
        self.entries += len(batch)
