"""Bring one tenant's day up to date: merge it, then delete what was replaced.

Unreadable files are set aside, so that the rest of the day is merged without it.

Blocking; used by one thread at a time.
"""

from collections.abc import Callable, Iterable
from dataclasses import dataclass, field
from functools import partial

from loki_py.compaction.cleaning import Cleaner, FileFacts, living
from loki_py.compaction.day import DataDamaged, Outcome, TenantDay
from loki_py.compaction.jobs import Removing, facts_of, merge_day
from loki_py.compaction.process import Merging
from loki_py.storage.abc import ObjectStore

OnMerged = Callable[[str, str, bytes], None]
"""Called with tenant, index key and index bytes when a merge is published, before
anything is deleted; on any thread."""


@dataclass(slots=True)
class Work:
    """What was done for a day.

    Attributes:
        merged: what was published.
        deleted: objects that were deleted.
        problem: why something is left to do; "" if nothing went wrong.
    """

    merged: list[Outcome] = field(default_factory=list)
    deleted: int = 0
    problem: str = ""

    def __bool__(self) -> bool:
        """Whether there is anything to report."""
        return bool(self.merged or self.deleted or self.problem)


@dataclass(slots=True)
class _Day:
    """What is known of a day.

    Attributes:
        files: its index files by key, except damaged ones.
        aside: why index files are not merged, by key: they are damaged, or their packs.
        merged: the live index files, and the removals, after the last merge.
        done: the index files and removals with which nothing was left to do.
    """

    files: dict[str, FileFacts] = field(default_factory=dict)
    aside: dict[str, str] = field(default_factory=dict)
    merged: tuple[list[str], Removing] | None = None
    done: tuple[frozenset[str], Removing] | None = None

    @property
    def is_known(self) -> bool:
        """Whether all of its index files can be read."""
        return self.aside.keys() <= self.files.keys()


class Days:
    """All days that this process looks after."""

    def __init__(
        self,
        store: ObjectStore,
        merging: Merging,
        cleaner: Cleaner,
        on_merged: OnMerged | None = None,
    ) -> None:
        self._store = store
        self._merging = merging
        self._cleaner = cleaner
        self._on_merged = on_merged
        self._days: dict[TenantDay, _Day] = {}

    def aside(self) -> dict[TenantDay, list[str]]:
        """Return why some index files are not merged."""
        days = self._days.copy()
        return {
            place: [*day.aside.values()] for place, day in days.items() if day.aside
        }

    def is_done(
        self,
        place: TenantDay,
        keys: frozenset[str],
        removing: Removing,
        *,
        is_old: bool,
    ) -> bool:
        """Return whether the day with these index files needs nothing.

        Args:
            is_old: if the day is not known yet, assume a single file is merged.
        """
        day = self._days.get(place)
        if day is None:
            return is_old and len(keys) == 1 and not removing
        return day.done == (keys, removing)

    def look_again(self) -> None:
        """Try once more what was set aside."""
        for day in self._days.values():
            if day.aside:
                day.aside, day.merged, day.done = {}, None, None

    def keep_only(self, places: Iterable[TenantDay]) -> None:
        """Forget all other days."""
        for place in self._days.keys() - set(places):
            del self._days[place]

    def update(
        self, place: TenantDay, keys: frozenset[str], removing: Removing, work: Work
    ) -> None:
        """Do what is due for the day with these index files; notes it in `work`.

        Raises: Unavailable, OSError; a later try goes on.
        """
        day = self._days.setdefault(place, _Day())
        self._learn(day, keys)
        if day.merged != (self._mergeable(day), removing):
            self._merge_all(place, day, removing, work)
            day.merged = self._mergeable(day), removing
        waits = True
        if day.is_known:
            work.deleted += self._cleaner.delete_replaced(day.files)
            work.deleted += self._cleaner.delete_unnamed(place, day.files)
            waits = self._cleaner.waits_for(place)
        left = frozenset(self._store.list(place.prefix("index")))
        self._learn(day, left)
        is_clean = len(living(day.files)) == len(day.files) and not waits
        day.done = (left, removing) if is_clean or not day.is_known else None

    def _merge_all(
        self, place: TenantDay, day: _Day, removing: Removing, work: Work
    ) -> None:
        """Merge the live index files, in several steps if there are many."""
        for _ in range(len(day.files)):  # each merge leaves fewer
            outcome = self._merge(place, day, removing)
            if outcome is None:
                return
            work.merged.append(outcome)
            if self._on_merged is not None:
                self._on_merged(place.tenant, outcome.index_key, outcome.index)
            self._learn(day, {*day.files, outcome.index_key})
            if len(self._mergeable(day)) == 1:
                return

    def _merge(self, place: TenantDay, day: _Day, removing: Removing) -> Outcome | None:
        """Merge the live files that can be read; None if nothing is to be done."""
        while keys := self._mergeable(day):
            first = day.files[keys[0]]
            if len(keys) == 1 and first.replaces and not removing.concerns(first):
                return None
            try:
                return self._merging.ask(
                    partial(merge_day, place=place, keys=keys, removing=removing)
                )
            except DataDamaged as error:
                day.aside[error.index_key] = str(error)
        return None

    @staticmethod
    def _mergeable(day: _Day) -> list[str]:
        """Return the live index files that can be merged, oldest first."""
        return [key for key in living(day.files) if key not in day.aside]

    def _learn(self, day: _Day, keys: Iterable[str]) -> None:
        """Find out about new index files, and forget those that are gone."""
        keys = set(keys)
        day.files = {key: file for key, file in day.files.items() if key in keys}
        day.aside = {key: why for key, why in day.aside.items() if key in keys}
        new = sorted(keys - day.files.keys() - day.aside.keys())
        if not new:
            return
        for key, found in self._merging.ask(partial(facts_of, keys=new)).items():
            if isinstance(found, str):
                day.aside[key] = found
            else:
                day.files[key] = found
