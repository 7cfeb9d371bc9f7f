"""Export the flushed entries of a bucket or directory, without a server.

A querier without ingesters reads them. So duplicates, delete requests and retention
count as in any query. Nothing is written.
"""

import asyncio
import os
from collections.abc import Iterator
from contextlib import ExitStack, closing, contextmanager
from dataclasses import dataclass
from pathlib import Path

import pyarrow as pa
from prometheus_client import CollectorRegistry

from loki_py.app.checks.limit_checks import overrides_of
from loki_py.app.checks.store_checks import chosen_tenants, store_to_read
from loki_py.app.stores import WiredStore, ledger_of
from loki_py.base.runtime.clock import SystemClock
from loki_py.base.runtime.handover import Handover
from loki_py.client.export import Batches, ExportQuery, Warn
from loki_py.compaction.installations import Installations
from loki_py.compaction.retention_rules import ActiveRetentionRules
from loki_py.compaction.verify import losses_in
from loki_py.config.limits import Limits, StaticOverrides
from loki_py.config.schema import Config
from loki_py.deletion.active import ActiveTombstones
from loki_py.deletion.retention import retention_of, until_confirmed
from loki_py.deletion.store import DeleteStore
from loki_py.errors import ConfigInvalid, EntriesMissing
from loki_py.ingester.blocks.unflushed import unflushed_tenants
from loki_py.model.export_columns import columns_named, own_columns, schema_of
from loki_py.model.tombstones import FOR_EVER, Retention, Tombstones
from loki_py.querier.exec.executor import QueryExecutor
from loki_py.querier.export import Export, ExportRequest
from loki_py.querier.service import Querier
from loki_py.querier.sources.catalog import Sources
from loki_py.querier.sources.packs import StoreReader

_UNLIMITED = dict.fromkeys(
    ("max_query_length", "query_timeout", "max_chunks_per_query", "max_query_series"), 0
)
"""The limits protect a server's other users, and here there are none."""

_ORDERS = {"": None, "forward": False, "backward": True}


@dataclass(frozen=True, slots=True)
class StoreExports:
    """Runs the exports of one tenant; its event loop runs only while we wait.

    Attributes:
        has_unflushed: whether an ingester has further lines; None if that is unknown.
    """

    runner: asyncio.Runner
    querier: Querier
    tenant: str
    has_unflushed: bool | None

    def exported(self, query: ExportQuery, warn: Warn) -> Batches:
        """Like `client.export.exported`. Raises: RequestRejected, Unavailable."""
        request = ExportRequest(
            query.query,
            query.start_ns,
            query.end_ns,
            query.step_ns,
            _ORDERS[query.direction],
        )
        export = Export(self.querier, self.tenant, request)
        columns = columns_named(query.columns, is_metric=export.is_metric)
        columns = columns or own_columns(is_metric=export.is_metric)
        loop = self.runner.get_loop()
        batches = Handover[pa.RecordBatch](loop)
        task = loop.create_task(export.run(columns, batches.put))
        try:
            schema = schema_of(columns)
            yield pa.record_batch([pa.nulls(0, each.type) for each in schema], schema)
            while (batch := self.runner.run(batches.get(task))) is not None:
                yield batch
        finally:
            batches.close(task)
            self.runner.run(asyncio.wait([task]))
        for text in export.warnings:
            warn(text)


@contextmanager
def exports_of(config: Config, tenant: str) -> Iterator[StoreExports]:
    """Open a tenant's entries; `tenant` may be empty if the store has only one.

    Raises: ConfigInvalid if the store or the tenant does not exist; Unavailable.
    """
    with ExitStack() as stack:
        wired, clock = stack.enter_context(store_to_read(config)), SystemClock()
        unflushed = _unflushed_tenants(config)
        named = [tenant] if tenant else []
        tenants = chosen_tenants(wired.store, named, unflushed or ())
        if len(tenants) > 1:
            raise ConfigInvalid(f"name one of the {len(tenants)} tenants with --org-id")
        tenant = tenants[0] if tenants else config.no_auth_tenant
        ledger = ledger_of(config, wired, clock)
        retention = _retention_of(config, wired, tenant, now_ns=clock.now_ns())
        from_ns = Tombstones((), retention, clock.now_ns()).retained_from_ns
        for loss in losses_in(ledger, tenant, retained_from_ns=lambda: from_ns):
            raise EntriesMissing(str(loss))
        limits = StaticOverrides(Limits.model_validate(_UNLIMITED))
        deletes = DeleteStore(wired.store, ledger)
        tombstones = ActiveTombstones(
            deletes, limits, clock, retention_of=lambda _: retention
        )
        reader = StoreReader(wired.store, clock, ledger=ledger)
        executor = QueryExecutor(threads_count=0, concurrent_max=1, outstanding_max=1)
        stack.enter_context(closing(reader))
        stack.enter_context(closing(executor))
        sources = Sources([], reader, tombstones=tombstones)
        yield StoreExports(
            stack.enter_context(asyncio.Runner()),
            Querier(sources, executor, limits, clock),
            tenant,
            None if unflushed is None else tenant in unflushed,
        )


def _retention_of(
    config: Config, wired: WiredStore, tenant: str, *, now_ns: int
) -> Retention:
    """Return the configured retention, or else the one that the store has recorded."""
    overrides = overrides_of(config, CollectorRegistry())
    overrides.load()
    records = Installations(wired.store, ActiveRetentionRules(overrides), "")
    configured = FOR_EVER
    if config.compactor.retention_enabled:
        configured = retention_of(overrides.limits_of(tenant))
    if (accepted := records.accepted(now_ns=now_ns)) is None:
        return configured
    recorded = accepted.get(tenant, accepted[""])
    return recorded if configured == FOR_EVER else until_confirmed(configured, recorded)


def _unflushed_tenants(config: Config) -> set[str] | None:
    """Return None unless the data directory is that of the store's only ingester."""
    wal, blocks = Path(config.wal_directory), Path(config.block_directory)
    is_shared = config.common.storage.remote or config.is_clustered
    if is_shared or not os.access(wal, os.R_OK):
        return None
    try:
        return unflushed_tenants(wal, blocks)
    except OSError:
        return None
