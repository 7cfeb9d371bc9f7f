"""Serve API routes through a `Front`, without the rest of a server process."""

from types import SimpleNamespace

from loki_py.api.auth.sites import Sites
from loki_py.api.front import Front
from loki_py.api.server.application import ApiServer
from loki_py.config.limits import Limits, StaticOverrides


def new_server(routers, pushes, context, *, version, querier=(), **backends):
    """Return an ASGI application that serves the routers.

    `querier` and `backends` supply the attributes of its stub querier and backends.
    """
    backends.setdefault("overrides", StaticOverrides(Limits()))
    backends = SimpleNamespace(querier=SimpleNamespace(**dict(querier)), **backends)
    server = ApiServer(routers, backends, pushes, context, version=version)
    return Front(lambda: server, pushes, context, early={}, sites=Sites())
