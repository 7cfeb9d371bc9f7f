"""Decide which index files are merged together.

Recent files are merged in size tiers, so that an entry is rewritten a logarithmic
number of times. Files that hold replicas of the same entries are merged immediately,
and so are files that conflict (see `conflicts`), unless that would cost too much.
When a window of a day is closed (see `groups_of`), all of its files are merged into
one. A small day is a single window; `windows` divides a large one.

Files are merged in flush order, as entries with the same stream and timestamp keep the
order of their files.

Pure.
"""

from bisect import bisect
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from itertools import accumulate, combinations
from typing import NamedTuple

from loki_py.base.time_units import DAY_NS
from loki_py.compaction import windows
from loki_py.compaction.catalog import FileSummary, day_number_of, pack_keys_of

FILES_AT_ONCE_MAX = 100
"""Maximum index files in one merge; more files are merged in several steps."""

TIER_FILES = 8
"""The number of files in a size tier that triggers a merge. Replicas merge sooner."""

TIER_RATIO = 1.5
"""A file joins a size tier if its size is at most this many times the total size of all
smaller files."""

SETTLED_RATIO = 4
"""The packs of a merged file stay, unless they may share entries with another file's,
if the file weighs this many times as much as all others in the merge."""

TINY_PACK_SHARE = 1 / 8
"""A pack below this share of the usual size is merged with others in any case."""

CONFLICT_RATIO = 16
"""For a conflict, a file that was just merged is rewritten up to this many times the
weight of the other files."""

Files = tuple[FileSummary, ...]
FindConflicts = Callable[[Files], Mapping[str, int]]


class Group(NamedTuple):
    """Files to be merged, and how.

    Attributes:
        files: in flush order, which is preserved for entries with equal timestamps.
        settled: the packs that stay unless they lose rows or may have duplicates.
        cuts_ns: where windows begin, ascending; no new pack or file spans a cut.
        pack_bytes: the compressed size at which another pack is started.
        has_tail: whether a cut divides the files' window. The file after that cut takes
            the place of the last source in flush order, rather than that of the first.
        is_final: whether no further merge of the result is expected.
    """

    files: Files
    settled: frozenset[str] = frozenset()
    cuts_ns: tuple[int, ...] = ()
    pack_bytes: int = windows.PACK_BYTES_MAX
    has_tail: bool = False
    is_final: bool = False

    def will_keep(self, object_bytes: int) -> bool:
        """Return whether later merges will probably keep a new pack of this size."""
        has_windows = len(self.cuts_ns) > self.has_tail
        is_large = object_bytes >= TINY_PACK_SHARE * self.pack_bytes
        return self.is_final or (has_windows and is_large)

    @classmethod
    def alone(cls, file: FileSummary, live: Sequence[FileSummary]) -> Group:
        """Return the group that rewrites only those packs of a file that lose rows."""
        settled = pack_keys_of([file] if file.is_in_place else [])
        day = [each for each in live if each.day == file.day]
        return cls(
            (file,),
            frozenset(settled),
            (),
            windows.pack_bytes_of(day),
            is_final=file.is_merged,
        )


def groups_of(
    files: Sequence[FileSummary],
    *,
    now_ns: int,
    closed_ns: int | None,
    find_conflicts: FindConflicts = lambda _: {},
) -> list[Group]:
    """Return the groups of live files that are due to be merged; groups are disjoint.

    Files with entries of other days are split by day first, separately, so that a few
    late lines do not cause those whole days to be rewritten.

    Args:
        closed_ns: a window is closed once this much time has passed since both its end
            and its last new file. None closes all windows.
        find_conflicts: see `conflicts`; called only for files of an open window that
            overlap in time, if no other merge is due there.
    """
    files = sorted(files, key=lambda f: (f.flushed_ns, f.oldest_ns, f.newest_ns, f.key))
    misplaced = [*_runs(files, {file.key for file in files if not file.is_in_place})]
    groups = [Group(run, pack_bytes=windows.pack_bytes_of(run)) for run in misplaced]
    # Merging the misplaced files adds entries to the days that they span. Those days
    # are not merged yet, or they would be merged twice.
    spans = {
        (day_number_of(file.oldest_ns), day_number_of(file.newest_ns))
        for run in misplaced
        for file in run
    }
    days: dict[int, list[FileSummary]] = {}
    for file in files:
        if file.is_in_place:
            days.setdefault(day_number_of(file.newest_ns), []).append(file)
    for day, found in days.items():
        if not any(first <= day <= last for first, last in spans):
            groups += _due_in_day(found, now_ns, closed_ns, find_conflicts)
    return groups


def _due_in_day(
    files: Sequence[FileSummary],
    now_ns: int,
    closed_ns: int | None,
    find_conflicts: FindConflicts,
) -> Iterator[Group]:
    """Yield the groups of one day. Files that span windows are split first.

    The flushed files of those windows join them, as they may be their replicas.
    """
    cuts_ns, pack_bytes = windows.cuts_of(files), windows.pack_bytes_of(files)

    def group_of(run: Files) -> Group:
        return Group(run, _settled(run, cuts_ns, pack_bytes), (*cuts_ns,), pack_bytes)

    spanned: set[int] = set()
    by_window: dict[int, list[FileSummary]] = {}
    chosen: set[str] = set()
    for file in files:
        first, last = bisect(cuts_ns, file.oldest_ns), bisect(cuts_ns, file.newest_ns)
        by_window.setdefault(last, []).append(file)
        if first < last:
            spanned.update(range(first, last + 1))
            chosen.add(file.key)
    waiting = (file for window in spanned for file in by_window.pop(window, ()))
    chosen.update(file.key for file in waiting if not file.is_merged)
    yield from map(group_of, _runs(files, chosen))
    ends_ns = [*cuts_ns, (day_number_of(files[0].newest_ns) + 1) * DAY_NS]
    for window, found in by_window.items():
        if closed_ns is None or _is_closed(found, ends_ns[window], now_ns, closed_ns):
            runs = _runs(found, {file.key for file in found})
            due = (run for run in runs if len(run) > 1 or _gains_alone(run[0]))
            yield from (
                group_of(r)._replace(is_final=len(r) == len(found)) for r in due
            )
        elif tiers := [*filter(_is_due, _runs(found, _smallest_tier(found)))]:
            yield from map(group_of, tiers)
        elif overlapping := _overlapping(found):
            first_ns = find_conflicts(overlapping)
            # No other file has a timestamp of a stream in common with these, so they
            # may be merged past it.
            if run := tuple(file for file in overlapping if file.key in first_ns):
                start_ns = min(first_ns.values())
                yield from _for_conflict(group_of(run), start_ns, now_ns, closed_ns)


def _overlapping(files: Sequence[FileSummary]) -> Files:
    """Return the files that overlap another in time, as many as one merge can take."""
    some = files[:FILES_AT_ONCE_MAX]
    return tuple(f for f in some if any(f.overlaps(o) for o in some if o is not f))


def _for_conflict(
    group: Group, start_ns: int, now_ns: int, closed_ns: int
) -> Iterator[Group]:
    """Yield the merge of files whose conflict begins at `start_ns`, unless it waits.

    If the files continue a large one, the next flush will probably conflict with their
    newest entries again. A cut at `start_ns` keeps the older ones out of that merge, or
    each flush would rewrite the whole window. If much lies after the cut, the merge
    waits until the other files have grown, or the large one is `closed_ns` old.
    """
    *others, large = sorted(group.files, key=lambda file: file.weight_bytes)
    bytes_min = TINY_PACK_SHARE * group.pack_bytes
    if large.weight_bytes < bytes_min:
        yield group
        return
    share = 1.0
    newest_ns = max(file.newest_ns for file in group.files)
    # A new flush may be heavier than the file that it continues.
    continued = others[-1] if large.oldest_ns >= start_ns else large
    is_continued = continued.oldest_ns < start_ns <= continued.newest_ns < newest_ns
    if is_continued and continued.weight_bytes >= bytes_min:
        cuts_ns = sorted([*group.cuts_ns, start_ns])
        group = group._replace(cuts_ns=(*cuts_ns,), has_tail=True)
        share = windows.share_in(large, start_ns, large.newest_ns + 1)
    others_bytes = sum(file.weight_bytes for file in others)
    is_cheap = share * large.weight_bytes <= CONFLICT_RATIO * others_bytes
    if is_cheap or not large.is_merged or abs(now_ns - large.written_ns) >= closed_ns:
        yield group


def _gains_alone(file: FileSummary) -> bool:
    """Return whether a file is worth time slices by itself."""
    return not file.is_merged and file.size_bytes >= windows.PACK_BYTES_MIN


def _settled(run: Files, cuts_ns: Sequence[int], pack_bytes: int) -> frozenset[str]:
    """Return the packs that are not worth rewriting just to make larger ones.

    A small day is cheap to rewrite, and is read faster if a pack has all of a service.
    """
    total_bytes = sum(file.weight_bytes for file in run)

    def is_settled(file: FileSummary) -> bool:
        own_bytes = file.weight_bytes
        is_large = own_bytes >= windows.ADDITIONS_SHARE * windows.JOB_BYTES
        is_dominant = own_bytes >= SETTLED_RATIO * (total_bytes - own_bytes)
        return file.is_merged and bool(cuts_ns or is_large or is_dominant)

    return frozenset(
        pack.key
        for file in filter(is_settled, run)
        for pack in file.packs
        if pack.object_bytes >= TINY_PACK_SHARE * pack_bytes
    )


def _runs(files: Sequence[FileSummary], chosen: Collection[str]) -> Iterator[Files]:
    """Yield the chosen files in groups that can be merged without reordering entries.

    The result of a merge takes the place of its first source. So a file cannot join a
    group if the merge would move it ahead of a skipped file whose time range overlaps
    its own. Apart from its heaviest file, a group weighs at most a job, or is a pair.
    """
    run: list[FileSummary] = []
    skipped: list[FileSummary] = []
    for file in files:
        if file.key not in chosen:
            skipped += [file] if run else []
            continue
        overtakes = any(map(file.overlaps, skipped))
        weights = [each.weight_bytes for each in (*run, file)]
        is_heavy = len(run) > 1 and sum(weights) - max(weights) > windows.JOB_BYTES
        if overtakes or is_heavy or len(run) == FILES_AT_ONCE_MAX:
            yield tuple(run)
            run, skipped = [], []
        run.append(file)
    if run:
        yield tuple(run)


def _is_closed(
    files: Sequence[FileSummary], end_ns: int, now_ns: int, closed_ns: int
) -> bool:
    # A write time far in the future comes from a wrong clock, and is not waited for.
    is_quiet = all(abs(now_ns - file.written_ns) >= closed_ns for file in files)
    return is_quiet and end_ns + closed_ns <= now_ns


def _smallest_tier(files: Sequence[FileSummary]) -> set[str]:
    """Return the keys of a window's smallest files that form one size tier."""
    files = sorted(files, key=lambda file: file.size_bytes)
    sizes = [file.size_bytes for file in files]
    smaller = list(accumulate(sizes, initial=0))
    fitting = [at for at, size in enumerate(sizes) if size <= TIER_RATIO * smaller[at]]
    return {file.key for file in files[: max(fitting, default=0) + 1]}


def _is_due(tier: Files) -> bool:
    return len(tier) >= TIER_FILES or any(
        _overlap(*two) for two in combinations(tier, 2)
    )


def _overlap(one: FileSummary, other: FileSummary) -> bool:
    """Return whether the files overlap by at least half of the shorter time range."""
    shorter_ns = min(each.newest_ns - each.oldest_ns for each in (one, other))
    return 2 * _shared_ns(one, other) >= shorter_ns


def _shared_ns(one: FileSummary, other: FileSummary) -> int:
    """Return the overlap of two time ranges: 0 if they touch, negative if disjoint."""
    return min(one.newest_ns, other.newest_ns) - max(one.oldest_ns, other.oldest_ns)
