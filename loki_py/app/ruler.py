"""Construct the ruler of a process, and run its queries."""

import asyncio
from pathlib import Path

from loki_py.app.parts import Brought, Parts
from loki_py.model.results import Data
from loki_py.querier.requests import InstantRequest, RangeRequest
from loki_py.querier.service import Querier
from loki_py.querier.shared_ranges import SharedRanges
from loki_py.ruler.alert_store import StoredAlerts
from loki_py.ruler.catalog import RuleCatalog
from loki_py.ruler.group_run import Evaluator
from loki_py.ruler.metrics import GroupMetrics, NotifierMetrics, WriterMetrics
from loki_py.ruler.notifier import Notifier, alertmanager_of
from loki_py.ruler.relabel import check_steps
from loki_py.ruler.remote_write import RemoteWriter, WriterSettings, remote_write_of
from loki_py.ruler.service import Ruler
from loki_py.ruler.store import RuleStore
from loki_py.ruler.templates import Surroundings
from loki_py.ruler.trial import RuleTrials, RunCost

SHARED_TIMES_MAX, SHARED_S = 16, 60.0
"""Evaluations whose ranges are kept for the next rule, and for how long at most."""

_TRIAL_TAGS = {"source": "rule-trial"}


class RuleAnswers:
    """Runs the queries of rules and of trials, under the limits of their tenants.

    Queries of the same time, as those of a group, read equal ranges only once.
    """

    def __init__(self, querier: Querier) -> None:
        self._querier = querier
        self._shared: dict[tuple[str, int], SharedRanges] = {}

    async def ask(self, tenant: str, query: str, at_ns: int) -> Data:
        shared = self._shared.get(key := (tenant, at_ns))
        if shared is None:
            shared = self._shared[key] = SharedRanges()
            asyncio.get_running_loop().call_later(SHARED_S, self._shared.pop, key, None)
        while len(self._shared) > SHARED_TIMES_MAX:
            del self._shared[next(iter(self._shared))]
        request = InstantRequest(
            query, at_ns, limit=1, tags={"source": "ruler"}, shared=shared
        )
        answer = await self._querier.query(tenant, request)
        return answer.result.data

    async def over(
        self, tenant: str, query: str, *, start_ns: int, end_ns: int, step_ns: int
    ) -> Data:
        asked = RangeRequest(
            query, start_ns, end_ns, step_ns, limit=1, tags=_TRIAL_TAGS
        )
        return (await self._querier.query_range(tenant, asked)).result.data

    async def cost(self, tenant: str, query: str, *, at_ns: int) -> RunCost:
        asked = InstantRequest(query, at_ns, limit=1, tags=_TRIAL_TAGS)
        cost = (await self._querier.query(tenant, asked)).cost
        read = cost.read
        return RunCost(
            cost.exec_ns,
            read.head_bytes + read.block_bytes + read.metadata_bytes,
            read.head_rows + read.block_rows,
        )


def ruler_brings(parts: Parts) -> Brought:
    """Return the ruler, and what its routes need.

    Raises: ConfigInvalid if a relabelling step is invalid.
    """
    own, store, clock = parts.config.ruler, parts.store.store, parts.clock
    ring = parts.cluster.rulers if parts.cluster else None
    answers = RuleAnswers(parts.new_querier(parts.overrides, results=parts.results))
    folder = parts.config.ruler_storage.local.directory
    groups = RuleStore(store, Path(folder) if folder else None)
    notifier, writer = _notifier_of(parts), _writer_of(parts)
    evaluator = Evaluator(own, answers.ask, notifier, writer, clock)
    metrics = GroupMetrics(parts.registry)
    ruler = Ruler(groups, store, evaluator, metrics, ring.owns if ring else None)
    news, tell = parts.news_of("rule", ruler.changed, ruler.changed)
    services = {**parts.query_services, **({"ruler-ring": ring} if ring else {})}
    services |= {"notifier": notifier, "remote-write": writer, "ruler": ruler, **news}
    alerts, interval_ns = StoredAlerts(store), own.evaluation_ns
    catalog = RuleCatalog(
        groups, alerts, ruler, parts.overrides, clock, interval_ns, tell
    )
    surroundings = Surroundings(own.external_labels, own.external_url)
    trials = RuleTrials(answers, interval_ns, surroundings)
    return Brought(services, asked={"rules": catalog, "rule_trials": trials})


def _notifier_of(parts: Parts) -> Notifier:
    own, limits_of = parts.config.ruler, parts.overrides.limits_of
    check_steps(own.alert_relabel_configs)
    return Notifier(
        lambda tenant: alertmanager_of(own, limits_of(tenant)),
        own.external_labels,
        parts.clock,
        NotifierMetrics(parts.registry),
    )


def _writer_of(parts: Parts) -> RemoteWriter:
    own, limits_of = parts.config.ruler, parts.overrides.limits_of
    for client in own.remote_write.clients.values():
        check_steps(client.write_relabel_configs)
    return RemoteWriter(
        WriterSettings(
            Path(parts.config.ruler_wal_directory),
            own.wal.age_ns_max,
            own.remote_write.add_org_id_header,
        ),
        lambda tenant: remote_write_of(own, limits_of(tenant)),
        parts.clock,
        WriterMetrics(parts.registry),
    )
