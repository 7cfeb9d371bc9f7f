"""OTLP logs over HTTP: pushes with their own body and error formats.

An error response has a protobuf google.rpc.Status as its body. That body holds only the
message; the HTTP status serves as the error code.
Internal errors are 503, because exporters do not retry after a 500.
"""

from collections.abc import Awaitable
from dataclasses import replace

from loki_py.api.context import ApiContext
from loki_py.api.http.bodies import BodyReservation
from loki_py.api.http.errors import Failure, failure_of
from loki_py.api.push.bodies import PushCaps
from loki_py.api.push.handler import Acceptor, Dialect, PushedBody, text_of
from loki_py.config.limits import Overrides
from loki_py.config.otlp import DefaultOtlpRules
from loki_py.distributor.sender import Origin
from loki_py.distributor.service import Distributor
from loki_py.wire.otlp.decoder import FORMAT, OtlpDecoder
from loki_py.wire.otlp.responses import encode_status
from loki_py.wire.push.advice import OTLP_PATH

OTLP_ROUTES = {OTLP_PATH: "otlp_v1_logs", "/v1/logs": "v1_logs"}
UNAUTHORIZED = 401
_LOKIS_DEFAULTS = DefaultOtlpRules.model_construct()
_STATUS_HEADERS = (
    ("content-type", "application/octet-stream"),
    ("x-content-type-options", "nosniff"),
)


def otlp_acceptor(
    distributor: Distributor,
    overrides: Overrides,
    context: ApiContext,
    caps: PushCaps,
    defaults: DefaultOtlpRules = _LOKIS_DEFAULTS,
) -> Acceptor:
    """Return the acceptor for exports that arrive over HTTP or gRPC."""
    decoder = OtlpDecoder()

    def submit(
        tenant: str, pushed: PushedBody, reservation: BodyReservation, origin: Origin
    ) -> Awaitable[None]:
        limits = overrides.limits_of(tenant)
        body = pushed.with_decoder(
            decoder,
            caps,
            reservation,
            rules=defaults.applied_to(limits.otlp_rules),
            now_ns=context.clock.now_ns(),
            # A push that the tenant's rate limit admits is not too large.
            repeated_bytes_max=max(
                caps.decoded_bytes_max, limits.ingestion_burst_bytes
            ),
        )
        return distributor.push(
            tenant, body, push_format=FORMAT, policy=pushed.policy, origin=origin
        )

    return Acceptor(submit, context, caps)


def otlp_failure_of(error: Exception) -> Failure:
    """Return the response to an export that raised `error`.

    A request without a tenant or token gets a plain-text error, as in Loki.
    """
    failure = failure_of(error)
    if failure.status == UNAUTHORIZED:
        return failure
    extra = tuple(pair for pair in failure.headers if pair[0] == "retry-after")
    return replace(
        failure,
        status=503 if failure.status == 500 else failure.status,
        headers=(*_STATUS_HEADERS, *extra),
    )


def _body_of(failure: Failure) -> bytes:
    if failure.status == UNAUTHORIZED:
        return text_of(failure)
    return encode_status(failure.text)


OTLP = Dialect(OTLP_ROUTES, "export failed", otlp_failure_of, _body_of)
