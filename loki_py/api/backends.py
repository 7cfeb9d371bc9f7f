"""The services behind the routes; `dependencies` passes them to route functions."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from typing import TYPE_CHECKING, Protocol

from starlette.types import ASGIApp

from loki_py.analysis.insights.service import InsightQuerier
from loki_py.analysis.patterns.querier import PatternQuerier
from loki_py.analysis.saved_views import SavedViews
from loki_py.analysis.usage import StorageUsage
from loki_py.api.admin.ring_pages import Rings
from loki_py.api.context import Process
from loki_py.api.push.bodies import PushCaps
from loki_py.api.push.grpc_calls import PushMethod
from loki_py.cluster.protocols import EntrySource
from loki_py.cluster.status.service import StatusService
from loki_py.compaction.service import Compactor
from loki_py.config.limits import Overrides
from loki_py.deletion.service import Deletions
from loki_py.distributor.backfill import Backfill
from loki_py.distributor.service import Distributor
from loki_py.model.label_policy import LabelPolicy
from loki_py.querier.metadata.service import IndexQuerier
from loki_py.querier.service import Querier
from loki_py.querier.tail.service import TailQuerier
from loki_py.ruler.catalog import RuleCatalog
from loki_py.ruler.trial import RuleTrials
from loki_py.ruler.webhooks import Webhooks
from loki_py.storage.abc import ObjectStore

if TYPE_CHECKING:
    from loki_py.importing.feeder.status import FeederParts
    from loki_py.lake.sink import Sink


class IngesterBackend(Protocol):
    """Flushes the ingester, and shuts it down."""

    is_prepared: bool

    async def flush(self) -> None: ...

    def prepare(self, *, wanted: bool) -> None: ...

    async def shut_down(self, *, flush: bool, terminate: bool) -> None: ...


@dataclass(frozen=True, slots=True)
class DistributorBackend:
    """The services that handle pushes.

    Attributes:
        grpc_methods: handle OTLP's and Loki's pushes over gRPC.
        routes: maps each push path to an ASGI application that reads the body itself.
    """

    distributor: Distributor
    backfill: Backfill
    caps: PushCaps
    grpc_methods: Sequence[PushMethod]
    routes: Mapping[str, ASGIApp]


@dataclass(frozen=True, slots=True)
class QuerierBackend:
    """The services that handle queries.

    Attributes:
        patterns, deletions: None if the settings turn the feature off.
        lake: the object store with the Iceberg snapshots.
        partial_source: that view of the ring; None in a single process.
    """

    queries: Querier
    index: IndexQuerier
    insights: InsightQuerier
    tails: TailQuerier
    patterns: PatternQuerier | None
    deletions: Deletions | None
    lake: ObjectStore
    views: SavedViews
    usage: StorageUsage
    partial_source: EntrySource | None

    def restricted_to(self, policy: LabelPolicy) -> QuerierBackend:
        """Return the services as a caller with this policy may use them.

        Those that are not replaced here cannot hide streams. `api.auth.gates` keeps
        restricted callers off their routes.
        """
        return replace(
            self._with_queries(self.queries.restricted_to(policy)),
            tails=self.tails.restricted_to(policy),
        )

    def allowing_partial(self) -> QuerierBackend:
        """Return services that warn of missing entries; tails still fail."""
        return self._with_queries(self.queries.allowing_partial(self.partial_source))

    def _with_queries(self, queries: Querier) -> QuerierBackend:
        return replace(
            self,
            queries=queries,
            patterns=self.patterns and replace(self.patterns, querier=queries),
            index=replace(self.index, querier=queries),
            insights=replace(self.insights, querier=queries),
        )


@dataclass(frozen=True, slots=True)
class CompactorBackend:
    compactor: Compactor
    sinks: Sequence[Sink]


@dataclass(frozen=True, slots=True)
class RulerBackend:
    rules: RuleCatalog
    trials: RuleTrials
    webhooks: Webhooks


@dataclass(frozen=True, slots=True)
class Backends:
    """All backends; a backend is None if the process does not run its component.

    Attributes:
        rings, status: None in a worker.
        feeder: also None if no feeder sources are configured.
    """

    process: Process
    overrides: Overrides
    rings: Rings | None = None
    status: StatusService | None = None
    ingester: IngesterBackend | None = None
    querier: QuerierBackend | None = None
    compactor: CompactorBackend | None = None
    ruler: RulerBackend | None = None
    feeder: FeederParts | None = None
