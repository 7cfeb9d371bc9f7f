"""The push handler; it bypasses FastAPI because pushes are the most frequent request.

A push uses no router, no middleware and no request object: its headers are read once,
its body is read up to a limit, and the response is two ASGI messages. All formats share
this code, and so do calls over gRPC (`api.push.grpc_calls`).
"""

import asyncio
from collections.abc import Awaitable, Callable, Mapping
from dataclasses import dataclass, field
from typing import NamedTuple

from starlette.responses import Response
from starlette.types import Receive, Scope, Send

from loki_py.api.auth.audit import AuditedCall
from loki_py.api.auth.gates import Access, Gate
from loki_py.api.context import REFUSED, WRITERS, ApiContext
from loki_py.api.http.bodies import BodyReservation, read_body
from loki_py.api.http.errors import Failure, failure_of
from loki_py.api.push.bodies import PushBody, PushCaps
from loki_py.base.runtime.logs import Throttle, logger_of
from loki_py.base.runtime.tracebacks import drop_tracebacks
from loki_py.distributor.metrics import FORMAT
from loki_py.distributor.sender import NO_ORIGIN, Origin
from loki_py.distributor.service import Distributor
from loki_py.errors import IngestionRateExceeded, RequestRejected
from loki_py.wire.bodies import Decoder
from loki_py.wire.push.advice import LEGACY_PATH, PUSH_PATH
from loki_py.wire.push.decoder import PushDecoder

PUSH_ROUTES = {
    PUSH_PATH: "loki_api_v1_push",
    LEGACY_PATH: "api_prom_push",
}
GRPC_PATH = "/logproto.Pusher/Push"
POLICY_HEADER = b"x-loki-ingestion-policy"

REFUSED_BYTES_PER_S = 16 << 20
"""The rate to which a connection is slowed while its pushes exceed the rate limit."""

REFUSED_S_MAX = 1.5
"""A rate limit error is not delayed beyond this time after the push arrived."""

_NO_CONTENT = {"type": "http.response.start", "status": 204, "headers": []}
_EMPTY = {"type": "http.response.body", "body": b""}

_log = logger_of("push")


class PushedBody(NamedTuple):
    """A body as it was received, and the headers that say how to decode it.

    Attributes:
        policy: the value of POLICY_HEADER.
        path, query: the parts of the URL, or the route of a gRPC call.
    """

    body: bytes
    content_type: str
    content_encoding: str
    policy: str = ""
    path: str = ""
    query: bytes = b""

    def with_decoder(
        self,
        decoder: Decoder,
        caps: PushCaps,
        reservation: BodyReservation,
        **arguments: object,
    ) -> PushBody:
        """Return the body, ready to be decoded with these further arguments."""
        arguments["content_type"] = self.content_type
        arguments["content_encoding"] = self.content_encoding
        return PushBody(self.body, decoder, arguments, caps, reservation)


type ReadPushed = Callable[[BodyReservation], Awaitable[PushedBody]]
"""Reads the body of one request and counts its bytes in the `BodyReservation`."""


type Submit = Callable[
    [str, PushedBody, BodyReservation, Origin], Awaitable[bytes | None]
]
"""Hands a tenant's body to the distributor; the result is the response's JSON, if any.

It should not keep the `PushedBody`, so that a large body is freed once it is decoded.
"""


@dataclass(frozen=True, slots=True)
class Acceptor:
    """Reads and submits pushes of one format, within the limit on bytes in flight."""

    submit: Submit
    context: ApiContext
    caps: PushCaps

    async def take(
        self, tenant: str, read: ReadPushed, origin: Origin = NO_ORIGIN
    ) -> bytes | None:
        """Read one push, and return the result of `submit`.

        A rate limit error is delayed in proportion to the size of the push. Otherwise
        the client could retry at once, and its retries would slow down other tenants.

        Raises: the errors of `read` and `Distributor.push`.
        """
        loop = asyncio.get_running_loop()
        latest_s = loop.time() + REFUSED_S_MAX
        try:
            with self.caps.reservation(tenant) as reservation:
                return await self.submit(
                    tenant, await read(reservation), reservation, origin
                )
        except IngestionRateExceeded as error:
            # The traceback would keep the decoded entries in memory during the sleep.
            refusal = error.with_traceback(None)
        except RequestRejected as error:
            self.context.note_rejected(tenant, origin, error)
            raise
        await asyncio.sleep(
            min(refusal.size_bytes / REFUSED_BYTES_PER_S, latest_s - loop.time())
        )
        raise refusal


@dataclass(frozen=True, slots=True)
class Dialect:
    """The routes of one push format, and how those routes report failures.

    Attributes:
        routes: maps each path to the route's name in metrics.
        event: the message that is logged when a push fails.
        failure_of: returns the response to an exception.
        body_of: returns the body of that response.
    """

    routes: Mapping[str, str]
    event: str
    failure_of: Callable[[Exception], Failure]
    body_of: Callable[[Failure], bytes]
    gate: Gate = WRITERS


@dataclass(frozen=True, slots=True)
class PushRoute:
    """The ASGI application that handles `POST` requests for one push format."""

    acceptor: Acceptor
    dialect: Dialect
    throttle: Throttle = field(default_factory=Throttle)

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        """Handle one push, and count it in metrics."""
        context = self.acceptor.context
        dialect = self.dialect
        route = dialect.routes[scope["path"]]
        started_ns = context.clock.monotonic_ns()
        status = 204
        try:
            with context.metrics.in_flight("POST", route):
                result = await self._accept(scope, receive)
        except Exception as error:  # noqa: BLE001  # every exception has a response
            failure = dialect.failure_of(error)
            status = failure.status
            note_failure(
                failure, error, context, event=dialect.event, throttle=self.throttle
            )
            _audit(scope, context, dialect, status)
            await _send_failure(failure, dialect.body_of(failure), send)
        else:
            if result is None:
                await send(_NO_CONTENT)
                await send(_EMPTY)
            else:
                status = 200
                _audit(scope, context, dialect, status)
                await Response(result, media_type="application/json")(
                    scope, receive, send
                )
        context.metrics.observe(
            method="POST",
            route=route,
            status=status,
            duration_ns=context.clock.monotonic_ns() - started_ns,
        )

    async def _accept(self, scope: Scope, receive: Receive) -> bytes | None:
        acceptor = self.acceptor
        headers = dict(scope["headers"])
        acceptor.context.check_running()
        tenant, origin = await acceptor.context.pusher_of(
            scope["headers"], _address_of(scope), self.dialect.gate
        )
        length = headers.get(b"content-length", b"")
        declared = int(length) if length.isdigit() else -1

        async def read(reservation: BodyReservation) -> PushedBody:
            bytes_max = acceptor.caps.body_bytes_max
            return PushedBody(
                await read_body(
                    receive, reservation, declared=declared, bytes_max=bytes_max
                ),
                headers.get(b"content-type", b"").decode("latin-1"),
                headers.get(b"content-encoding", b"").decode("latin-1"),
                headers.get(POLICY_HEADER, b"").decode(errors="replace"),
                scope["path"],
                scope.get("query_string", b""),
            )

        return await acceptor.take(tenant, read, origin)


def _address_of(scope: Scope) -> str:
    return str((scope.get("client") or ("",))[0])


def _audit(scope: Scope, context: ApiContext, dialect: Dialect, status: int) -> None:
    """Log a refusal, or an import, which is an admin call."""
    is_import = dialect.gate.access is Access.ADMIN and context.wants_audit
    if not (is_import or status in REFUSED):
        return
    call = AuditedCall(
        client=_address_of(scope),
        method="POST",
        route=dialect.routes[scope["path"]],
        query=scope.get("query_string", b"").decode("latin-1"),
        status=status,
    )
    headers = dict(scope["headers"])
    note = context.note_refused if status in REFUSED else context.note_import
    note(
        call,
        authorization=headers.get(b"authorization", b"").decode("latin-1"),
        org_id=headers.get(b"x-scope-orgid", b"").decode(errors="replace"),
    )


def note_failure(
    failure: Failure,
    error: Exception,
    context: ApiContext,
    *,
    event: str,
    throttle: Throttle,
) -> None:
    """Count unexpected exceptions; log server-side errors, with throttling."""
    drop_tracebacks(error)
    context.metrics.panics.inc(failure.is_unexpected)
    if not failure.is_server_error:
        return
    dropped = throttle.take(context.clock.monotonic_ns())
    if dropped is not None:
        _log.error(event, status=failure.status, error=repr(error), suppressed=dropped)


def text_of(failure: Failure) -> bytes:
    """Return the text of a failure with a newline, as Go's http.Error sends it."""
    return f"{failure.text}\n".encode()


async def _send_failure(failure: Failure, body: bytes, send: Send) -> None:
    headers = [(name.encode(), value.encode()) for name, value in failure.headers]
    headers.append((b"content-length", str(len(body)).encode()))
    start = {
        "type": "http.response.start",
        "status": failure.status,
        "headers": headers,
    }
    await send(start)
    await send({"type": "http.response.body", "body": body})


LOKI = Dialect(PUSH_ROUTES, "push failed", failure_of, text_of)


def loki_acceptor(
    distributor: Distributor, context: ApiContext, caps: PushCaps
) -> Acceptor:
    """Return the acceptor for Loki's pushes, over HTTP or gRPC."""
    decoder = PushDecoder()

    def submit(
        tenant: str, pushed: PushedBody, reservation: BodyReservation, origin: Origin
    ) -> Awaitable[None]:
        body = pushed.with_decoder(
            decoder,
            caps,
            reservation,
            legacy=pushed.path == LEGACY_PATH,
            is_grpc=pushed.path == GRPC_PATH,
        )
        return distributor.push(
            tenant, body, push_format=FORMAT, policy=pushed.policy, origin=origin
        )

    return Acceptor(submit, context, caps)
