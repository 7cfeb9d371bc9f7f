"""Counters of the ingester, under Loki's names where the meaning is the same."""

from collections.abc import Mapping

import numpy as np
from prometheus_client import CollectorRegistry, Counter, Gauge, Histogram

from loki_py.errors import BodyTooLarge, LimitExceeded, LokiError, NotReady, Overloaded
from loki_py.model.batch import EntryBatch

_PREFIX = "loki_ingester_"
_FLUSH_SECONDS = (0.1, 0.3, 1.0, 3.0, 10.0, 30.0, 100.0)
_REFUSALS = {
    LimitExceeded: "stream_limit",
    BodyTooLarge: "too_large",
    NotReady: "locked",
    Overloaded: "busy",
}


class IngesterMetrics:
    """Everything the ingester counts; each attribute is one metric."""

    def __init__(self, registry: CollectorRegistry) -> None:
        def counter(name: str, help_text: str, *labels: str) -> Counter:
            return Counter(_PREFIX + name, help_text, labels, registry=registry)

        def gauge(name: str, help_text: str, *labels: str) -> Gauge:
            return Gauge(_PREFIX + name, help_text, labels, registry=registry)

        self.streams = gauge(
            "memory_streams",
            "Streams in memory, also idle ones that the hot tier still holds.",
            "tenant",
        )
        self.streams_created = counter(
            "streams_created_total", "Streams created.", "tenant"
        )
        self.streams_removed = counter(
            "streams_removed_total", "Idle streams removed from memory.", "tenant"
        )
        self.head_bytes = gauge(
            "head_bytes", "Bytes of entries in memory that are in no block file yet."
        )
        self.block_file_bytes = gauge(
            "block_files_bytes", "Bytes of block files on local disk."
        )
        self.cuts = counter("cuts_total", "Block files written from memory.")
        self.cut_failures = counter(
            "cut_failures_total", "Failed attempts to write a block file."
        )
        self.duplicates = counter("duplicates_total", "Entries dropped as duplicates.")
        self.chunks_flushed = counter(
            "chunks_flushed_total", "Chunks uploaded to the object store.", "reason"
        )
        self.chunks_sent = counter(
            "sent_chunks_total", "Chunks handed to other ingesters instead of uploaded."
        )
        self.received = TransferCounters(registry, "received")
        self.flush_failures = counter(
            "chunks_flush_failures_total", "Uploads that failed; they are retried."
        )
        self.flushes_lost = counter(
            "flushes_lost_total", "Flushes that the object store was found to lack."
        )
        self.flush_seconds = _flush_seconds(registry)
        self.wal_bytes_in_use = gauge("wal_bytes_in_use", "Bytes of WAL segments.")
        self.wal_records = gauge("wal_records_logged", "WAL records since the start.")
        self.wal_bytes = counter("wal_logged_bytes_total", "Bytes written to the WAL.")
        self.wal_fsyncs = gauge("wal_fsyncs", "Calls of fsync since the start.")
        self.wal_corruptions = counter(
            "wal_corruptions_total", "Damaged parts found in the WAL.", "type"
        )
        self.wal_recovered_entries = counter(
            "wal_recovered_entries_total", "Entries read from the WAL at the start."
        )
        self.wal_replay_seconds = gauge(
            "wal_replay_duration_seconds", "Seconds that reading the WAL took."
        )

    def forget(self, tenant: str) -> None:
        """Remove the tenant's series."""
        for metric in (self.streams, self.streams_created, self.streams_removed):
            metric.remove(tenant)


class TransferCounters:
    """Counts chunks handed over by a leaving ingester, at the sender or the receiver.

    Args:
        verb: `sent` or `received`, as in the names of the metrics.
    """

    def __init__(self, registry: CollectorRegistry, verb: str) -> None:
        def counter(name: str, help_text: str, *labels: str) -> Counter:
            name = f"{_PREFIX}{verb}_{name}_total"
            return Counter(name, help_text, labels, registry=registry)

        which = f"of chunks that leaving ingesters handed over, as {verb} here."
        self._streams = counter("streams", f"Streams {which}")
        self._bytes = counter("bytes", f"Bytes of lines and metadata {which}")
        self._refused = counter("refused_streams", f"Refused streams {which}", "reason")

    def note(self, batch: EntryBatch, refused: Mapping[int, LokiError]) -> None:
        """Count a batch; `refused` has the positions of streams that were refused."""
        for error in refused.values():
            reasons = (r for kind, r in _REFUSALS.items() if isinstance(error, kind))
            self._refused.labels(next(reasons, "failed")).inc()
        is_accepted = ~np.isin(batch.stream, list(refused))
        sizes = batch.line_bytes() + batch.metadata_bytes()
        self._streams.inc(len(np.unique(batch.stream[is_accepted])))
        self._bytes.inc(int(sizes[is_accepted].sum()))


def _flush_seconds(registry: CollectorRegistry) -> Histogram:
    return Histogram(
        f"{_PREFIX}flush_seconds",
        "Seconds that flushing one tenant took.",
        registry=registry,
        buckets=_FLUSH_SECONDS,
    )
