"""FastAPI dependencies that route functions can declare as arguments.

    @router.get("/loki/api/v1/example")
    async def example(tenant: Tenant, queries: Queries) -> Response: ...

Each alias, such as `Tenant`, declares the type that its function returns. mypy checks
only the function, so a test checks that the alias's type matches the return type.
"""

from typing import Annotated

from fastapi import Depends

from loki_py.analysis.insights.service import InsightQuerier
from loki_py.analysis.patterns.querier import PatternQuerier
from loki_py.analysis.saved_views import SavedViews
from loki_py.analysis.usage import StorageUsage
from loki_py.api.admin.ring_pages import Rings
from loki_py.api.backends import (
    IngesterBackend,
    QuerierBackend,
    RulerBackend,
)
from loki_py.api.context import Process
from loki_py.api.http.partial import allows_partial
from loki_py.api.http.requests import LokiRequest
from loki_py.cluster.status.service import StatusService
from loki_py.compaction.service import Compactor
from loki_py.config.limits import Overrides
from loki_py.deletion.service import Deletions
from loki_py.errors import RequestRejected
from loki_py.querier.metadata.service import IndexQuerier
from loki_py.querier.service import Querier
from loki_py.querier.tail.service import TailQuerier
from loki_py.ruler.catalog import RuleCatalog
from loki_py.ruler.trial import RuleTrials
from loki_py.ruler.webhooks import Webhooks
from loki_py.storage.abc import ObjectStore


async def one_tenant(request: LokiRequest) -> str:
    return request.caller.tenant


async def several_tenants(request: LokiRequest) -> str:
    """Return the request's tenants, as `a|b` if there are several."""
    return request.caller.tenant


def _present[T](backend: T | None) -> T:
    if backend is None:
        raise RequestRejected("not found", status=404)
    return backend


def querier_of(request: LokiRequest) -> QuerierBackend:
    """Return the services of queries, which see only the caller's streams."""
    backend, policy = _present(request.backends.querier), request.caller.policy
    return backend.restricted_to(policy) if policy else backend


def _reader_of(request: LokiRequest) -> QuerierBackend:
    """Like `querier_of`, but results may be partial if the request allows it."""
    backend = querier_of(request)
    return backend.allowing_partial() if allows_partial(request) else backend


def _ruler_of(request: LokiRequest) -> RulerBackend:
    return _present(request.backends.ruler)


async def _process(request: LokiRequest) -> Process:
    return request.backends.process


async def _overrides(request: LokiRequest) -> Overrides:
    return request.backends.overrides


async def _rings(request: LokiRequest) -> Rings:
    return _present(request.backends.rings)


async def status_of(request: LokiRequest) -> StatusService:
    return _present(request.backends.status)


async def _ingester(request: LokiRequest) -> IngesterBackend:
    return _present(request.backends.ingester)


async def _queries(request: LokiRequest) -> Querier:
    return _reader_of(request).queries


async def _index(request: LokiRequest) -> IndexQuerier:
    return _reader_of(request).index


async def _insights(request: LokiRequest) -> InsightQuerier:
    return _reader_of(request).insights


async def _tails(request: LokiRequest) -> TailQuerier:
    return querier_of(request).tails


async def _patterns(request: LokiRequest) -> PatternQuerier:
    return _present(_reader_of(request).patterns)


async def _deletions(request: LokiRequest) -> Deletions:
    return _present(querier_of(request).deletions)


async def _lake(request: LokiRequest) -> ObjectStore:
    return querier_of(request).lake


async def _views(request: LokiRequest) -> SavedViews:
    return querier_of(request).views


async def _usage(request: LokiRequest) -> StorageUsage:
    return querier_of(request).usage


async def compactor_of(request: LokiRequest) -> Compactor:
    return _present(request.backends.compactor).compactor


async def _rules(request: LokiRequest) -> RuleCatalog:
    return _ruler_of(request).rules


async def _trials(request: LokiRequest) -> RuleTrials:
    return _ruler_of(request).trials


async def _webhooks(request: LokiRequest) -> Webhooks:
    return _ruler_of(request).webhooks


PARTIAL_READERS = frozenset({_queries, _index, _insights, _patterns})
"""A route that takes one of these must put the warnings into its response."""

Tenant = Annotated[str, Depends(one_tenant)]
Tenants = Annotated[str, Depends(several_tenants)]
ThisProcess = Annotated[Process, Depends(_process)]
Limits = Annotated[Overrides, Depends(_overrides)]
TheRings = Annotated[Rings, Depends(_rings)]
TheStatus = Annotated[StatusService, Depends(status_of)]
TheIngester = Annotated[IngesterBackend, Depends(_ingester)]
Queries = Annotated[Querier, Depends(_queries)]
Index = Annotated[IndexQuerier, Depends(_index)]
Insights = Annotated[InsightQuerier, Depends(_insights)]
Tails = Annotated[TailQuerier, Depends(_tails)]
Patterns = Annotated[PatternQuerier, Depends(_patterns)]
DeleteRequests = Annotated[Deletions, Depends(_deletions)]
Lake = Annotated[ObjectStore, Depends(_lake)]
Views = Annotated[SavedViews, Depends(_views)]
Storage = Annotated[StorageUsage, Depends(_usage)]
TheCompactor = Annotated[Compactor, Depends(compactor_of)]
Rules = Annotated[RuleCatalog, Depends(_rules)]
Trials = Annotated[RuleTrials, Depends(_trials)]
TheWebhooks = Annotated[Webhooks, Depends(_webhooks)]
