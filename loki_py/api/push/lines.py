"""The route for plain lines, as `curl` sends them.

Finding times takes milliseconds even for one line. So bodies are decoded on threads of
their own, where they do not delay the groups of other pushes.
"""

import asyncio
from collections.abc import Iterator
from typing import TYPE_CHECKING

import msgspec

from loki_py.api.context import ApiContext
from loki_py.api.http.bodies import BodyReservation
from loki_py.api.http.errors import failure_of
from loki_py.api.push.bodies import PushCaps, reserve_decoded
from loki_py.api.push.handler import (
    Acceptor,
    Dialect,
    PushedBody,
    PushRoute,
    text_of,
)
from loki_py.api.push.lines_parameters import LinesParameters
from loki_py.base.encoding.compression import chunks_of
from loki_py.base.encoding.expansion import Expansion
from loki_py.base.runtime.scheduler import POOL_NICENESS, FairThreadPool
from loki_py.cluster.protocols import TOO_FAR_BEHIND
from loki_py.config.limits import Limits, Overrides
from loki_py.distributor.rate_limits import Charge
from loki_py.distributor.refusals import TOO_NEW, TOO_OLD
from loki_py.distributor.sender import Origin, Sender
from loki_py.distributor.service import Distributor
from loki_py.errors import IngestionRateExceeded, RequestRejected
from loki_py.wire.label_text import check_count
from loki_py.wire.push.advice import LINES_PATH
from loki_py.wire.push.columns import COUNTS_MAX

if TYPE_CHECKING:
    from loki_py.api.push.lines_decoder import DecodedLines

LINES_ROUTES = {LINES_PATH: "loki_api_v1_lines"}
FORMAT = "lines"
THREADS = 2

_ENTRY_BYTES = 20
"""The size of an entry's timestamp, stream and offset."""


class _LinesSubmit:
    """A `handler.Submit`; the response has a body only if there are warnings."""

    def __init__(
        self,
        distributor: Distributor,
        overrides: Overrides,
        context: ApiContext,
        caps: PushCaps,
    ) -> None:
        self._distributor = distributor
        self._clock = context.clock
        self._caps = caps
        self._overrides = overrides
        self._threads = FairThreadPool(
            THREADS, each_max=1, name="lines", niceness=POOL_NICENESS
        )

    async def __call__(
        self,
        tenant: str,
        pushed: PushedBody,
        reservation: BodyReservation,
        origin: Origin,
    ) -> bytes | None:
        limits = self._overrides.limits_of(tenant)
        now_ns = self._clock.now_ns()
        lines_count, size_bytes, decoded = await asyncio.wrap_future(
            self._threads.of(tenant).submit(
                self._decoded, pushed, reservation, limits, now_ns
            )
        )
        batch, warnings, refused_bytes = decoded
        try:
            if refused_bytes:
                sender = Sender(tenant, FORMAT, limits.retention_period_ns, origin)
                size_bytes = max(size_bytes, refused_bytes)
                charge = Charge(tenant, lines_count, size_bytes)
                await self._distributor.refuse_above_burst(sender, charge)
            elif batch is not None:
                await self._distributor.push(
                    tenant,
                    batch,
                    push_format=FORMAT,
                    policy=pushed.policy,
                    origin=origin,
                )
        except RequestRejected as error:
            error.args = (f"{error}{_advice_on(error, limits)}",)
            raise
        return msgspec.json.encode({"warnings": warnings}) if warnings else None

    def _decoded(
        self,
        pushed: PushedBody,
        reservation: BodyReservation,
        limits: Limits,
        now_ns: int,
    ) -> tuple[int, int, DecodedLines]:
        """Return the number of lines, their size without line breaks, and the entries.

        The body is decompressed twice: to reserve its size, and then to decode it.
        """
        from loki_py.api.push.lines_decoder import decode_lines  # noqa: PLC0415  # quick start

        given = LinesParameters.parse(pushed.query)
        count, size_bytes = _measured(self._chunks_of(pushed))
        reserve_decoded(reservation, size_bytes + _ENTRY_BYTES * count)
        decoded = decode_lines(lambda: self._chunks_of(pushed), given, limits, now_ns)
        return count, size_bytes, decoded

    def _chunks_of(self, pushed: PushedBody) -> Iterator[bytes]:
        expansion = Expansion(self._caps.decoded_bytes_max)
        return chunks_of(pushed.body, pushed.content_encoding.strip(), expansion)


def _measured(chunks: Iterator[bytes]) -> tuple[int, int]:
    """Return the number of lines, and their size; raise BodyTooLarge."""
    breaks = 0
    size_bytes = 0
    chunk = b""
    for chunk in filter(None, chunks):
        breaks += chunk.count(b"\n")
        size_bytes += len(chunk)
    check_count(breaks, what="lines", count_max=COUNTS_MAX["entries"])
    return breaks + (not chunk.endswith(b"\n")), size_bytes - breaks


def _advice_on(error: RequestRejected, limits: Limits) -> str:
    """Return what to add to Loki's message, which was written for agents."""
    if isinstance(error, IngestionRateExceeded) and error.retry_after_ns is None:
        return (
            "\nThe body is too large for one push; use `loki-py import files`. "
            "limits_config.ingestion_burst_size_mb allows "
            f"{limits.ingestion_burst_bytes} bytes."
        )
    if error.reasons & {TOO_OLD, TOO_NEW, TOO_FAR_BEHIND}:
        return (
            "\nThe times were read from the lines. The parameter time=arrival ignores "
            "them, and timezone names their zone; `loki-py import files` takes any age."
        )
    return ""


def lines_route(
    distributor: Distributor, overrides: Overrides, context: ApiContext, caps: PushCaps
) -> PushRoute:
    """Return the handler for the path of `LINES_ROUTES`."""
    acceptor = Acceptor(
        _LinesSubmit(distributor, overrides, context, caps), context, caps
    )
    return PushRoute(
        acceptor, Dialect(LINES_ROUTES, "push failed", failure_of, text_of)
    )
