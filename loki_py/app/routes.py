"""Choose the HTTP routers of a process according to its components.

This module is imported only after startup, because importing FastAPI is slow.
"""

from collections.abc import Collection, Mapping, Sequence

from fastapi import APIRouter

from loki_py.api import session, web_ui
from loki_py.api.admin import compactor, deletes, feeder, queries, ring, rules, status
from loki_py.api.admin import process as admin
from loki_py.api.auth.gates import Access
from loki_py.api.backends import Backends
from loki_py.api.context import ApiContext
from loki_py.api.query import usage, views
from loki_py.api.query.routers import READS
from loki_py.api.route import LokiRoute
from loki_py.api.server.application import ApiServer

ROUTERS: Mapping[str, Sequence[APIRouter]] = {
    "ingester": [admin.actions, ring.actions],
    "querier": [*READS, views.router, usage.router],
    "deletion": [deletes.router],
    "compactor": [compactor.router, compactor.actions],
    "ruler": [rules.router, rules.trials],
    "rule-changes": [rules.changes],
    "feeder": [feeder.events, feeder.actions, feeder.router],
    "process": [admin.router, ring.router, status.router, status.actions],
    "cluster": [queries.router, queries.actions, compactor.rounds],
    "page": [web_ui.router, session.router],
}
"""The routers of each component or feature; the busiest come first."""


def server_of(
    has: Collection[str],
    backends: Backends,
    push_paths: Collection[str],
    context: ApiContext,
    *,
    is_first: bool,
) -> ApiServer:
    """Return the routes of a listener.

    Args:
        has: the enabled keys of `ROUTERS`, and "lake" if it is enabled.
        is_first: False for the admin listener.
    """
    process = backends.process

    def has_route(route: LokiRoute) -> bool:
        if not process.config.server.admin_listen_address:
            return True
        # With two listeners, the first serves tenant routes, the second admin routes.
        is_on_both = route.gate.access in {Access.OPEN, Access.KNOWN}
        return is_on_both or route.gate.has_tenant == is_first

    routers = [each for name, row in ROUTERS.items() if name in has for each in row]
    if "lake" in has:
        from loki_py.api.lake import iceberg  # noqa: PLC0415  # rarely needed

        routers += [iceberg.router, iceberg.refusals]
    return ApiServer(
        routers,
        backends,
        push_paths,
        context,
        version=process.version,
        has_route=has_route,
    )
