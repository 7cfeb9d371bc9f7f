"""Jobs that read and write index files, but change no pack.

Blocking; they run in the merge process, since large index files take much memory.
"""

from collections.abc import Collection, Iterable, Sequence
from concurrent.futures import ThreadPoolExecutor
from typing import NamedTuple

import numpy as np

from loki_py.base.runtime.clock import new_ulid
from loki_py.chunks.pack import shape_writer
from loki_py.compaction.catalog import FileSummary, folder_of
from loki_py.compaction.plan import stored_of
from loki_py.compaction.rewrite import FETCH_THREADS
from loki_py.compaction.workspace import Workspace
from loki_py.errors import CorruptData, ObjectNotFound, UnknownVersion
from loki_py.index.files import PackRef, decode_index_file, encode_index_file
from loki_py.model.object_keys import ObjectKey
from loki_py.model.tombstones import Tombstones
from loki_py.storage.confirmed import read_listed
from loki_py.storage.inventory import keys_of, problem_of, read_entry
from loki_py.storage.packs import open_pack


class ListedIndex(NamedTuple):
    """One listing of a tenant's index, of which every new file was read.

    Attributes:
        files: the new files that are readable.
        damaged: an error message for each of the other new files.
    """

    keys: set[str]
    files: list[FileSummary]
    damaged: dict[str, str]


def summarize(
    space: Workspace,
    tenant: str,
    known: Collection[str] = (),
    listed: Iterable[str] | None = None,
) -> ListedIndex:
    """List the index, and read the files that are not `known`.

    Args:
        listed: a listing that the caller has just made.

    Raises:
        UnknownVersion: a newer release wrote a file, so the live files are unknown.
        Unavailable: also if a listed file is missing.
    """
    made = [] if listed is None else [sorted(listed)]

    def listing() -> Iterable[str]:
        return made.pop() if made else keys_of(space.store, tenant, "index")

    def read(key: str) -> FileSummary | str | None:
        if key in known:
            return None
        try:
            return FileSummary.of(key, decode_index_file(space.store.get(key)))
        except UnknownVersion as error:
            raise UnknownVersion(problem_of(key, error)) from error
        except CorruptData as error:
            return problem_of(key, error)

    found = read_listed(listing, read)
    return ListedIndex(
        set(found),
        [each for each in found.values() if isinstance(each, FileSummary)],
        {key: each for key, each in found.items() if isinstance(each, str)},
    )


def index_pack(space: Workspace, tenant: str, key: str) -> FileSummary:
    """Write an index file for an unindexed pack, in the folder of the pack's day.

    Raises: CorruptData, ObjectNotFound, Unavailable.
    """
    return space.publish(tenant, folder_of(key), [read_entry(space.store, tenant, key)])


def copy_index(space: Workspace, key: str, without: Collection[str]) -> FileSummary:
    """Write a copy of an index file that lists its packs but hides no other files.

    Args:
        without: packs to leave out.

    Raises: Superseded, Unavailable.
    """
    file = space.read_index(key)
    stored = stored_of([file])
    data = encode_index_file(
        [stored.entry_of(pack) for pack in stored.packs if pack.ref.key not in without],
        tenant=file.tenant,
        writer=file.writer,
        deletes_applied=file.deletes_applied,
        flushed_ns=file.flushed_ns,
    )
    # The copy keeps the original's timestamp, because it adds no data to the day.
    ulid = new_ulid(0, after=key)
    copy = ObjectKey(file.tenant, "index", folder_of(key), ulid, space.writer)
    return space.put_index(copy.text, data)


def is_still_expired(
    space: Workspace, keys: Iterable[str], then: Tombstones, now: Tombstones
) -> bool:
    """Return whether every entry expired under `then` is also expired under `now`.

    Only the entries of the index files in `keys` are considered.

    Raises: Superseded, Unavailable.
    """
    stored = stored_of([space.read_index(key) for key in keys])

    then_ns, now_ns = (t.over(stored.streams).retained_from_ns for t in (then, now))
    for pack in stored.packs:
        runs = pack.runs
        # Entries in [now_ns, then_ns) were dropped as expired, but would be kept now.
        start_ns = np.maximum(runs.min_ns, now_ns[runs.stream])
        if ((start_ns <= runs.max_ns) & (start_ns < then_ns[runs.stream])).any():
            return False
    return True


def lack_shapes(space: Workspace, packs: Sequence[PackRef]) -> dict[str, bool]:
    """Return by key whether rewriting each pack may give it shapes.

    Raises: Unavailable.
    """

    def lacks_shapes(ref: PackRef) -> bool:
        try:
            footer = open_pack(space.store, ref).footer
        except CorruptData, ObjectNotFound:
            return True  # so that its merge reports the damage
        return not footer.knows_shapes and footer.rows >= shape_writer.ROWS_MIN

    with ThreadPoolExecutor(FETCH_THREADS, "merge") as pool:
        found = zip(packs, pool.map(lacks_shapes, packs), strict=True)
        return {ref.key: lacks for ref, lacks in found}
