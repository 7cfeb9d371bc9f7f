"""The backfill route: it accepts push bodies and responds with counts of entries."""

from dataclasses import dataclass

import msgspec
from starlette.types import ASGIApp, Receive, Scope, Send

from loki_py.api.auth.gates import Access, push_gate
from loki_py.api.context import ApiContext
from loki_py.api.http.errors import failure_of
from loki_py.api.push.bodies import PushBody, PushCaps
from loki_py.api.push.handler import (
    Acceptor,
    DecodingStore,
    Dialect,
    PushRoute,
    text_of,
)
from loki_py.distributor.backfill import FORMAT, Backfill
from loki_py.distributor.sender import Origin
from loki_py.model.backfill import BACKFILL_PATH, VERBATIM
from loki_py.wire.push import PushDecoder

BACKFILL_ROUTES = {BACKFILL_PATH: "loki_api_v1_backfill"}

_DIALECT = Dialect(
    BACKFILL_ROUTES, "backfill failed", failure_of, text_of, push_gate(Access.ADMIN)
)


@dataclass(frozen=True, slots=True)
class _BackfillDestination:
    backfill: Backfill
    is_verbatim: bool

    async def push(
        self, tenant: str, source: PushBody, *, origin: Origin, **_: object
    ) -> bytes:
        batch = await source.decoded()
        result = await self.backfill.push(
            tenant, batch, is_verbatim=self.is_verbatim, origin=origin
        )
        return msgspec.json.encode(result)


def backfill_route(backfill: Backfill, context: ApiContext, caps: PushCaps) -> ASGIApp:
    """Return the handler for the path of `BACKFILL_ROUTES`."""
    decoder = PushDecoder()

    def route_of(*, is_verbatim: bool) -> PushRoute:
        destination = _BackfillDestination(backfill, is_verbatim)
        store = DecodingStore(decoder, destination, caps, FORMAT)
        return PushRoute(Acceptor(store, context, caps), _DIALECT)

    normal, verbatim = route_of(is_verbatim=False), route_of(is_verbatim=True)

    async def handle(scope: Scope, receive: Receive, send: Send) -> None:
        is_verbatim = VERBATIM.encode() in scope["query_string"].split(b"&")
        await (verbatim if is_verbatim else normal)(scope, receive, send)

    return handle
