"""What all routes need from the process: tenants, security, metrics, clock."""

from collections.abc import Awaitable, Callable
from dataclasses import dataclass, field

from prometheus_client import CollectorRegistry
from starlette.responses import PlainTextResponse

from loki_py.api.auth.access import Caller, Guard
from loki_py.api.auth.audit import AuditedCall, AuditLog
from loki_py.api.auth.cookies import authorization_of
from loki_py.api.auth.gates import Access, Gate, push_gate
from loki_py.api.auth.issuers import KeyUnknown
from loki_py.api.auth.login import Login
from loki_py.api.auth.policy_header import policy_in
from loki_py.api.auth.rights import NOBODY, Principal
from loki_py.api.auth.tenants import RawHeaders, Tenancy, only_value
from loki_py.api.http.errors import Headers
from loki_py.base.runtime.clock import Clock, SystemClock
from loki_py.base.runtime.lifecycle import Lifecycle
from loki_py.base.runtime.logs import LogLevel
from loki_py.base.runtime.metrics import RequestMetrics
from loki_py.base.runtime.scheduler import Quotas
from loki_py.base.time_units import NS_PER_S
from loki_py.config.schema import Config
from loki_py.distributor.refusal_log import RefusalLog
from loki_py.distributor.sender import Origin
from loki_py.errors import AccessDenied, NotReady, RequestRejected
from loki_py.model.tenants import TENANT_BYTES_MAX
from loki_py.querier.running import RunningQueries

REFUSED = {401, 403}
"""Statuses of requests that are refused for lack of rights."""

RECHECK_S = 1.0
"""How often the token of a long response, such as a tail, is checked again."""

WRITERS = push_gate()


@dataclass(frozen=True, slots=True)
class ApiContext:
    """The settings and services that all routes of one server share.

    Attributes:
        is_running: whether all components have started.
        compress_responses: whether to gzip responses if the client accepts it.
        guard: checks tokens; None if security is off.
        audit: logs admin calls.
        headers: added to every response.
        refusals: records the pushes that are refused as a whole.
        login: None if users cannot log in at an identity provider.
        honours_policy_header: `lbac.enabled`.
        queries: tracks the requests that read lines.
    """

    tenancy: Tenancy
    clock: Clock
    metrics: RequestMetrics
    is_running: Callable[[], bool]
    compress_responses: bool = True
    guard: Guard | None = None
    audit: AuditLog = field(default_factory=AuditLog)
    headers: Headers = ()
    refusals: RefusalLog | None = None
    login: Login | None = None
    honours_policy_header: bool = False
    quotas: Quotas = field(default_factory=Quotas)
    queries: RunningQueries = field(
        default_factory=lambda: RunningQueries(SystemClock())
    )

    @property
    def wants_audit(self) -> bool:
        """Whether the settings ask for tokens, or for an audit."""
        return bool(self.guard or self.audit.file or self.audit.has_reads)

    async def admit(self, headers: RawHeaders, gate: Gate) -> Caller:
        """Return the caller of a request, with its tenant and its restrictions.

        All requests go through this method: pushes, queries, tails and gRPC calls.

        Raises: AccessDenied, TenantInvalid, ValidationFailed, Unavailable.
        """
        if gate.has_tenant and self.tenancy.is_unknown:
            self._check_is_unnamed(headers)
        try:
            caller = self.caller_of(headers, gate)
        except KeyUnknown as unknown:
            await unknown.fetch()
            caller = self.caller_of(headers, gate)
        if gate.has_tenant and not self.tenancy.enabled:
            is_push = gate.access is Access.WRITE
            await self.tenancy.check_shared(headers, is_push=is_push)
        return caller

    def _check_is_unnamed(self, headers: RawHeaders) -> None:
        """Only a request without a header or token has one tenant in every mode."""
        if self.guard or any(key == b"x-scope-orgid" for key, _ in headers):
            self.check_running()
            raise NotReady(
                "the object store has not said yet whether it separates tenants; "
                "`loki-py status` says why"
            )

    def caller_of(self, headers: RawHeaders, gate: Gate) -> Caller:
        """Like `admit`, but with only the signing keys that are known now."""
        org_id = ""
        if gate.has_tenant and self.tenancy.enabled:
            org_id = only_value(headers, b"x-scope-orgid")
        if self.guard is not None:
            caller = self.guard.admit(authorization_of(headers), org_id, gate)
        elif gate.has_tenant:
            tenant = self.tenancy.tenant_of(org_id, several=gate.accepts_several)
            caller = Caller(tenant=tenant)
        else:
            caller = Caller()
        if self.honours_policy_header and gate.access is not Access.OPEN:
            caller = caller.narrowed(policy_in(headers))
        caller.check_policy(gate)
        return caller

    async def hints_on_empty(self, headers: RawHeaders) -> tuple[str, ...]:
        """Return the warnings of an empty result whose caller may have no tenant."""
        tenancy, keeper = self.tenancy, self.tenancy.keeper
        if (
            self.guard
            or not tenancy.is_optional
            or only_value(headers, b"x-scope-orgid")
        ):
            return ()
        if keeper is None or not await keeper.others_have_lines():
            return ()
        hint = (
            f"the request names no tenant, so it reads {tenancy.no_auth_tenant!r}, but "
            "other tenants have lines; name yours in the header X-Scope-OrgID"
        )
        return (hint,)

    async def principal_of(self, headers: RawHeaders) -> Principal:
        """Return the owner of a request's token, whatever its rights.

        Raises: AccessDenied.
        """
        if self.guard is None:
            return NOBODY
        authorization = authorization_of(headers)
        try:
            return self.guard.principal_of(authorization)
        except KeyUnknown as unknown:
            await unknown.fetch()
        return self.guard.principal_of(authorization)

    async def pusher_of(
        self, headers: RawHeaders, address: str, gate: Gate = WRITERS
    ) -> tuple[str, Origin]:
        """Return the tenant and the origin of a push; record and raise a refusal.

        That refusal has no tenant, or anyone could write to a tenant's list.
        """
        named = dict(headers)
        forwarded_for = named.get(b"x-forwarded-for", b"")
        try:
            principal, tenant, _ = await self.admit(headers, gate)
        except RequestRejected as error:
            authorization = named.get(b"authorization", b"").decode("latin-1")
            owner = self.guard.owner_of(authorization) if self.guard else NOBODY
            token = "" if owner is NOBODY else owner.name
            self.note_rejected("", Origin(address, token, forwarded_for), error)
            raise
        token = principal.name if self.guard else ""
        return tenant, Origin(address, token, forwarded_for)

    def note_rejected(
        self, tenant: str, origin: Origin, error: RequestRejected
    ) -> None:
        if self.refusals is not None:
            self.refusals.note_error(tenant, origin, error)

    def note_refused(
        self, call: AuditedCall, *, authorization: str, org_id: str
    ) -> None:
        """Log a refused request; fill in its caller and tenant if they are missing."""
        if self.guard is None or call.status not in REFUSED:
            return
        if call.who == NOBODY.name:
            call.set_caller(self.guard.owner_of(authorization))
        if org_id and not self.tenancy.enabled:
            org_id = self.tenancy.no_auth_tenant
        call.tenant = call.tenant or org_id[:TENANT_BYTES_MAX]
        self.audit.note_refused(call)

    def note_import(
        self, call: AuditedCall, *, authorization: str, org_id: str
    ) -> None:
        """Log a call of the backfill, with its caller and the tenant that it is for."""
        if self.guard is not None:
            call.set_caller(principal := self.guard.owner_of(authorization))
            org_id = org_id or self.guard.default_tenant_of(principal, "admin")
        is_named = org_id and self.tenancy.enabled
        tenant = org_id if is_named else self.tenancy.no_auth_tenant
        call.tenant = tenant[:TENANT_BYTES_MAX]
        self.audit.note(call)

    def check_running(self) -> None:
        """Raise NotReady while the process starts or stops."""
        if not self.is_running():
            raise NotReady("the server is starting or stopping; /ready says why")


@dataclass(slots=True)
class TokenWatch:
    """Ends a long response when its caller's token expires, or loses rights.

    Attributes:
        caller: as the response was begun: its tenants, rights and restrictions.
    """

    headers: RawHeaders
    gate: Gate
    context: ApiContext
    caller: Caller = field(default_factory=Caller)
    _next_ns: int = 0

    def __post_init__(self) -> None:
        self._next_ns = self._now_ns() + int(RECHECK_S * NS_PER_S)

    def check(self) -> None:
        """Call `check_now` if RECHECK_S have passed since the last check."""
        if self.context.guard is not None and self._now_ns() >= self._next_ns:
            self.check_now()

    def check_now(self) -> None:
        """Check the caller's token again. Raises: AccessDenied, TenantInvalid."""
        if self.context.guard is None:
            return
        headers = self.headers
        if self.context.tenancy.enabled:
            # Without the header, the tenant would follow the token's current rights.
            headers = [each for each in headers if each[0] != b"x-scope-orgid"]
            headers.append((b"x-scope-orgid", self.caller.tenant.encode()))
        before, now = self.caller, self.context.caller_of(headers, self.gate)
        if now.policy and now.policy != before.policy:
            raise AccessDenied("the selectors of the token have changed")
        # These routes choose their tenants themselves, so any grant may have counted.
        is_any_token = self.gate.access is Access.KNOWN
        if is_any_token and not {*before.principal.grants} <= {*now.principal.grants}:
            raise AccessDenied("the rights of the token have changed")
        self._next_ns = self._now_ns() + int(RECHECK_S * NS_PER_S)

    def _now_ns(self) -> int:
        return self.context.clock.monotonic_ns()


@dataclass(frozen=True, slots=True)
class Process:
    """The process-wide state that the admin routes show or change.

    Attributes:
        with_workers: returns the text of the metrics, with those of the workers added.
    """

    config: Config
    version: str
    registry: CollectorRegistry
    lifecycle: Lifecycle
    log_level: LogLevel
    with_workers: Callable[[], Awaitable[bytes]] | None = None

    def readiness(self) -> PlainTextResponse:
        reason = self.lifecycle.reason_not_ready()
        return PlainTextResponse(reason or "ready\n", 503 if reason else 200)
