"""Construct the ruler of a process, and run its queries."""

import asyncio
from pathlib import Path
from typing import TYPE_CHECKING

from loki_py.api.backends import RulerBackend
from loki_py.app.base import Base, Component
from loki_py.app.notifications import notifications_of
from loki_py.app.querier import ReadPath
from loki_py.base.runtime.lru import Lru
from loki_py.base.time_units import NS_PER_S
from loki_py.model.query_records import QueryRecord
from loki_py.model.results import Data, Streams
from loki_py.querier.requests import InstantRequest, QueryResponse, RangeRequest
from loki_py.querier.running import RunningQueries
from loki_py.querier.service import Querier
from loki_py.querier.shared_ranges import SharedRanges
from loki_py.ruler.alert_store import StoredAlerts
from loki_py.ruler.catalog import RuleCatalog
from loki_py.ruler.group_run import RuleContext
from loki_py.ruler.metrics import (
    GroupMetrics,
    NotifierMetrics,
    WebhookMetrics,
    WriterMetrics,
)
from loki_py.ruler.notifier import Notifier, alertmanager_of
from loki_py.ruler.relabel import check_steps
from loki_py.ruler.remote_write import RemoteWriter, WriterSettings, remote_write_of
from loki_py.ruler.service import Peers, Ruler
from loki_py.ruler.store import RuleStore
from loki_py.ruler.templates import TemplateContext
from loki_py.ruler.trial import RuleTrials, RunCost
from loki_py.ruler.webhook_messages import Search
from loki_py.ruler.webhooks import Webhooks

if TYPE_CHECKING:
    from loki_py.app.member.cluster import Cluster

SHARED_TIMES_MAX, SHARED_S = 16, 60.0
"""The size and lifetime of the cache through which rules share range aggregations.
The cache has one item per tenant and evaluation time."""

_TAGS = {"source": "ruler"}
_TRIAL_TAGS = {"source": "rule-trial"}


class RuleQueries:
    """Runs the queries of rules and of rule backtests, under the tenant's limits.

    Queries with the same evaluation time, as in a rule group, share the results of
    identical range aggregations.
    """

    def __init__(self, querier: Querier, running: RunningQueries) -> None:
        self._querier, self._running = querier, running
        self._shared = Lru[SharedRanges](SHARED_TIMES_MAX)

    async def ask(self, tenant: str, query: str, at_ns: int) -> Data:
        shared = self._shared.get(key := (tenant, at_ns))
        if shared is None:
            self._shared.put(key, shared := SharedRanges())
            asyncio.get_running_loop().call_later(SHARED_S, self._shared.drop, key)
        request = InstantRequest(
            query, at_ns, limit=1, tags=_TAGS, shared=shared, is_rule=True
        )
        return (await self._run(tenant, request)).result.data

    async def lines(self, tenant: str, search: Search, limit: int) -> list[str]:
        request = RangeRequest(
            search.query,
            start_ns=search.start_ns,
            end_ns=search.end_ns,
            step_ns=NS_PER_S,
            limit=limit,
            tags=_TAGS,
            is_rule=True,
        )
        found = (await self._run(tenant, request)).result.data
        assert isinstance(found, Streams)
        return list(found.line.take(found.timestamp_ns.argsort()).to_pylist())

    async def over(
        self, tenant: str, query: str, *, start_ns: int, end_ns: int, step_ns: int
    ) -> Data:
        request = RangeRequest(
            query, start_ns, end_ns, step_ns, limit=1, tags=_TRIAL_TAGS
        )
        return (await self._run(tenant, request)).result.data

    async def cost(self, tenant: str, query: str, *, at_ns: int) -> RunCost:
        request = InstantRequest(query, at_ns, limit=1, tags=_TRIAL_TAGS)
        cost = (await self._run(tenant, request)).cost
        read = cost.read
        return RunCost(
            cost.exec_ns,
            read.head_bytes + read.block_bytes + read.metadata_bytes,
            read.head_rows + read.block_rows,
        )

    async def _run(
        self, tenant: str, request: InstantRequest | RangeRequest
    ) -> QueryResponse:
        record = QueryRecord(
            tenant=tenant,
            route="rule" if request.is_rule else "rule_trial",
            query=request.query,
            tags=f"source={request.tags['source']}",
        )
        async with self._running.running(record):
            if isinstance(request, InstantRequest):
                record.start_ns = record.end_ns = request.time_ns
                return await self._querier.query(tenant, request)
            record.start_ns, record.end_ns = request.start_ns, request.end_ns
            return await self._querier.query_range(tenant, request)


def ruler_component(
    base: Base, cluster: Cluster | None, reads: ReadPath
) -> Component[RulerBackend]:
    """Construct the ruler; raise ConfigInvalid if a relabelling step is invalid."""
    own, store, clock = base.config.ruler, base.store.store, base.clock
    ring = cluster.rings.rulers if cluster else None
    queries = RuleQueries(reads.new_querier(base.overrides), base.queries)
    folder = base.config.ruler_storage.local.directory
    groups = RuleStore(store, Path(folder) if folder else None)
    notifier, writer = _notifier_of(base), _writer_of(base)
    webhooks = _webhooks_of(base, queries)
    evaluator = RuleContext(own, queries.ask, notifier, writer, clock, webhooks)
    metrics = GroupMetrics(base.registry)
    ruler = Ruler(groups, store, evaluator, metrics, ring.owns if ring else None)
    news, notify = notifications_of(
        base, cluster, "rule", changed=ruler.changed, all_changed=ruler.changed
    )
    if ring is not None:
        ruler.peers = Peers(notify, lambda: all(n.is_watching for n in news.values()))
    services = {**reads.services, **({"ruler-ring": ring} if ring else {})}
    services |= {"notifier": notifier, "webhooks": webhooks, "remote-write": writer}
    services |= {"ruler": ruler, **news}
    alerts, interval_ns = StoredAlerts(store), own.evaluation_ns
    catalog = RuleCatalog(
        groups, alerts, ruler, base.overrides, clock, interval_ns, notify
    )
    template_context = TemplateContext(own.external_labels, own.external_url)
    trials = RuleTrials(queries, interval_ns, template_context)
    return Component(RulerBackend(catalog, trials, webhooks), services)


def _notifier_of(base: Base) -> Notifier:
    own, limits_of = base.config.ruler, base.overrides.limits_of
    check_steps(own.alert_relabel_configs)
    return Notifier(
        lambda tenant: alertmanager_of(own, limits_of(tenant)),
        own.external_labels,
        base.clock,
        NotifierMetrics(base.registry),
    )


def _webhooks_of(base: Base, queries: RuleQueries) -> Webhooks:
    own, server = base.config.ruler, base.config.server
    scheme = "https" if server.http_tls_config.cert_file else "http"
    ui_url = own.ui_url or f"{scheme}://localhost:{server.http_listen_port}"
    metrics = WebhookMetrics(base.registry)
    tenant = base.config.no_auth_tenant
    return Webhooks(
        own, ui_url, queries.lines, base.clock, metrics, no_auth_tenant=tenant
    )


def _writer_of(base: Base) -> RemoteWriter:
    own, limits_of = base.config.ruler, base.overrides.limits_of
    for client in own.remote_write.clients.values():
        check_steps(client.write_relabel_configs)
    return RemoteWriter(
        WriterSettings(
            Path(base.config.ruler_wal_directory),
            own.wal.age_ns_max,
            own.remote_write.add_org_id_header,
        ),
        lambda tenant: remote_write_of(own, limits_of(tenant)),
        base.clock,
        WriterMetrics(base.registry),
    )
