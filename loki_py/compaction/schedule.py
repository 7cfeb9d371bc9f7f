"""Decide which index files are merged together.

Recent files are merged in size tiers, so that an entry is rewritten a logarithmic
number of times. Files that hold replicas of the same entries are merged immediately.
When a day is closed (see `groups_of`), all of its files are merged into one.

Files are merged in flush order, as entries with the same stream and timestamp keep the
order of their files.

Pure.
"""

from collections.abc import Collection, Iterator, Sequence
from itertools import accumulate, combinations

from loki_py.compaction.catalog import FileSummary
from loki_py.config.units import DAY_NS

FILES_AT_ONCE_MAX = 100
"""Maximum index files in one merge; more files are merged in several steps."""

TIER_FILES = 8
"""The number of files in a size tier that triggers a merge. Replicas merge sooner."""

TIER_RATIO = 1.5
"""A file joins a size tier if its size is at most this many times the total size of all
smaller files."""

Group = tuple[FileSummary, ...]


def groups_of(
    files: Sequence[FileSummary], *, now_ns: int, closed_ns: int | None
) -> list[Group]:
    """Return the groups of live files that are due to be merged; groups are disjoint.

    Files with entries of other days are split by day first, separately, so that a few
    late lines do not cause those whole days to be rewritten.

    Args:
        closed_ns: a day is closed once this much time has passed since both its end and
            its last new file. None closes all days.
    """
    files = sorted(files, key=lambda f: (f.flushed_ns, f.oldest_ns, f.newest_ns, f.key))
    misplaced = {file.key for file in files if not file.is_in_place}
    groups = list(_runs(files, misplaced))
    # Merging the misplaced files adds entries to the days that they span. Those days
    # are not merged yet, or they would be merged twice.
    spans = [(file.oldest_ns, file.newest_ns) for group in groups for file in group]
    days: dict[str, list[FileSummary]] = {}
    for file in files:
        day = file.newest_ns // DAY_NS
        waits = any(low // DAY_NS <= day <= high // DAY_NS for low, high in spans)
        if file.is_in_place and not waits:
            days.setdefault(file.day, []).append(file)
    for found in days.values():
        if closed_ns is None or _is_closed(found, now_ns, closed_ns):
            runs = _runs(found, {file.key for file in found})
            groups += [run for run in runs if len(run) > 1]
        else:
            groups += filter(_is_due, _runs(found, _smallest_tier(found)))
    return groups


def _runs(files: Sequence[FileSummary], chosen: Collection[str]) -> Iterator[Group]:
    """Yield the chosen files in groups that can be merged without reordering entries.

    The result of a merge takes the place of its first source. So a file cannot join a
    group if the merge would move it ahead of a skipped file whose time range overlaps
    its own.
    """
    run: list[FileSummary] = []
    skipped: list[FileSummary] = []
    for file in files:
        if file.key not in chosen:
            skipped += [file] if run else []
            continue
        overtakes = any(_shared_ns(file, other) >= 0 for other in skipped)
        if overtakes or len(run) == FILES_AT_ONCE_MAX:
            yield tuple(run)
            run, skipped = [], []
        run.append(file)
    if run:
        yield tuple(run)


def _is_closed(files: Sequence[FileSummary], now_ns: int, closed_ns: int) -> bool:
    end_ns = (files[0].newest_ns // DAY_NS + 1) * DAY_NS
    # A write time far in the future comes from a wrong clock, and is not waited for.
    is_quiet = all(abs(now_ns - file.written_ns) >= closed_ns for file in files)
    return is_quiet and end_ns + closed_ns <= now_ns


def _smallest_tier(files: Sequence[FileSummary]) -> set[str]:
    """Return the keys of a day's smallest files that form one size tier."""
    files = sorted(files, key=lambda file: file.size_bytes)
    sizes = [file.size_bytes for file in files]
    smaller = list(accumulate(sizes, initial=0))
    fitting = [at for at, size in enumerate(sizes) if size <= TIER_RATIO * smaller[at]]
    return {file.key for file in files[: max(fitting, default=0) + 1]}


def _is_due(tier: Group) -> bool:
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
