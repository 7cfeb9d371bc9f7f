"""Replay the WAL at startup, except for the segments that block files cover.

Blocking; runs on a pool thread before the ingester serves. The lines of large pushes
stay in the mapped segments until they are cut. Memory stays bounded, because full heads
are sealed as in normal operation, with the same limit on sealed generations.
"""

from collections.abc import Callable, Iterable
from dataclasses import dataclass
from pathlib import Path

import numpy as np

from loki_py.ingester.blocks.store import LocalFile
from loki_py.ingester.head.generation import Generation, IngesterState
from loki_py.ingester.head.stream_slots import NO_SLOT, Slots, grown
from loki_py.ingester.wal.old_records import EntriesRecord, SeriesRecord
from loki_py.ingester.wal.replay import Replayed
from loki_py.ingester.wal.segment_file import (
    ExpectedSegments,
    delete_covered,
    is_covered,
    journal_name_of,
)
from loki_py.model.batch import EntryBatch
from loki_py.model.group_batch import GroupBatch
from loki_py.model.segment_refs import SegmentRef

UNCUT_HEADS_MAX = 2
"""The multiple of `head_bytes_max` at which replay seals a generation mid-segment.

Normally replay seals only between WAL segments. A segment large enough to reach this
limit was written with different settings.
"""

_NO_SLOTS = np.zeros(0, np.intp)


def delete_cut_segments(wal_folder: Path, files: Iterable[LocalFile]) -> None:
    """Delete the WAL segments that an intact block file lists, to skip their replay.

    Such segments exist only after a crash right after a cut, or in a backup.
    One that has vanished since its cut is no loss. Raises: OSError.
    """
    vanished = ExpectedSegments(wal_folder).vanished()
    for local in files:
        refs = [
            ref
            for ref in local.file.header.segments
            if is_covered(wal_folder, ref)
            or journal_name_of(ref.number, ref.seed) in vanished
        ]
        if refs and local.file.is_intact():
            delete_covered(wal_folder, refs)


@dataclass(slots=True)
class Replay:
    """Rebuilds the heads from WAL records.

    Attributes:
        state: its open generation is replaced by the result of `full`.
        full: seals a full generation and returns the next one. Generations normally end
            at a segment boundary, so that the segment need not be replayed again.
        entries: entries replayed.
        orphans: entries that were dropped because their series record was damaged.
    """

    state: IngesterState
    head_bytes_max: int
    full: Callable[[Generation], Generation]
    now_ns: int
    entries: int = 0
    orphans: int = 0

    def run(self, records: Iterable[Replayed]) -> Generation:
        """Replay the records in order; return the open generation."""
        state = self.state
        slots: dict[str, Slots] = {}  # by tenant and ref of the segment's old records
        began_in = None  # the generation with the first entries of the segment
        for record in records:
            if isinstance(record, SegmentRef):
                last = state.open
                is_whole = record.crc is None and (began_in or last) is last
                (last.segments if is_whole else last.partial_segments).append(record)
                slots, began_in = {}, None
            elif isinstance(record, SeriesRecord):
                self._add_series(record, slots)
            else:
                heads = 1 if began_in is None else UNCUT_HEADS_MAX
                if state.open.bytes >= heads * self.head_bytes_max:
                    state.open = self.full(state.open)
                began_in = began_in or state.open
                if isinstance(record, GroupBatch):
                    self._add_group(record)
                else:
                    self._add_entries(record, slots.get(record.tenant, _NO_SLOTS))
        for tenant in state.tables:
            state.indexed_table_of(tenant)  # `active` needs the newest timestamps
        return state.open

    def _add_group(self, group: GroupBatch) -> None:
        texts = [labels.text for labels in group.rows.streams]
        slots: list[int] = []
        for tenant, start, end in group.stream_spans():
            table = self.state.table_of(tenant)
            slots += table.slots_of(texts[start:end], now_ns=self.now_ns)
        self._append(group, np.array(slots, np.intp).take(group.rows.stream))

    def _add_series(self, record: SeriesRecord, slots: dict[str, Slots]) -> None:
        known = slots.get(record.tenant, _NO_SLOTS)
        highest = int(record.ref.max(initial=0))
        if highest >= len(known):
            known = grown(known, max(highest + 1, 2 * len(known)), NO_SLOT)
        table = self.state.table_of(record.tenant)
        known[record.ref] = table.slots_of(record.labels, now_ns=self.now_ns)
        slots[record.tenant] = known

    def _add_entries(self, record: EntriesRecord, known: Slots) -> None:
        in_range = record.ref < len(known)
        slots = np.full(len(record.ref), NO_SLOT, np.intp)
        slots[in_range] = known[record.ref[in_range]]
        is_known = slots != NO_SLOT
        self.orphans += int(np.count_nonzero(~is_known))
        columns = record.timestamp_ns, record.line, record.metadata
        batch = EntryBatch((), record.ref, *columns, record.metadata_rest)
        group = GroupBatch.of_tenant(record.tenant, batch.filter(is_known))
        self._append(group, slots[is_known])

    def _append(self, group: GroupBatch, slots: Slots) -> None:
        """Add a group to the heads, given the slot of each row's stream."""
        if len(slots):
            known = self.state.slots
            np.maximum.at(known.window_end_ns, slots, group.rows.timestamp_ns)
            known.appended_ns[slots] = self.now_ns
            self.state.append(group, known.ref[slots], now_ns=self.now_ns)
            self.entries += len(slots)
