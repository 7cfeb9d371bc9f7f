"""Handle pushes over gRPC, OTLP's and Loki's, and build their responses.

Status codes follow OpenTelemetry's specification for both. Retryable errors carry the
delay in a RetryInfo. If only some records are invalid, OTLP's response is a partial
success, which clients do not retry.
"""

from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass, field
from typing import Any
from urllib.parse import quote

from loki_py.api.auth.audit import AuditedCall
from loki_py.api.http.bodies import BodyReservation
from loki_py.api.http.errors import RETRY_AFTER_S, Failure, failure_of
from loki_py.api.push.handler import (
    POLICY_HEADER,
    Acceptor,
    PushedBody,
    note_failure,
)
from loki_py.base.runtime.logs import Throttle
from loki_py.base.time_units import NS_PER_S
from loki_py.errors import (
    IngestionRateExceeded,
    RequestRejected,
)
from loki_py.wire.otlp.decoder import PROTO_TYPE
from loki_py.wire.otlp.responses import encode_export_response, encode_status

OTLP_ROUTE = "/opentelemetry.proto.collector.logs.v1.LogsService/Export"
METHOD = "gRPC"
NO_RECORDS_STATUS = 422
TEXT_BYTES_MAX = 2_048
"""The maximum size of an error message; clients accept only 8 KiB of gRPC trailers."""

_GZIP_MAGIC = b"\x1f\x8b"
_ZLIB_MAGIC = b"\x78"

# gRPC status codes.
OK = 0
INVALID_ARGUMENT = 3
PERMISSION_DENIED = 7
RESOURCE_EXHAUSTED = 8
UNAVAILABLE = 14
UNAUTHENTICATED = 16
_CODES = {
    401: UNAUTHENTICATED,
    403: PERMISSION_DENIED,
    413: RESOURCE_EXHAUSTED,
    429: RESOURCE_EXHAUSTED,
}


@dataclass(frozen=True, slots=True)
class CallResponse:
    """The response to a call.

    Attributes:
        code: the gRPC status code.
        message: the method's response, or a google.rpc.Status if the code is not OK.
        text: the error text.
    """

    code: int
    message: bytes
    text: str = ""


type ReadMessage = Callable[[str], Awaitable[bytes]]
"""Reads the request message of a call; the argument is the tenant."""


@dataclass(frozen=True, slots=True)
class PushMethod:
    """Handles the calls of one method, without depending on the gRPC library."""

    route: str
    acceptor: Acceptor
    throttle: Throttle = field(default_factory=Throttle)

    async def call(
        self, metadata: Sequence[tuple[str, Any]], read: ReadMessage, *, client: str
    ) -> CallResponse:
        """Handle a call from address `client`; check access before calling `read`."""
        headers = [(name, text) for name, text in metadata if isinstance(text, str)]
        context = self.acceptor.context
        started_ns = context.clock.monotonic_ns()
        status = 200
        response = CallResponse(OK, b"")
        try:
            with context.metrics.in_flight(METHOD, self.route):
                await self._accept(headers, read, client)
        except Exception as error:  # noqa: BLE001  # every failure has a response
            failure = failure_of(error)
            response = response_of(failure, error, is_otlp=self.route == OTLP_ROUTE)
            if response.code != OK:
                status = failure.status
            context.note_refused(
                AuditedCall(
                    client=client, method=METHOD, route=self.route, status=status
                ),
                authorization=dict(headers).get("authorization", ""),
                org_id=dict(headers).get("x-scope-orgid", ""),
            )
            note_failure(
                failure, error, context, event="push failed", throttle=self.throttle
            )
        context.metrics.observe(
            method=METHOD,
            route=self.route,
            status=status,
            duration_ns=context.clock.monotonic_ns() - started_ns,
        )
        return response

    async def _accept(
        self, headers: list[tuple[str, str]], read: ReadMessage, client: str
    ) -> None:
        context = self.acceptor.context
        context.check_running()
        raw = [(name.encode(), value.encode()) for name, value in headers]
        tenant, origin = await context.pusher_of(raw, client)
        policy = dict(headers).get(POLICY_HEADER.decode(), "")

        async def read_pushed(reservation: BodyReservation) -> PushedBody:
            message = await read(tenant)
            reservation.add(len(message))
            return PushedBody(
                message,
                PROTO_TYPE,
                encoding_of(message),
                policy=policy,
                path=self.route,
            )

        await self.acceptor.take(tenant, read_pushed, origin)


def encoding_of(message: bytes) -> str:
    """Return how a message is compressed, as a `Content-Encoding`.

    An uncompressed message begins with the tag of protobuf field 1, which differs from
    the magic bytes of gzip and zlib.
    """
    if message.startswith(_GZIP_MAGIC):
        return "gzip"
    return "deflate" if message.startswith(_ZLIB_MAGIC) else ""


def response_of(failure: Failure, error: Exception, *, is_otlp: bool) -> CallResponse:
    """Return the response to a call that raised `error`."""
    if failure.status == NO_RECORDS_STATUS:
        return CallResponse(OK, b"")
    if (
        is_otlp
        and isinstance(error, RequestRejected)
        and error.status == 400
        and error.entries_refused
        and error.entries_stored
    ):
        message = encode_export_response(
            rejected_count=error.entries_refused, text=failure.text
        )
        return CallResponse(OK, message)
    code = UNAVAILABLE if failure.status >= 500 else INVALID_ARGUMENT
    code = _CODES.get(failure.status, code)
    text = cut_for_trailers(failure.text)
    retry_ns = None
    if isinstance(error, IngestionRateExceeded):
        retry_ns = error.retry_after_ns
    elif failure.status == 429 or failure.status >= 500:
        retry_ns = RETRY_AFTER_S * NS_PER_S
    return CallResponse(
        code, encode_status(text, code=code, retry_after_ns=retry_ns), text
    )


def cut_for_trailers(text: str) -> str:
    """Truncate a message so that it takes at most TEXT_BYTES_MAX in `grpc-message`.

    In that trailer, each byte that is not printable ASCII takes three bytes.
    """
    end = "…"
    room = TEXT_BYTES_MAX - len(quote(end))
    length = 0
    for position, char in enumerate(text[: TEXT_BYTES_MAX + 1]):
        is_plain = " " <= char <= "~" and char != "%"
        room -= 1 if is_plain else 3 * len(char.encode())
        if room >= 0:
            length = position + 1
        elif room < -len(quote(end)):
            return text[:length] + end
    return text
