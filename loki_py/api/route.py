"""The request handling that wraps every route function.

It checks the caller's access, reads the parameters, turns errors into Loki's responses,
and counts and logs the request. A route function only declares its parameters and
returns its response.
"""

from collections.abc import Awaitable, Callable, Coroutine, Iterator
from contextlib import ExitStack
from dataclasses import replace
from typing import Any, ClassVar

from fastapi.dependencies.models import Dependant
from fastapi.exceptions import RequestValidationError
from fastapi.routing import APIRoute
from starlette.requests import Request
from starlette.responses import Response
from starlette.types import Receive, Scope, Send

from loki_py.api.audited_requests import audit_request
from loki_py.api.auth.gates import Gate, access_of, policy_use_of
from loki_py.api.context import ApiContext, TokenWatch
from loki_py.api.dependencies import PARTIAL_READERS, one_tenant, several_tenants
from loki_py.api.http.bodies import BodyReservation
from loki_py.api.http.errors import CLIENT_GONE_STATUS, Failure, failure_of
from loki_py.api.http.partial import ADVICE, needs_advice
from loki_py.api.http.requests import RESPONSES_BYTES_MAX, LokiRequest
from loki_py.api.http.responses import (
    EncodedResponse,
    compress,
    not_found,
    response_of,
    wrong_method,
)
from loki_py.api.http.sending import ABORTED_STATUS, Sent, in_slices, until_disconnect
from loki_py.api.http.sockets import is_socket
from loki_py.api.recorded_queries import ID_HEADER, record_of
from loki_py.base.runtime.logs import logger_of
from loki_py.base.runtime.scheduler import Job
from loki_py.base.runtime.tracebacks import drop_tracebacks
from loki_py.base.time_units import NS_PER_MS
from loki_py.errors import (
    ClientGone,
    EntriesMissing,
    RequestRejected,
    Unavailable,
    ValidationFailed,
)
from loki_py.wire.push.advice import ROUTES

GET_POST = ["GET", "POST"]

REFUSALS: dict[int | str, dict[str, Any]] = {
    400: {"description": "Invalid request; the body says why."},
    401: {"description": "No tenant, or no token."},
    403: {"description": "The token lacks the permission."},
    404: {"description": "This listener has no such route."},
    413: {"description": "The body is too large."},
    422: {"description": "The push has no entries."},
    429: {"description": "A limit is reached; `Retry-After` says when to retry."},
    499: {"description": "The client disconnected."},
    500: {"description": "Internal error; see the server's log."},
    503: {"description": "Starting, stopping or too busy; try again."},
    504: {"description": "The query timed out."},
}
"""The error responses that the OpenAPI document lists for every route."""

_REQUEST = "loki_py.request"
_PATH_TO_NAME = str.maketrans({"/": "_", "-": "_", ".": "_", "{": "", "}": ""})

_log = logger_of("api")


class LokiRoute(APIRoute):
    """A route whose GET has no side effects.

    A route function that takes a `Tenant` or `Tenants` accesses a tenant's logs. Other
    route functions concern the process, and by default need admin rights; see
    `api.auth.gates`, which also lists the routes that serve restricted callers.

    Attributes:
        accepts_text: if true, the body is never parsed as a form, whatever its type.
        is_safe: whether its GET has no side effects. If so, other sites may link to
            it, and HEAD is handled like GET.
        accepts_websockets: whether it accepts websocket upgrades.
        may_be_partial: whether it takes the parameter `allow_partial_response`.
    """

    methods: set[str]
    accepts_text: ClassVar[bool] = False
    is_safe: ClassVar[bool] = True
    accepts_websockets: ClassVar[bool] = False

    def __init__(self, path: str, endpoint: Callable[..., Any], **options: Any) -> None:
        options["responses"] = REFUSALS | options["responses"]
        super().__init__(path, endpoint, **options)
        is_change = "GET" not in self.methods
        if self.is_safe:
            self.methods.add("HEAD")
        dependencies = set(_calls_of(self.dependant))
        has_tenant = not dependencies.isdisjoint({one_tenant, several_tenants})
        self.gate = Gate(
            access_of(path, has_tenant=has_tenant, is_change=is_change),
            has_tenant,
            accepts_several=several_tenants in dependencies,
            name=path.strip("/").translate(_PATH_TO_NAME),
            policy_use=policy_use_of(path),
        )
        self.may_be_partial = not dependencies.isdisjoint(PARTIAL_READERS)
        self.tags = self.tags or ["logs" if has_tenant else "process"]

    async def handle(self, scope: Scope, receive: Receive, send: Send) -> None:
        """Handle a request; log and count it once its response is sent or aborted."""
        if scope["method"] not in self.methods:
            # An agent that was given only the store's address pushes to the web UI.
            is_push = (scope["method"], self.path) == ("POST", "/")
            response = wrong_method(self.methods, ROUTES if is_push else "")
            await response(scope, receive, send)
            return
        if is_socket(scope) and not self.accepts_websockets:
            await not_found()(scope, receive, send)
            return
        request = scope[_REQUEST] = LokiRequest(scope, receive)
        context = request.context
        started_ns = context.clock.monotonic_ns()
        sent, status = Sent(), ABORTED_STATUS
        with (
            context.metrics.in_flight(request.method, self.gate.name),
            BodyReservation(request.listener.responses) as request.holding,
            Job() as request.job,
            ExitStack() as request.until_sent,
        ):
            try:
                await self.app(scope, receive, sent.counted(send))
                status = sent.status if sent.is_whole else CLIENT_GONE_STATUS
                if not sent.is_whole:
                    request.note_error(ClientGone("client closed the connection"))
            except (RequestRejected, Unavailable) as error:
                # During the response, the caller lost access or the query ended.
                request.note_error(error)
                _log.info("response aborted", route=self.gate.name, reason=str(error))
                status = error.status
            finally:
                del scope[_REQUEST]  # a cycle would keep the request's body in memory
                duration_ns = context.clock.monotonic_ns() - started_ns
                self._report(request, context, sent, status, duration_ns)

    def get_route_handler(self) -> Callable[[Request], Coroutine[Any, Any, Response]]:
        """Wrap FastAPI's handler in access checks, error responses and compression."""
        inner = super().get_route_handler()

        async def handler(given: Request) -> Response:
            request: LokiRequest = given.scope[_REQUEST]
            context = request.context
            headers = request.scope["headers"]
            request.right = TokenWatch(headers, self.gate, context)
            try:
                response = await _await_response(self._respond(request, context, inner))
                request.holding.tenant = request.caller.tenant
                request.holding.add(
                    min(_memory_bytes(response), RESPONSES_BYTES_MAX // 2)
                )
                request.right.check()
            except Exception as error:  # noqa: BLE001  # every failure has a response
                failure = self._failure_of(request, error)
                context.metrics.panics.inc(failure.is_unexpected)
                request.note_error(error)
                is_logged = request.query is not None and not failure.is_unexpected
                if failure.is_server_error and not is_logged:
                    fields = failure.log_fields_of(error)
                    _log.error("request failed", route=self.gate.name, **fields)
                drop_tracebacks(error)
                response = response_of(failure)
                if request.headers.get("sec-fetch-mode") == "cors":
                    # This header would make the browser show its own password dialog
                    # when a request of the web UI is refused.
                    del response.headers["www-authenticate"]
            if response.headers.get("content-type", "").startswith("text/html"):
                response.headers.setdefault("x-frame-options", "DENY")
            if request.query is not None:
                response.headers[ID_HEADER] = request.query.record.id
            accepts_gzip = "gzip" in request.headers.get("accept-encoding", "")
            if context.compress_responses and accepts_gzip:
                await compress(response)
            return in_slices(response, request.right, request.stoppable)

        return handler

    def _failure_of(self, request: LokiRequest, error: Exception) -> Failure:
        failure = failure_of(error)
        is_avoidable = self.may_be_partial and isinstance(error, EntriesMissing)
        if is_avoidable and needs_advice(request):
            return replace(failure, text=f"{failure.text.rstrip('.')}. {ADVICE}")
        return failure

    async def _respond(
        self,
        request: LokiRequest,
        context: ApiContext,
        inner: Callable[[Request], Awaitable[Response]],
    ) -> Response:
        """Check the caller's access, then return the route function's response."""
        request.caller = await context.admit(request.scope["headers"], self.gate)
        request.right.caller = request.caller
        # Read-only routes without a tenant are available during startup.
        if self.gate.has_tenant or not self.is_safe:
            context.check_running()
        await request.read(
            request.listener.forms,
            has_body=self.accepts_text or self.body_field is not None,
            may_be_form=not self.accepts_text,
        )
        if not self.gate.has_tenant:
            return await inner(request)
        request.job.admit(request.caller.tenant)
        if self.gate.is_query:
            address = request.client.host if request.client else ""
            record = record_of(
                request.caller,
                self.gate.name,
                request.logql,
                address,
                request.header_of,
            )
            tracking = context.queries.tracking(record)
            request.query = request.until_sent.enter_context(tracking)
        async with request.stoppable():
            return await until_disconnect(request.receive, inner(request))

    def _report(
        self,
        request: LokiRequest,
        context: ApiContext,
        sent: Sent,
        status: int,
        duration_ns: int,
    ) -> None:
        is_change = not (self.is_safe and request.method in {"GET", "HEAD"})
        audit_request(
            request, self.gate, status=status, size=sent.body_bytes, is_change=is_change
        )
        context.metrics.observe(
            method=request.method,
            route=self.gate.name,
            status=status,
            duration_ns=duration_ns,
        )
        _log.debug(
            "request",
            method=request.method,
            route=self.gate.name,
            status=status,
            body_bytes=sent.body_bytes,
            duration_ms=duration_ns // NS_PER_MS,
            client_left=status == CLIENT_GONE_STATUS,
        )


class TextRoute(LokiRoute):
    """A route whose function reads the body with `request.body()`."""

    accepts_text = True


class ActionRoute(LokiRoute):
    """A route that has side effects for every HTTP method, including GET."""

    is_safe = False


async def _await_response(pending: Awaitable[Response]) -> Response:
    """Await the response, and convert FastAPI's validation errors.

    Raises: ValidationFailed if FastAPI rejects a parameter; other errors propagate.
    """
    try:
        return await pending
    except RequestValidationError as error:
        first_error = error.errors()[0]
        raise ValidationFailed(
            f"{first_error['loc'][-1]}: {first_error['msg']}"
        ) from None


def _calls_of(dependant: Dependant) -> Iterator[Callable[..., Any] | None]:
    """Yield the function and, recursively, its dependencies."""
    yield dependant.call
    for each in dependant.dependencies:
        yield from _calls_of(each)


def _memory_bytes(response: Response) -> int:
    """Return the memory that a response occupies until it is sent."""
    source_bytes = response.source_bytes if isinstance(response, EncodedResponse) else 0
    return len(getattr(response, "body", b"")) + source_bytes
