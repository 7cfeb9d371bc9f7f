"""The streams of one tenant in an ingester, as a struct of arrays.

A stream's `ref` is its row in every array. The refs of removed streams are reused once
nothing refers to them. Pure: callers supply the clock.
"""

from collections.abc import Iterable, Sequence
from itertools import repeat
from operator import attrgetter
from typing import cast

import numpy as np
import numpy.typing as npt

from loki_py.base.time_units import NS_PER_S
from loki_py.index.postings import LabelIndex
from loki_py.ingester.head.stream_slots import (
    NEVER_NS,
    NO_SLOT,
    StreamSlots,
    grow_columns,
)
from loki_py.model.batch import Timestamps
from loki_py.model.labels import LabelSet, token_of
from loki_py.model.matchers import Conditions
from loki_py.model.stream_list import LISTED_MIN, StreamList

_FIRST_CAPACITY = 64

WIDEST_NS = 10 * NS_PER_S
"""How long the label with the most values is cached."""

LISTED_CHARS_MIN = 1 << 20
"""Fewer than LISTED_MIN streams become a `StreamList` if their labels are this long."""

Refs = npt.NDArray[np.uint32]


class TenantStreams:
    """A tenant's label sets, the inverted index over them, and per-stream state.

    The per-stream attributes are arrays indexed by stream ref.

    Attributes:
        newest_ns: the newest timestamp ever appended to each stream.
        oldest_ns: the oldest timestamp ever appended to each stream.
        slot: each stream's row in `slots`, which all tenants share.
        recovered_ns: the wall-clock time at which startup finished loading the streams
            on disk.
        use_counts: how many heads and block files hold entries of each stream.
        fingerprints: the fingerprint of each stream's label set.
        ring_tokens: each stream's ring token; -1 until it is first needed.
        removals: how many streams were removed so far; each removal frees a ref for
            reuse.
    """

    def __init__(self, slots: StreamSlots) -> None:
        self.slots = slots
        self.labels: list[LabelSet | None] = []
        self.index = LabelIndex()
        self._slots: dict[str, int] = {}  # by canonical text
        self._free: list[int] = []
        self.removals = 0
        self._listed = 0, np.zeros(0, np.uint32), StreamList.of(())
        self.newest_ns = np.full(_FIRST_CAPACITY, NEVER_NS, np.int64)
        self.oldest_ns = np.full(_FIRST_CAPACITY, -NEVER_NS - 1, np.int64)
        self.slot = np.zeros(_FIRST_CAPACITY, np.intp)
        self.recovered_ns = 0
        self._widest = NEVER_NS, "", 0
        self.use_counts = np.zeros(_FIRST_CAPACITY, np.int32)
        self.fingerprints = np.zeros(_FIRST_CAPACITY, np.uint64)
        self.ring_tokens = np.zeros(_FIRST_CAPACITY, np.int64)

    def __len__(self) -> int:
        return len(self._slots)

    @property
    def capacity(self) -> int:
        """One more than the largest ref ever assigned."""
        return len(self.labels)

    def find_slots(self, texts: Iterable[str]) -> list[int]:
        """Return the slots of streams by canonical text; NO_SLOT for unknown ones."""
        return list(map(self._slots.get, texts, repeat(NO_SLOT)))

    def add_all(self, labels: Sequence[LabelSet], *, now_ns: int) -> list[int]:
        """Add streams, which must be new and distinct; return their refs."""
        reused = [self._free.pop() for _ in range(min(len(self._free), len(labels)))]
        first = len(self.labels)
        refs = [*reused, *range(first, first + len(labels) - len(reused))]
        for ref, each in zip(reused, labels, strict=False):
            self.labels[ref] = each
        self.labels += labels[len(reused) :]
        grow_columns(self, len(self.labels))
        count_before, slots = len(self), self.slots.add(refs, now_ns=now_ns)
        self._slots.update(zip([each.text for each in labels], slots, strict=True))
        assert len(self) == count_before + len(refs), "stream already exists"
        self.index.add_all(refs, labels)
        rows = np.array(refs, np.intp)
        self.slot[rows] = slots
        self.newest_ns[rows] = NEVER_NS
        self.oldest_ns[rows] = -NEVER_NS - 1
        self.use_counts[rows] = 0
        self.ring_tokens[rows] = -1
        self.fingerprints[rows] = [each.fingerprint for each in labels]
        return refs

    def slots_of(self, texts: Sequence[str], *, now_ns: int) -> list[int]:
        """Return the slots of streams by canonical text, adding those that are new."""
        slots = self.find_slots(texts)
        if NO_SLOT not in slots:
            return slots
        new = dict.fromkeys(text for text in texts if text not in self._slots)
        self.add_all(list(map(LabelSet.of_text, new)), now_ns=now_ns)
        return self.find_slots(texts)

    def refs_of(self, texts: Sequence[str], *, now_ns: int) -> Refs:
        """Like `slots_of`, but return the refs."""
        slots = self.slots_of(texts, now_ns=now_ns)
        return self.slots.ref[slots]

    def unused(self, *, appended_before_ns: int) -> list[int]:
        """Return the refs of idle streams that no head or block file holds."""
        slots = self.slot[: self.capacity]
        is_idle = self.slots.appended_ns[slots] < appended_before_ns
        is_idle &= (self.use_counts[: self.capacity] == 0) & (slots != NO_SLOT)
        refs: list[int] = np.flatnonzero(is_idle).tolist()
        return refs

    def remove(self, refs: Sequence[int]) -> None:
        for ref in refs:
            labels = self.labels[ref]
            assert labels is not None
            self.slots.remove(self._slots.pop(labels.text))
            self.index.remove(ref)
            self.labels[ref], self.slot[ref] = None, NO_SLOT
        self._free += refs
        self.removals += len(refs)

    def active(self, *, appended_since_ns: int) -> npt.NDArray[np.bool_]:
        """Return a mask of the streams that had an append since `appended_since_ns`.

        The mask is indexed by ref. Backfills do not count as appends. Files do not
        record which entries were backfilled, so a stream recovered from disk is active
        only if its newest timestamp is recent too.
        """
        appended_ns = self.slots.appended_ns[self.slot[: self.capacity]]
        active = appended_ns >= appended_since_ns
        if appended_since_ns <= self.recovered_ns:
            is_recent = self.newest_ns[: self.capacity] >= appended_since_ns
            active &= is_recent | (appended_ns > self.recovered_ns)
        if self._free:
            active[self._free] = False
        return active

    def widest_label(self, *, appended_since_ns: int) -> tuple[str, int]:
        """Return the label with the most values among active streams, and how many."""
        if not self._widest[0] <= appended_since_ns < self._widest[0] + WIDEST_NS:
            refs = np.flatnonzero(self.active(appended_since_ns=appended_since_ns))
            counts = self.index.value_counts(refs.astype(np.uint32))
            name = max(counts, key=counts.__getitem__, default="")
            self._widest = appended_since_ns, name, counts.get(name, 0)
        return self._widest[1:]

    def deactivate(self, *, appended_since_ns: int, appended_before_ns: int) -> int:
        """Make the active streams without a later append idle; return their count."""
        active = self.active(appended_since_ns=appended_since_ns)
        slots = self.slot[: self.capacity][active]
        slots = slots[self.slots.appended_ns[slots] < appended_before_ns]
        self.slots.appended_ns[slots] = appended_since_ns - 1
        self._widest = NEVER_NS, "", 0
        return len(slots)

    def ring_tokens_of(
        self, tenant: str, refs: npt.NDArray[np.intp]
    ) -> npt.NDArray[np.uint32]:
        """Return the ring tokens of these existing streams; each is computed once."""
        new = refs[self.ring_tokens[refs] < 0]
        labels = cast("list[LabelSet]", self.labels)
        self.ring_tokens[new] = [token_of(tenant, labels[ref]) for ref in new.tolist()]
        return self.ring_tokens[refs].astype(np.uint32)

    def select(self, matchers: Conditions, *, start_ns: int, end_ns: int) -> Refs:
        """Return the refs of matching streams that overlap [start_ns, end_ns)."""
        refs = self.index.select(matchers)
        return self.in_time(refs, start_ns=start_ns, end_ns=end_ns)

    def in_time(self, refs: Refs, *, start_ns: int, end_ns: int) -> Refs:
        """Return those of the ascending refs that overlap [start_ns, end_ns)."""
        rows = slice(len(refs)) if len(refs) == self.capacity else refs.astype(np.intp)
        touching = (self.newest_ns[rows] >= start_ns) & (self.oldest_ns[rows] < end_ns)
        return refs if touching.all() else refs[touching]

    def select_held(self, matchers: Conditions, *, start_ns: int, end_ns: int) -> Refs:
        """Like `select`, without streams whose entries have all left the ingester.

        Only the object store knows whether such streams still exist.
        """
        refs = self.select(matchers, start_ns=start_ns, end_ns=end_ns)
        is_held = self.use_counts[refs] > 0
        return refs if is_held.all() else refs[is_held]

    def labels_of(self, refs: Refs) -> Sequence[LabelSet]:
        """Return the label sets of these existing streams, in the order of `refs`.

        The latest large result is cached, together with the label columns that queries
        built from it. Workers get such a list only once.
        """
        removals, last, listed = self._listed
        is_alike = removals == self.removals and len(last) == len(refs) > 0
        if is_alike and np.array_equal(last, refs):
            return listed
        labels = cast("list[LabelSet]", self.labels)
        found = tuple([labels[ref] for ref in refs.tolist()])
        texts = map(attrgetter("text"), found)
        if len(found) < LISTED_MIN and sum(map(len, texts)) < LISTED_CHARS_MIN:
            return found
        listed = StreamList.of(found, is_reused=True)
        self._listed = self.removals, refs, listed
        return listed

    def note_times(
        self, refs: Refs, oldest_ns: Timestamps, newest_ns: Timestamps
    ) -> None:
        """Widen the streams' time bounds; refs may repeat."""
        np.minimum.at(self.oldest_ns, refs, oldest_ns)
        np.maximum.at(self.newest_ns, refs, newest_ns)
