"""Querier metrics: the queue, memory, the result cache and bytes read."""

from prometheus_client import CollectorRegistry

from loki_py.base.runtime.metrics import Metrics, TenantSeries
from loki_py.base.runtime.scheduler import FairSemaphore
from loki_py.querier.memory import QueryMemory
from loki_py.querier.result_cache import ResultCache
from loki_py.scan.spec import ReadStats


class QueryMetrics:
    """The metrics of all queries of a process, those of rules included."""

    def __init__(
        self,
        registry: CollectorRegistry,
        slots: FairSemaphore | None,
        memory: QueryMemory,
        results: ResultCache,
    ) -> None:
        new = Metrics(registry, "loki_py_")
        if slots is not None:  # a worker uses those of the main process
            queued = new.gauge("queries_queued", "Queries waiting in the queue.")
            queued.set_function(lambda: slots.waiting_count)
            running = new.gauge("queries_running", "Queries currently running.")
            running.set_function(lambda: slots.running_count)
        new.gauge(
            "query_memory_bytes", "Memory that running queries have reserved."
        ).set_function(lambda: memory.taken)
        new.gauge(
            "query_memory_limit_bytes",
            "Memory that the queries of all tenants may reserve.",
        ).set(memory.total_bytes)
        new.gauge(
            "result_cache_bytes",
            "Bytes of the partial results that this process has cached.",
        ).set_function(lambda: results.size_bytes)
        self.queue_seconds = new.histogram(
            "query_queue_seconds", "Time that admitted queries spent in the queue."
        )
        self._lookups = new.counter(
            "result_cache_lookups_total", "Fragments looked up in the result cache."
        )
        self._hits = new.counter(
            "result_cache_hits_total", "Fragments whose partial result was cached."
        )
        self._bytes = TenantSeries(registry).counters(
            {
                "loki_py_query_scanned_bytes_total": (
                    "Uncompressed bytes of lines and metadata that queries read."
                ),
                "loki_py_query_fetched_bytes_total": (
                    "Bytes of packs that queries fetched, from the store or its cache."
                ),
            },
            "tenant",
        )

    def read(self, tenant: str, stats: ReadStats) -> None:
        """Count what one leaf has read, even if its query failed."""
        scanned = stats.head_bytes + stats.block_bytes + stats.metadata_bytes
        self._bytes.add(tenant, (tenant,), scanned, stats.compressed_bytes)
        self._lookups.inc(stats.results_asked)
        self._hits.inc(stats.results_found)
