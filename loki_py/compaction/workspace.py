"""The resources that jobs in the merge process use, and the writing of index files.

Blocking.
"""

import threading
from collections.abc import Callable, Collection, Sequence
from dataclasses import dataclass, field
from pathlib import Path

from loki_py.base.runtime.clock import Clock, new_ulid
from loki_py.compaction.catalog import FileSummary
from loki_py.errors import CorruptData, ObjectNotFound, Unavailable
from loki_py.index.files import (
    IndexFile,
    MergeRecord,
    PackEntry,
    decode_index_file,
    encode_index_file,
)
from loki_py.model.object_keys import ObjectKey, ObjectKind
from loki_py.storage.abc import ObjectStore
from loki_py.storage.confirmed import put_confirmed
from loki_py.storage.inventory import problem_of

AtStep = Callable[[str], None]
"""Called at each step with its name, so that tests can end the process there."""


class Superseded(Unavailable):
    """The index has changed since it was listed; the next round starts over."""


class Overtaken(Superseded):
    """Another compactor has merged a job's files first, as when a tenant moves."""


@dataclass(frozen=True, slots=True)
class Workspace:
    """The object store, and a local folder; several jobs may use them at once.

    Attributes:
        writer: the name of this instance; it is part of every new object key.
        folder: where each merge makes a folder for its temporary files.
        lasting_store: the same store, with the storage class for packs that will stay.
        turn: the lock that lets one small merge compute at a time.
    """

    store: ObjectStore
    writer: str
    folder: Path
    clock: Clock
    at_step: AtStep = lambda _: None
    lasting_store: ObjectStore | None = None
    turn: threading.Lock = field(default_factory=threading.Lock)

    def new_key(
        self, tenant: str, kind: ObjectKind, day: str, *, earliest_ns: int = 0
    ) -> str:
        ulid = new_ulid(max(self.clock.now_ns(), earliest_ns))
        return ObjectKey(tenant, kind, day, ulid, self.writer).text

    def read_index(self, key: str) -> IndexFile:
        """Return an index file that was readable when it was listed.

        Raises: Superseded, Unavailable.
        """
        try:
            return decode_index_file(self.store.get(key))
        except (CorruptData, ObjectNotFound) as error:
            raise Superseded(problem_of(key, error)) from error

    def publish(
        self,
        tenant: str,
        day: str,
        packs: Sequence[PackEntry],
        *,
        replaces: Sequence[str] = (),
        deletes_applied: Collection[str] = (),
        merge: MergeRecord | None = None,
        flushed_ns: int = 0,
        earliest_ns: int = 0,
    ) -> FileSummary:
        """Write a new index file into the folder of a day.

        Args:
            earliest_ns: the time in the file's key, if the clock shows an earlier one.

        Raises: Unavailable; the file may have been written nevertheless.
        """
        data = encode_index_file(
            packs,
            tenant=tenant,
            writer=self.writer,
            replaces=replaces,
            deletes_applied=deletes_applied,
            merge=merge,
            flushed_ns=flushed_ns,
        )
        key = self.new_key(tenant, "index", day, earliest_ns=earliest_ns)
        return self.put_index(key, data)

    def put_index(self, key: str, data: bytes) -> FileSummary:
        """Check that an index file can be decoded, then store it."""
        summary = FileSummary.of(key, decode_index_file(data))
        put_confirmed(self.store, key, data)
        self.at_step("index written")
        return summary
