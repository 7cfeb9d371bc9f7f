"""Decide which HTTP requests the audit log gets, and describe them."""

from contextlib import suppress
from typing import Any
from urllib.parse import urlencode

from loki_py.api.auth.audit import QUERY_CHARS_MAX, AuditedCall, AuditedRead
from loki_py.api.auth.cookies import authorization_of
from loki_py.api.auth.gates import Access, Gate
from loki_py.api.auth.rights import NOBODY
from loki_py.api.auth.tenants import tenant_of_namespace
from loki_py.api.context import REFUSED
from loki_py.api.http.requests import LOGQL_PARAMETERS, LokiRequest
from loki_py.base.encoding.rfc3339 import print_time
from loki_py.errors import RequestRejected
from loki_py.model.tenants import TENANT_BYTES_MAX


def audit_request(
    request: LokiRequest, gate: Gate, *, status: int, size: int, is_change: bool = False
) -> None:
    """Log an admin call, a refused request, or a read if reads are audited.

    Args:
        size: the bytes of the response that were sent.
        is_change: whether the request may have side effects.
    """
    context = request.context
    is_refused = context.guard is not None and status in REFUSED
    # A caller who loses access during a response has both read and been refused.
    was_admitted = request.caller.principal is not NOBODY
    if context.audit.has_reads and gate.is_read and (was_admitted or not is_refused):
        context.audit.note_read(_read_of(request, gate, status, size))
    # Where nobody has asked for tokens or an audit, a look at the status is no event.
    is_wanted = is_change or context.wants_audit
    if not (is_refused or (gate.access is Access.ADMIN and is_wanted)):
        return
    parameters = str(request.parameters) or request.url.query
    call = AuditedCall(status=status, **_fields_of(request, gate, parameters))
    if is_refused:
        context.note_refused(
            call,
            authorization=authorization_of(request.scope["headers"]),
            org_id=request.header_of("x-scope-orgid"),
        )
    else:
        context.audit.note(call)


def _read_of(request: LokiRequest, gate: Gate, status: int, size: int) -> AuditedRead:
    pairs = request.parameters.multi_items()
    others = urlencode([pair for pair in pairs if pair[0] not in LOGQL_PARAMETERS])
    start, end = [print_time(at, fraction=True) for at in request.times_ns] or ("", "")
    logql = request.logql
    return AuditedRead(
        **_fields_of(request, gate, others),
        status=status,
        # A query that has run stays whole, or padding could hide it. The limits on a
        # request's size bound it.
        logql=logql[:QUERY_CHARS_MAX] if status == 400 else logql,
        start=start,
        end=end,
        bytes=size,
        restricted=bool(request.caller.policy),
        unverified_grafana_user=request.header_of("x-grafana-user"),
        ended=request.ended,
    )


def _fields_of(request: LokiRequest, gate: Gate, parameters: str) -> dict[str, Any]:
    principal, guard = request.caller.principal, request.context.guard
    if principal is NOBODY and guard:  # a header may have been refused before
        with suppress(RequestRejected):
            principal = guard.owner_of(authorization_of(request.scope["headers"]))
    namespace = request.path_params.get("tenant", "")[:TENANT_BYTES_MAX]
    return {
        "who": principal.name,
        "issuer": principal.issuer,
        "subject": principal.subject,
        "client": request.client.host if request.client else "",
        "method": request.scope["method"],
        "route": gate.name,
        "query": "&".join(filter(None, (urlencode(request.path_params), parameters))),
        "tenant": request.caller.tenant or tenant_of_namespace(namespace),
    }
