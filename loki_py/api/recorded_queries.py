"""Describe a request that reads lines, for the list of queries."""

from collections.abc import Callable

from loki_py.api.auth.access import Caller
from loki_py.api.auth.rights import NOBODY, Principal
from loki_py.model.query_records import DETAIL_CHARS_MAX, QueryRecord, cut

ID_HEADER = "x-query-id"


def record_of(
    caller: Caller, route: str, text: str, address: str, header_of: Callable[[str], str]
) -> QueryRecord:
    principal = caller.principal
    dashboard = header_of("x-dashboard-uid")
    if dashboard and (panel := header_of("x-panel-id")):
        dashboard += f"/{panel}"
    return QueryRecord(
        tenant=caller.tenant,
        route=route,
        query=text,
        caller="" if principal is NOBODY else principal.name,
        owner=owner_of(principal),
        address=address,
        grafana_user=cut(header_of("x-grafana-user"), DETAIL_CHARS_MAX),
        dashboard=cut(dashboard, DETAIL_CHARS_MAX),
        tags=header_of("x-query-tags"),
    )


def owner_of(principal: Principal) -> str:
    """Return a text that is equal only for the same token or login."""
    return f"{principal.issuer} {principal.subject or principal.name}"
