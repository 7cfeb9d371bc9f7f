"""What each route requires of its callers, and how it treats restricted ones. Pure."""

from dataclasses import dataclass
from enum import Enum, auto


class Access(Enum):
    """The right that a route needs."""

    OPEN = "nothing"
    KNOWN = "any token"
    READ = "read"
    WRITE = "write"
    METRICS = "metrics"
    ADMIN = "admin"


class PolicyUse(Enum):
    """What a route does for a caller who may see only some streams."""

    REFUSES = auto()
    """It responds with 403. This is the default, so a new route reveals nothing."""
    FILTERS = auto()
    """It reads only through `QuerierBackend.restricted_to`."""
    READS_NO_STREAMS = auto()
    """Its response is the same whatever is stored."""


@dataclass(frozen=True, slots=True)
class Gate:
    """What a route requires of its callers.

    Attributes:
        has_tenant: whether the route accesses a tenant's data.
        accepts_several: whether a request may name several tenants, provided that
            multi-tenant queries are enabled.
        name: the route's name in metrics.
    """

    access: Access
    has_tenant: bool = True
    accepts_several: bool = False
    name: str = ""
    policy_use: PolicyUse = PolicyUse.REFUSES

    @property
    def is_read(self) -> bool:
        """Whether its calls belong in the audit of reads."""
        may_read = self.access in {Access.READ, Access.KNOWN}
        return may_read and self.policy_use is not PolicyUse.READS_NO_STREAMS

    @property
    def is_query(self) -> bool:
        """Whether its calls are listed and logged as queries."""
        return self.policy_use is PolicyUse.FILTERS or self.name == "loki_api_v1_usage"


def push_gate(access: Access = Access.WRITE, name: str = "") -> Gate:
    """Return the gate of a route that stores entries; selectors limit only reading."""
    return Gate(access, name=name, policy_use=PolicyUse.READS_NO_STREAMS)


_ACCESS_OF_PATH = {
    "/": Access.OPEN,
    "/ui/{digest}/{name}": Access.OPEN,
    "/session": Access.OPEN,
    "/session/login": Access.OPEN,
    "/session/callback": Access.OPEN,
    "/session/tenants": Access.KNOWN,
    "/ready": Access.OPEN,
    "/docs": Access.OPEN,
    "/docs/{name}": Access.OPEN,
    "/openapi.json": Access.OPEN,
    "/loki/api/v1/status/buildinfo": Access.KNOWN,
    "/metrics": Access.METRICS,
    "/loki/api/v1/delete": Access.ADMIN,
    "/feeder/events": Access.WRITE,
    "/loki/api/v1/backfill": Access.ADMIN,
    "/loki/api/v1/release_streams": Access.ADMIN,
    "/loki/api/v1/ingesters": Access.ADMIN,
}

_RULES = ("/loki/api/v1/rules/{", "/api/prom/rules/{")

_FILTERING = {
    *(
        f"/loki/api/v1/{name}"
        for name in (
            "query", "query_range", "export", "tail", "patterns",
            "label", "labels", "label/{name}/values", "series",
            "index/stats", "index/shards", "index/volume", "index/volume_range",
            "detected_labels", "detected_fields", "detected_field/{name}/values",
            "insights/fields", "insights/patterns", "insights/changes",
            "insights/trace",
        )
    ),
    *(
        f"/api/prom/{name}"
        for name in ("query", "tail", "label", "label/{name}/values", "series")
    ),
}  # fmt: skip

_READING_NO_STREAMS = {
    "/loki/api/v1/format_query",
    "/loki/api/v1/drilldown-limits",
    "/loki/api/v1/status/buildinfo",
    "/config/tenant/v1/limits",
    "/feeder/events",
}


def access_of(path: str, *, has_tenant: bool, is_change: bool = False) -> Access:
    """Return the right that a route needs.

    By default, a route that has a tenant needs `read`, and any other route needs
    `admin`.

    Args:
        is_change: whether the route has no GET. Changing rules needs `admin`, and
            changing shared views `write`.
    """
    if is_change and path.startswith(_RULES):
        return Access.ADMIN
    if is_change and path == "/loki/api/v1/views":
        return Access.WRITE
    if path.startswith("/iceberg/"):
        return Access.KNOWN  # the tenant is in the path, see `api.lake.iceberg`
    default = Access.READ if has_tenant else Access.ADMIN
    return _ACCESS_OF_PATH.get(path, default)


def policy_use_of(path: str) -> PolicyUse:
    if path in _FILTERING:
        return PolicyUse.FILTERS
    if path in _READING_NO_STREAMS:
        return PolicyUse.READS_NO_STREAMS
    return PolicyUse.REFUSES
