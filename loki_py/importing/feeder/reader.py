"""Import one object, and record the outcome in the ledger. Blocking."""

from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass, field
from enum import StrEnum
from typing import BinaryIO, cast

import pyarrow as pa

from loki_py.base.runtime.logs import logger_of
from loki_py.errors import ObjectNotFound, RequestRejected
from loki_py.importing.buckets.abc import (
    SourceBucket,
    SourceDenied,
    Version,
    VersionFile,
)
from loki_py.importing.feeder.events import ObjectRef
from loki_py.importing.feeder.ledger import Ledger, Quarantined, digest_of, receipt_of
from loki_py.importing.feeder.routing import Route
from loki_py.importing.files import batches_of
from loki_py.importing.notes import Notes
from loki_py.importing.options import DECODER_VERSION, DecoderFailed, Unreadable
from loki_py.importing.pipeline import Sink, parts_of
from loki_py.importing.sources import Source
from loki_py.model.backfill import BackfillResult
from loki_py.model.batch import METADATA_COLUMNS_MAX, EntryBatch, with_names_in_rest
from loki_py.model.tenants import check_tenant
from loki_py.storage.removal import Reason

OBJECT_METADATA = "s3_object"
"""Metadata naming an entry's object, so equal lines of two objects stay distinct."""

CHECKPOINT_BYTES = 16 << 20
"""Bytes of lines that are stored between two checkpoints."""

REASON_CHARS_MAX = 1_000

_log = logger_of("feeder")


class ObjectOutcome(StrEnum):
    """The result of importing an object; its event is acknowledged unless FAILED."""

    STORED = "stored"
    KNOWN = "known"
    IGNORED = "ignored"
    GONE = "gone"
    QUARANTINED = "quarantined"
    FAILED = "failed"


@dataclass(slots=True)
class ObjectProgress:
    """The progress of one object; written by its thread, read by any.

    Attributes:
        version: None until it has been fetched.
        result: includes the entries that an interrupted attempt had stored.
    """

    ref: ObjectRef
    route: Route
    version: Version | None = None
    notes: Notes = field(default_factory=Notes)
    result: BackfillResult = field(default_factory=BackfillResult)


@dataclass(frozen=True, slots=True)
class ObjectReader:
    """Imports objects, on any number of threads.

    Attributes:
        buckets: the client for each source bucket.
        sink: raises RequestRejected only if trying again would not help.
        count_bytes: called with the bytes that were read from a source.
    """

    buckets: Mapping[str, SourceBucket]
    ledger: Ledger
    sink: Sink
    count_bytes: Callable[[int], None]

    def read(self, reading: ObjectProgress, *, is_retry: bool) -> ObjectOutcome:
        """Import an object; return once its entries or quarantine record are durable.

        Args:
            is_retry: read the object even if this version is quarantined.

        Raises: Unavailable; the object must be read again later.
        """
        ref, ledger = reading.ref, self.ledger
        before, outcome = ledger.quarantined(ref), ObjectOutcome.KNOWN
        try:
            version = reading.version = self.buckets[ref.bucket].version_of(ref.key)
            receipt = receipt_of(ref, version.etag)
            if not ledger.has_receipt(reading.route.prefix, receipt):
                if before and before.etag == version.etag and not is_retry:
                    return ObjectOutcome.KNOWN
                self._import(reading, version)
                ledger.add_receipt(reading.route.prefix, receipt)
                outcome = ObjectOutcome.STORED
        except ObjectNotFound:
            if is_retry:
                ledger.release(ref, Reason.SOURCE_GONE)
            outcome, before = ObjectOutcome.GONE, None
        except RequestRejected as error:
            self._quarantine(reading, error, before)
            outcome, before = ObjectOutcome.QUARANTINED, None
        finally:
            self.count_bytes(reading.notes.read_bytes)
        if before:
            ledger.release(ref, Reason.REPLACED)
        if outcome is not ObjectOutcome.KNOWN:
            ledger.remove_checkpoints(ref)
        return outcome

    def _import(self, reading: ObjectProgress, version: Version) -> None:
        """Store the entries after the last checkpoint.

        Raises: RequestRejected if any entry was not stored, after storing the rest.
        """
        ref, route, result = reading.ref, reading.route, reading.result
        check_tenant(route.tenant)
        attempt = digest_of(
            version.etag, f"{version.modified_ns} {DECODER_VERSION}", repr(route)
        )
        result.stored = resumed = self.ledger.checkpoint(ref, attempt)
        position = unsaved_bytes = 0
        for part in self._parts(reading, version):
            position += len(part)
            if position <= resumed:
                continue
            result.add(self.sink(route.tenant, part))
            unsaved_bytes += part.total_line_bytes()
            if unsaved_bytes >= CHECKPOINT_BYTES and not result.refused:
                self.ledger.set_checkpoint(ref, attempt, position)
                unsaved_bytes = 0
        if result.hidden:
            _log.warning("entries are hidden", object=str(ref), by=result.hidden)
        if reading.notes.problems or result.refused:
            raise Unreadable("; ".join([*reading.notes.problems, *result.errors]))

    def _parts(self, reading: ObjectProgress, version: Version) -> Iterator[EntryBatch]:
        """Yield the entries, each with the address of its object or archive member."""
        # The bucket is the default service, so that objects share a stream.
        bucket = self.buckets[reading.ref.bucket]
        source = Source(
            str(reading.ref),
            version.size_bytes,
            version.modified_ns,
            lambda: cast("BinaryIO", VersionFile(bucket, version)),
            service=reading.ref.bucket.rpartition("/")[2],
        )
        try:
            for batch in batches_of(source, reading.route.options, reading.notes):
                address = "/".join(filter(None, [source.name, reading.notes.member]))
                name = pa.scalar(address, pa.large_string())
                keep = list(batch.metadata)[: METADATA_COLUMNS_MAX - 1]
                for part in parts_of(batch):
                    yield with_names_in_rest(
                        part.with_metadata(OBJECT_METADATA, pa.repeat(name, len(part))),
                        keep=[*keep, OBJECT_METADATA],
                    )
        except DecoderFailed:
            _log.exception("decoding failed", object=source.name)
            raise

    def _quarantine(
        self,
        reading: ObjectProgress,
        error: RequestRejected,
        before: Quarantined | None,
    ) -> None:
        version = None if isinstance(error, SourceDenied) else reading.version
        etag, reason = version.etag if version else "", str(error)[:REASON_CHARS_MAX]
        record = Quarantined(*reading.ref, etag, reason, reading.result.stored)
        if record != before:
            self.ledger.quarantine(record)
        _log.warning("object quarantined", object=str(reading.ref), reason=reason)
