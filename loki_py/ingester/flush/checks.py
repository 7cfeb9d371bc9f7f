"""Find out whether the object store still has a flush whose block files are local.

Usually its packs and its index file are there. If not, a merge may have replaced them,
and a finished merge leaves no record of its sources. So the entries themselves are then
looked up in the tenant's packs, by their hashes.

Blocking. It only reads, for the ingester and for `loki-py verify`.
"""

from collections.abc import Collection, Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from posixpath import commonpath
from typing import NamedTuple

import numpy as np
import polars as pl

from loki_py.base.runtime.checkpoints import checkpoint
from loki_py.base.runtime.clock import Clock
from loki_py.base.time_units import DAY_NS
from loki_py.chunks.pack.reader import row_read
from loki_py.chunks.pack.selection import PackSelection
from loki_py.config.limits import Overrides
from loki_py.deletion.removals import Removals, Removed
from loki_py.errors import CorruptData, ObjectNotFound
from loki_py.index.files import PackRef, decode_index_file
from loki_py.ingester.blocks.store import HotFlush
from loki_py.ingester.head.fragments import FIRST_NS, LAST_NS
from loki_py.model.batch import EntryBatch, Timestamps
from loki_py.model.object_keys import day_prefix
from loki_py.model.tombstones import Mask, Tombstones
from loki_py.scan import digests
from loki_py.scan.spec import Columns
from loki_py.storage.abc import ObjectStore
from loki_py.storage.confirmed import read_listed
from loki_py.storage.inventory import keys_of
from loki_py.storage.packs import open_pack

LOOKUPS_MAX = 4
"""In a quick check, more keys than this are looked for in a listing first."""

_PARQUET_END = b"PAR1"

READ_BYTES = 8 << 20
"""How many bytes of a pack's lines are compared at a time."""


@dataclass(frozen=True, slots=True)
class Verdicts:
    """What became of flushes that lack an object; the others have all their packs.

    Attributes:
        removed: what may be gone on purpose, and must not be uploaded again.
        replaced: the ULIDs of the flushes whose remaining entries are in other packs.
        lost: a missing object of each flush that must be uploaded again, by ULID.
        useless: the missing or cut packs that no index file of a merge lists.
        spared: those of them whose flush is `replaced`, and has no index file either.
    """

    removed: Removed
    replaced: set[str] = field(default_factory=set)
    lost: dict[str, str] = field(default_factory=dict)
    useless: set[str] = field(default_factory=set)
    spared: set[str] = field(default_factory=set)


class _IndexSummary(NamedTuple):
    """An index file, with the oldest and the newest timestamp of each pack."""

    replaces: Sequence[str]
    packs: dict[PackRef, tuple[int, int]]


@dataclass(frozen=True, slots=True)
class FlushChecks:
    """All methods may raise Unavailable."""

    store: ObjectStore
    removals: Removals
    overrides: Overrides
    clock: Clock

    def absent(self, keys: Collection[str], *, is_quick: bool = False) -> set[str]:
        """Return the missing or cut objects; all keys are of one tenant and kind."""
        unseen = set(keys)
        if is_quick and len(unseen) > LOOKUPS_MAX:
            folder = commonpath(sorted(unseen))
            unseen.difference_update(self.store.list(f"{folder}/"))
        return {key for key in sorted(unseen) if not self._has_end(key)}

    def _has_end(self, key: str) -> bool:
        length = len(_PARQUET_END)
        try:
            file = self.store.open_input(key)
            size = file.size()
            return size > length and file.read_at(length, size - length) == _PARQUET_END
        except ObjectNotFound:
            return False

    def incomplete(
        self,
        flushes: Sequence[HotFlush],
        *,
        indexed: Collection[str] = (),
        is_quick: bool = False,
    ) -> list[HotFlush]:
        """Return those of one tenant's flushes that lack an object.

        Args:
            indexed: the ULIDs of flushes whose index file need not be looked up.
            is_quick: whether it is enough that an object is listed.
        """
        records = [each.record for each in flushes]
        packs = [key for record in records for key in record.packs]
        index = [record.index_key for record in records if record.ulid not in indexed]
        absent = self.absent(packs, is_quick=is_quick)
        absent |= self.absent(index, is_quick=is_quick)
        return [each for each in flushes if not absent.isdisjoint(each.record.keys)]

    def judge(self, tenant: str, flushes: Sequence[HotFlush]) -> Verdicts:
        """Decide whether each of the `incomplete` flushes was merged or lost."""
        # The compactor deletes index files first. So an index file that is listed after
        # its pack was missing is no leftover of a merge.
        absent = self.absent([key for each in flushes for key in each.record.packs])
        index = self._index_of(tenant, flushes)
        packs = {
            ref: span for file in index.values() for ref, span in file.packs.items()
        }
        readable = {ref.key for ref in packs} - absent
        live = index.keys() - {key for file in index.values() for key in file.replaces}
        removed = self.removals.of_tenant(
            self.store,
            tenant,
            self.overrides.limits_of(tenant),
            now_ns=self.clock.now_ns(),
        )
        gone = [each for each in flushes if not readable.issuperset(each.record.packs)]
        others = index.keys() - {each.record.index_key for each in flushes}
        kept = {ref.key for key in others for ref in index[key].packs}
        verdicts = Verdicts(removed, useless=absent - kept)
        search = _EntrySearch(gone, removed)
        for ref, span in reversed(packs.items()):
            with suppress(CorruptData, ObjectNotFound):
                search.look_in(self.store, ref, span)
        for number, (record, _) in enumerate(gone):
            if record.index_key in live or search.lacks(number):
                lacking = absent.intersection(record.packs) or {record.index_key}
                verdicts.lost[record.ulid] = min(lacking)
            else:
                verdicts.replaced.add(record.ulid)
                if record.index_key not in index:
                    verdicts.spared.update(verdicts.useless & {*record.packs})
        return verdicts

    def _index_of(
        self, tenant: str, flushes: Sequence[HotFlush]
    ) -> dict[str, _IndexSummary]:
        """Return the index files that may list entries of the flushes."""
        files = (local.file for each in flushes for local in each.files)
        oldest_ns = min(file.extent(tenant).min_ns for file in files)
        first_key = day_prefix(tenant, "index", oldest_ns - DAY_NS)

        def listing() -> Iterator[str]:
            return (k for k in keys_of(self.store, tenant, "index") if k >= first_key)

        return read_listed(listing, self._summary_of)

    def _summary_of(self, key: str) -> _IndexSummary:
        try:
            file = decode_index_file(self.store.get(key))
        except CorruptData:
            return _IndexSummary((), {})
        bounds = pl.col("from").min(), pl.col("through").max()
        rows = file.chunks.group_by("pack").agg(*bounds).sort("pack").iter_rows()
        packs = {file.packs[number]: (first, last) for number, first, last in rows}
        return _IndexSummary(file.replaces, packs)


class _EntrySearch:
    """The entries of some flushes, and which of them were found in a pack.

    It needs about 40 bytes for an entry, and the hot tier's size bounds their number.
    """

    def __init__(self, flushes: Sequence[HotFlush], removed: Removed) -> None:
        self._of_flushes: list[list[digests.Keys]] = []
        keys, times = [np.zeros(0, np.uint64)], [np.zeros(0, np.int64)]
        for flush in flushes:
            first = len(keys)
            for batch in _batches_of(flush, removed.of_flush(flush.record.ulid)):
                keys.append(digests.keys_of(batch))
                times.append(batch.timestamp_ns)
            self._of_flushes.append(keys[first:])
        self._keys = np.unique(np.concatenate(keys))
        self._times_ns = np.unique(np.concatenate(times))
        self._is_found = np.zeros(len(self._keys), np.bool_)

    def lacks(self, number: int) -> bool:
        """Return whether an entry of the flush at this position was not found."""
        rows = map(self._keys.searchsorted, self._of_flushes[number])
        return not all(self._is_found[each].all() for each in rows)

    def look_in(self, store: ObjectStore, ref: PackRef, span: tuple[int, int]) -> None:
        """Read the pack's runs that span the timestamp of an entry."""
        first_ns, last_ns = span
        if self._is_found.all() or not self._has_times(first_ns, last_ns):
            return
        pack = open_pack(store, ref)
        runs = PackSelection.whole(pack.footer)
        wanted = runs.take(self._has_times(runs.from_ns, runs.through_ns))
        for part in wanted.split(READ_BYTES):
            checkpoint()
            keys = digests.keys_of(pack.run(row_read(part, Columns())))
            rows = self._keys.searchsorted(keys).clip(max=len(self._keys) - 1)
            self._is_found[rows[self._keys[rows] == keys]] = True

    def _has_times(self, first_ns: Timestamps | int, last_ns: Timestamps | int) -> Mask:
        find = self._times_ns.searchsorted
        return np.asarray(find(first_ns, "left") < find(last_ns, "right"))


def _batches_of(flush: HotFlush, removed: Tombstones) -> Iterator[EntryBatch]:
    """Yield the remaining entries; damaged blocks could not be uploaded either."""
    tenant = flush.record.tenant
    for local in flush.files:
        with suppress(CorruptData):
            tombstones = removed.over(local.file.streams(tenant))
            for part in local.file.select(
                tenant, None, start_ns=FIRST_NS, end_ns=LAST_NS
            ):
                checkpoint()
                with suppress(CorruptData):
                    batch = local.file.read(part, Columns())
                    yield batch.filter(tombstones.live(batch)) if removed else batch
        local.release_pages()
