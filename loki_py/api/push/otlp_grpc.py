"""Handle OTLP export calls over gRPC, and build their responses.

Loki has no such listener, so responses follow OpenTelemetry's specification. If only
some records are invalid, the response is a partial success, which clients do not
retry. Retryable errors carry the delay in a RetryInfo.
"""

from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass, field
from typing import Any, TypeAlias
from urllib.parse import quote

from loki_py.api.auth.audit import AdminCall
from loki_py.api.http.bodies import BodyReservation
from loki_py.api.http.errors import RETRY_AFTER_S, Failure, failure_of
from loki_py.api.push.handler import Acceptor, PushedBody, note_failure
from loki_py.base.runtime.logs import Throttle, logger_of
from loki_py.config.units import NS_PER_S
from loki_py.errors import (
    IngestionRateExceeded,
    RequestRejected,
)
from loki_py.wire.otlp import PROTO_TYPE
from loki_py.wire.otlp_responses import encode_export_response, encode_status

SERVICE = "opentelemetry.proto.collector.logs.v1.LogsService"
ROUTE = f"/{SERVICE}/Export"
METHOD = "gRPC"
NO_RECORDS_STATUS = 422
TEXT_BYTES_MAX = 2_048
"""The maximum size of an error message; clients accept only 8 KiB of gRPC trailers."""

_GZIP_MAGIC, _ZLIB_MAGIC = b"\x1f\x8b", b"\x78"

# gRPC status codes.
OK, INVALID_ARGUMENT, PERMISSION_DENIED, RESOURCE_EXHAUSTED = 0, 3, 7, 8
UNAVAILABLE, UNAUTHENTICATED = 14, 16
_CODES = {
    401: UNAUTHENTICATED,
    403: PERMISSION_DENIED,
    413: RESOURCE_EXHAUSTED,
    429: RESOURCE_EXHAUSTED,
}

_log = logger_of("otlp")


@dataclass(frozen=True, slots=True)
class ExportResponse:
    """The response to a call.

    Attributes:
        code: the gRPC status code.
        message: an ExportLogsServiceResponse, or a google.rpc.Status if the code is not
            OK.
        text: the error text.
    """

    code: int
    message: bytes
    text: str = ""


ReadMessage: TypeAlias = Callable[[str], Awaitable[bytes]]
"""Reads the request message of a call; the argument is the tenant."""


@dataclass(frozen=True, slots=True)
class OtlpCalls:
    """Handles OTLP export calls, without depending on the gRPC library."""

    acceptor: Acceptor
    throttle: Throttle = field(default_factory=Throttle)

    async def export(
        self, metadata: Sequence[tuple[str, Any]], read: ReadMessage, *, client: str
    ) -> ExportResponse:
        """Handle a call from address `client`; check access before calling `read`."""
        headers = [(name, text) for name, text in metadata if isinstance(text, str)]
        context = self.acceptor.context
        started_ns = context.clock.monotonic_ns()
        status, response = 200, ExportResponse(OK, b"")
        try:
            with context.metrics.in_flight(METHOD, ROUTE):
                await self._accept(headers, read)
        except Exception as error:  # noqa: BLE001  # every failure has a response
            failure = failure_of(error)
            response = response_of(failure, error)
            if response.code != OK:
                status = failure.status
            context.note_refused(
                AdminCall(client=client, method=METHOD, route=ROUTE, status=status),
                authorization=dict(headers).get("authorization", ""),
                org_id=dict(headers).get("x-scope-orgid", ""),
            )
            note_failure(
                failure, error, context, event="export failed", throttle=self.throttle
            )
        context.metrics.observe(
            method=METHOD,
            route=ROUTE,
            status=status,
            duration_ns=context.clock.monotonic_ns() - started_ns,
        )
        return response

    async def _accept(self, headers: list[tuple[str, str]], read: ReadMessage) -> None:
        context = self.acceptor.context
        context.check_running()
        tenant = context.tenant_of_push([(n.encode(), v.encode()) for n, v in headers])

        async def read_pushed(reservation: BodyReservation) -> PushedBody:
            message = await read(tenant)
            reservation.add(len(message))
            return PushedBody(message, PROTO_TYPE, encoding_of(message))

        await self.acceptor.take(tenant, read_pushed)


def encoding_of(message: bytes) -> str:
    """Return how a message is compressed, as a `Content-Encoding`.

    An uncompressed message begins with the tag of protobuf field 1, which differs from
    the magic bytes of gzip and zlib.
    """
    if message.startswith(_GZIP_MAGIC):
        return "gzip"
    return "deflate" if message.startswith(_ZLIB_MAGIC) else ""


def response_of(failure: Failure, error: Exception) -> ExportResponse:
    """Return the response to a call that raised `error`."""
    if failure.status == NO_RECORDS_STATUS:
        return ExportResponse(OK, b"")
    if (
        isinstance(error, RequestRejected)
        and error.status == 400
        and error.entries_refused
        and error.entries_stored
    ):
        message = encode_export_response(
            rejected_count=error.entries_refused, text=failure.text
        )
        return ExportResponse(OK, message)
    code = UNAVAILABLE if failure.status >= 500 else INVALID_ARGUMENT
    code = _CODES.get(failure.status, code)
    text = cut_for_trailers(failure.text)
    retry_ns = None
    if isinstance(error, IngestionRateExceeded):
        retry_ns = error.retry_after_ns
    elif failure.status == 429 or failure.status >= 500:
        retry_ns = RETRY_AFTER_S * NS_PER_S
    return ExportResponse(
        code, encode_status(text, code=code, retry_after_ns=retry_ns), text
    )


def cut_for_trailers(text: str) -> str:
    """Truncate a message so that it takes at most TEXT_BYTES_MAX in `grpc-message`.

    In that trailer, each byte that is not printable ASCII takes three bytes.
    """
    end = "…"
    room, length = TEXT_BYTES_MAX - len(quote(end)), 0
    for position, char in enumerate(text[: TEXT_BYTES_MAX + 1]):
        is_plain = " " <= char <= "~" and char != "%"
        room -= 1 if is_plain else 3 * len(char.encode())
        if room >= 0:
            length = position + 1
        elif room < -len(quote(end)):
            return text[:length] + end
    return text
