"""Log and count what the compactor does, and collect it for its status page."""

from dataclasses import dataclass, field

from prometheus_client import CollectorRegistry

from loki_py.base.runtime.logs import logger_of
from loki_py.base.runtime.metrics import Metrics
from loki_py.compaction.catalog import folder_of, pack_keys_of
from loki_py.compaction.merging import PublishedMerge
from loki_py.errors import LokiError
from loki_py.storage.removal import Reason

log = logger_of("compactor")


class CompactorMetrics:
    """Everything the compactor counts; each attribute is one metric."""

    def __init__(self, registry: CollectorRegistry) -> None:
        new = Metrics(registry, "loki_compactor_")
        counter, gauge = new.counter, new.gauge
        self.running = gauge("running", "1 during a round, else 0.")
        self.last_success = gauge(
            "last_successful_run_timestamp_seconds",
            "When a round last reached all tenants.",
        )
        self.held = gauge("deletion_held", "1 while a safety check suspends deletion.")
        self.set_aside = gauge("set_aside_objects", "Objects that cannot be read.")
        self.failures = counter("failures_total", "Failed rounds, tenants and merges.")
        self.merges = counter("merges_total", "Merges published.")
        self.undone = counter(
            "undone_merges_total", "Merges that were undone by restoring their sources."
        )
        self.reindexed = counter(
            "reindexed_packs_total", "Packs that were found without an index file."
        )
        self.entries = counter("entries_total", "Entries written by merges.")
        self.line_bytes = counter(
            "line_bytes_total", "Bytes of lines written by merges."
        )
        self.duplicates = counter("duplicates_total", "Duplicates dropped by merges.")
        self.removed = counter(
            "removed_entries_total", "Deleted and expired entries dropped by merges."
        )
        self.deleted_objects = counter(
            "deleted_objects_total", "Packs and index files deleted."
        )
        self.deleted_bytes = counter(
            "deleted_bytes_total", "Bytes of packs and index files deleted.", "reason"
        )
        own = Metrics(registry, "loki_py_")
        self.stored_bytes = own.gauge(
            "stored_bytes", "Bytes of the packs that queries read.", "tenant"
        )
        self.days_dropped = own.counter(
            "oldest_days_removed", "Days of a tenant dropped for a size limit.", "limit"
        )


@dataclass(slots=True)
class DayReport:
    """What a round did for one day of a tenant; the fields are those of the API.

    Attributes:
        entries, duplicates, removed: rows written, deduplicated, deleted or expired.
        problem: the error that left work undone; "" if there was none.
    """

    tenant: str
    day: str
    entries: int = 0
    duplicates: int = 0
    removed: int = 0
    line_bytes: int = 0
    packs_written: int = 0
    packs_replaced: int = 0
    packs_reindexed: int = 0
    merges_undone: int = 0
    objects_deleted: int = 0
    problem: str = ""


@dataclass(slots=True)
class Report:
    """The events of one round for one tenant.

    Attributes:
        days: a report for each day; the key "" holds tenant-wide events.
        is_interrupted: whether the rest of the tenant's round is left out, because the
            tenant has moved between compactors.
    """

    tenant: str
    metrics: CompactorMetrics
    days: dict[str, DayReport] = field(default_factory=dict)
    is_interrupted: bool = False

    @property
    def is_on_course(self) -> bool:
        """Whether the round may rely on what it has read of the tenant."""
        return not self.is_interrupted and "" not in self.days

    def merged(self, day: str, outcome: PublishedMerge, seconds: float) -> None:
        work, metrics = self._work(day), self.metrics
        work.entries += outcome.rows
        work.duplicates += outcome.duplicates
        work.removed += outcome.removed
        work.line_bytes += outcome.line_bytes
        work.packs_written += outcome.packs_written
        work.packs_replaced += len(outcome.record.packs)
        metrics.merges.inc()
        metrics.entries.inc(outcome.rows)
        metrics.line_bytes.inc(outcome.line_bytes)
        metrics.duplicates.inc(outcome.duplicates)
        metrics.removed.inc(outcome.removed)
        log.info(
            "packs merged",
            tenant=self.tenant,
            day=day,
            entries=outcome.rows,
            duplicates=outcome.duplicates,
            removed=outcome.removed,
            packs=outcome.packs_written,
            packs_kept=len(pack_keys_of(outcome.files)) - outcome.packs_written,
            further_windows=len(outcome.files) - len({f.day for f in outcome.files}),
            seconds=round(seconds, 1),
        )

    def postponed(self, day: str) -> None:
        log.info("merges are left for the next round", tenant=self.tenant, day=day)

    def interrupted(self, why: str) -> None:
        self.is_interrupted = True
        log.info("round ends early", tenant=self.tenant, reason=why)

    def dropped(self, day: str, limit: str, *, packs: int, size_bytes: int) -> None:
        self._work(day).packs_replaced += packs
        self.metrics.days_dropped.labels(limit).inc()
        log.warning(
            "day is over a size limit, and hidden until it is removed",
            tenant=self.tenant,
            day=day,
            limit=limit,
            bytes=size_bytes,
        )

    def reindexed(self, key: str) -> None:
        self._work(folder_of(key)).packs_reindexed += 1
        self.metrics.reindexed.inc()
        log.warning("pack had no index file, and was indexed again", key=key)

    def set_aside(self, problem: str) -> None:
        log.warning("pack is quarantined", tenant=self.tenant, reason=problem)

    def undone(self, day: str, why: str) -> None:
        self._work(day).merges_undone += 1
        self.metrics.undone.inc()
        log.warning("merge undone", tenant=self.tenant, day=day, reason=why)

    def deleted(self, key: str, reason: Reason, size_bytes: int) -> None:
        self._work(folder_of(key)).objects_deleted += 1
        self.metrics.deleted_objects.inc()
        self.metrics.deleted_bytes.labels(reason.value).inc(size_bytes)

    def failed(self, day: str, error: Exception) -> None:
        """Report an error; an unexpected one is logged with its traceback."""
        self._work(day).problem = reason = str(error) or type(error).__name__
        self.metrics.failures.inc()
        is_expected = isinstance(error, LokiError | OSError)
        log.error(
            "compaction failed",
            tenant=self.tenant,
            day=day,
            reason=reason,
            exc_info=None if is_expected else error,
        )

    def _work(self, day: str) -> DayReport:
        return self.days.setdefault(day, DayReport(self.tenant, day))
