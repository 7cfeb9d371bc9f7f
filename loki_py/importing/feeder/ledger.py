"""The progress of feeders, recorded as small objects in our own store. Blocking.

    @feeder/done/<prefix>/<2 characters>/<receipt>     empty: this version is stored
    @feeder/partial/<object>/<attempt>-<count>         empty: <count> entries are stored
    @feeder/quarantine/<object>                        `Quarantined` as JSON

`prefix`, `receipt`, `object` and `attempt` are digests, because a key of a source
bucket may not be valid in our store. All methods raise Unavailable.
"""

import hashlib
from collections.abc import Iterator
from contextlib import suppress
from dataclasses import dataclass

import msgspec

from loki_py.base.encoding.typed_json import decoder_of
from loki_py.errors import ObjectNotFound
from loki_py.importing.feeder.events import ObjectRef
from loki_py.importing.feeder.routing import Prefix
from loki_py.model.object_keys import FEEDER_FOLDER
from loki_py.storage.abc import ObjectStore
from loki_py.storage.removal import Reason, remove_object

DIGEST_CHARS = 32

_QUARANTINE = f"{FEEDER_FOLDER}/quarantine/"


class Quarantined(msgspec.Struct, frozen=True):
    """An object whose import failed, completely or in part.

    Attributes:
        etag: empty if access was denied; then each event and listing retries it.
        stored: entries that were imported despite the error.
    """

    bucket: str
    key: str
    etag: str
    reason: str
    stored: int

    @property
    def ref(self) -> ObjectRef:
        return ObjectRef(self.bucket, self.key)


def digest_of(*parts: str) -> str:
    return hashlib.sha256(msgspec.json.encode(parts)).hexdigest()[:DIGEST_CHARS]


def receipt_of(ref: ObjectRef, etag: str) -> str:
    return digest_of(*ref, etag)


@dataclass(frozen=True, slots=True)
class Ledger:
    """The progress records of all feeders; losing one only causes repeated work."""

    store: ObjectStore

    def has_receipt(self, prefix: Prefix, receipt: str) -> bool:
        try:
            self.store.size(_receipt_key(prefix, receipt))
        except ObjectNotFound:
            return False
        return True

    def add_receipt(self, prefix: Prefix, receipt: str) -> None:
        self.store.put(_receipt_key(prefix, receipt), b"")

    def receipts(self, prefix: Prefix) -> Iterator[str]:
        """Yield the receipts of a prefix, in any order."""
        ends = (key[-DIGEST_CHARS:] for key in self.store.list(_done_folder(prefix)))
        # On Azure and GCS, an empty folder is listed like an empty object.
        return (end for end in ends if "/" not in end)

    def remove_receipt(self, prefix: Prefix, receipt: str) -> None:
        self._remove(_receipt_key(prefix, receipt), Reason.SOURCE_GONE)

    def checkpoint(self, ref: ObjectRef, attempt: str) -> int:
        """Return how many of the object's leading entries are already stored."""
        keys = self.store.list(f"{_partial_folder(ref)}{attempt}-")
        return max((int(key.rpartition("-")[2]) for key in keys), default=0)

    def set_checkpoint(self, ref: ObjectRef, attempt: str, count: int) -> None:
        key = f"{_partial_folder(ref)}{attempt}-{count}"
        self.store.put(key, b"")
        self.remove_checkpoints(ref, keep=key)

    def remove_checkpoints(self, ref: ObjectRef, *, keep: str = "") -> None:
        for key in set(self.store.list(_partial_folder(ref))) - {keep}:
            self._remove(key, Reason.REPLACED)

    def quarantined(self, ref: ObjectRef) -> Quarantined | None:
        return self._record(_QUARANTINE + digest_of(*ref))

    def all_quarantined(self) -> Iterator[Quarantined]:
        return filter(None, map(self._record, sorted(self.store.list(_QUARANTINE))))

    def quarantined_count(self) -> int:
        return sum(1 for _ in self.store.list(_QUARANTINE))

    def quarantine(self, record: Quarantined) -> None:
        # Delete any earlier record first, because objects are never overwritten.
        self.release(record.ref, Reason.REPLACED)
        key = _QUARANTINE + digest_of(*record.ref)
        self.store.put(key, msgspec.json.encode(record))

    def release(self, ref: ObjectRef, reason: Reason) -> None:
        self._remove(_QUARANTINE + digest_of(*ref), reason)

    def _record(self, key: str) -> Quarantined | None:
        """Read a quarantine record; None if it is missing or damaged.

        Without a record, the source object is read again.
        """
        with suppress(ObjectNotFound, ValueError):
            return decoder_of(Quarantined).decode(self.store.get(key))
        return None

    def _remove(self, key: str, reason: Reason) -> None:
        remove_object(self.store, key, reason, quiet=True)


def _done_folder(prefix: Prefix) -> str:
    return f"{FEEDER_FOLDER}/done/{digest_of(*prefix)}/"


def _receipt_key(prefix: Prefix, receipt: str) -> str:
    return f"{_done_folder(prefix)}{receipt[:2]}/{receipt}"


def _partial_folder(ref: ObjectRef) -> str:
    return f"{FEEDER_FOLDER}/partial/{digest_of(*ref)}/"
