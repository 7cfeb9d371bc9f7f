"""Decide which days of a tenant no longer fit a size limit. Pure."""

from collections import Counter
from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from itertools import pairwise

from loki_py.compaction.catalog import Catalog, FileSummary
from loki_py.model.object_keys import day_of


@dataclass(frozen=True, slots=True, order=True)
class Cutoff:
    """The days before `first_day` are dropped because of the setting `limit`."""

    first_day: str = ""
    limit: str = ""


def usage_of(catalog: Catalog) -> Counter[str]:
    """Return the bytes of a tenant's packs by the day of their newest entry.

    Days that a size limit has hidden still count until they are deleted. So the same
    calculation that hid those days also shows whether they fit the limit again.
    """
    hidden = [
        catalog.files[key]
        for merge in catalog.open_merges()
        if merge.size_limit
        for key in merge.replaces & catalog.files.keys()
    ]
    packs = {
        pack.key: (day_of(file.newest_ns), pack.object_bytes)
        for file in [*catalog.live(), *hidden]
        for pack in file.packs
    }
    usage: Counter[str] = Counter()
    for day, size_bytes in packs.values():
        usage[day] += size_bytes
    return usage


def cutoff_of(usage: Mapping[str, int], bytes_max: int, limit: str) -> Cutoff:
    """Return the cutoff that drops just enough old days to fit `bytes_max`.

    The newest day is never dropped.
    """
    left, cutoff = sum(usage.values()), Cutoff()
    for day, following in pairwise(sorted(usage)):
        if left <= bytes_max:
            break
        left -= usage[day]
        cutoff = Cutoff(following, limit)
    return cutoff


def days_over(
    files: Iterable[FileSummary], cutoff: Cutoff
) -> dict[str, list[FileSummary]]:
    """Return the files whose entries are all before the cutoff, by day."""
    days: dict[str, list[FileSummary]] = {}
    for file in files:
        if (day := day_of(file.newest_ns)) < cutoff.first_day:
            days.setdefault(day, []).append(file)
    return days
