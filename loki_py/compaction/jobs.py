"""The jobs of the merge process; their arguments and results can be pickled.

Blocking.
"""

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace

from loki_py.compaction.cleaning import FileFacts, living
from loki_py.compaction.day import DataDamaged, DayMerger, Outcome, TenantDay
from loki_py.compaction.plan import stored_of
from loki_py.deletion.requests import DeleteRequest, removal_of
from loki_py.errors import CorruptData, ObjectNotFound
from loki_py.index.files import IndexFile, decode_index_file
from loki_py.model.removals import FOR_EVER, Removals, Retention


@dataclass(frozen=True, slots=True)
class Removing:
    """The entries to remove from a tenant's packs.

    Attributes:
        requests: delete requests that can not be cancelled any more.
        through_ns: all that were made until then are among them.
        retention, now_ns: entries that are expired at this moment go too.
    """

    requests: tuple[DeleteRequest, ...] = ()
    through_ns: int = field(default=0, compare=False)
    retention: Retention = FOR_EVER
    now_ns: int = 0

    def since(self, through_ns: int) -> "Removing":
        """Return a copy with only the requests made after this time."""
        left = tuple(each for each in self.requests if each.created_ns > through_ns)
        return replace(self, requests=left)

    def concerns(self, file: FileFacts) -> bool:
        """Return whether the file may have entries that are to be removed."""
        if not file.packs:
            return False
        shortest_ns = self.retention.shortest_ns
        return (
            bool(shortest_ns) and file.oldest_ns < self.now_ns - shortest_ns
        ) or any(
            each.start_ns <= file.newest_ns and file.oldest_ns < each.end_ns
            for each in self.since(file.deleted_through_ns).requests
        )

    def removals(self) -> Removals:
        """Return the rules that are applied to entries."""
        requests = tuple(map(removal_of, self.requests))
        return Removals(requests, self.retention, self.now_ns)

    def __bool__(self) -> bool:
        """Whether any entry can be removed."""
        return bool(self.requests) or self.retention != FOR_EVER


def facts_of(merger: DayMerger, keys: Iterable[str]) -> Mapping[str, FileFacts | str]:
    """Return what to remember of index files, or why they can not be read.

    Those that are gone by now are left out.
    """
    found: dict[str, FileFacts | str] = {}
    for key in keys:
        try:
            found[key] = FileFacts.of(decode_index_file(merger.store.get(key)))
        except CorruptData as error:
            found[key] = f"index file {key} is damaged: {error}"
        except ObjectNotFound:
            continue
    return found


def are_without(merger: DayMerger, keys: Iterable[str], removing: Removing) -> bool:
    """Return whether the packs of a day's index files are free of deleted entries.

    False if an index file cannot be read.
    """
    try:
        files = {key: decode_index_file(merger.store.get(key)) for key in keys}
    except (CorruptData, ObjectNotFound):
        return False
    facts = {key: FileFacts.of(file) for key, file in files.items()}
    for key in living(facts):
        if removing.concerns(facts[key]):
            stored = stored_of([files[key]])
            left = removing.since(facts[key].deleted_through_ns).removals()
            over = left.over(stored.streams)
            if any(over.touched(pack.runs).any() for pack in stored.packs):
                return False
    return True


def merge_day(
    merger: DayMerger, place: TenantDay, keys: Sequence[str], removing: Removing
) -> Outcome | None:
    """Merge what these index files name; see `DayMerger.merge`."""
    files = {key: _file_of(merger, key) for key in keys}
    done_ns = min((file.deleted_through_ns for file in files.values()), default=0)
    return merger.merge(
        place,
        files,
        removing.since(done_ns).removals(),
        deleted_through_ns=max(done_ns, removing.through_ns),
    )


def _file_of(merger: DayMerger, key: str) -> IndexFile:
    try:
        return decode_index_file(merger.store.get(key))
    except (CorruptData, ObjectNotFound) as error:
        raise DataDamaged(
            f"index file {key} can not be read: {error}", index_key=key
        ) from error
