"""The backfill route: it accepts push bodies and responds with counts of entries."""

import msgspec
from starlette.types import ASGIApp

from loki_py.api.auth.gates import Access, push_gate
from loki_py.api.context import ApiContext
from loki_py.api.http.bodies import BodyReservation
from loki_py.api.http.errors import failure_of
from loki_py.api.push.bodies import PushCaps
from loki_py.api.push.handler import (
    Acceptor,
    Dialect,
    PushedBody,
    PushRoute,
    text_of,
)
from loki_py.distributor.backfill import Backfill
from loki_py.distributor.sender import Origin
from loki_py.model.backfill import BACKFILL_PATH, VERBATIM
from loki_py.wire.push.decoder import PushDecoder

BACKFILL_ROUTES = {BACKFILL_PATH: "loki_api_v1_backfill"}

_DIALECT = Dialect(
    BACKFILL_ROUTES, "backfill failed", failure_of, text_of, push_gate(Access.ADMIN)
)


def backfill_route(backfill: Backfill, context: ApiContext, caps: PushCaps) -> ASGIApp:
    """Return the handler for the path of `BACKFILL_ROUTES`."""
    decoder = PushDecoder()

    async def submit(
        tenant: str, pushed: PushedBody, reservation: BodyReservation, origin: Origin
    ) -> bytes:
        is_verbatim = VERBATIM.encode() in pushed.query.split(b"&")
        body = pushed.with_decoder(decoder, caps, reservation)
        del pushed  # so that `body` has the only reference and can free it early
        result = await backfill.push(
            tenant, await body.decoded(), is_verbatim=is_verbatim, origin=origin
        )
        return msgspec.json.encode(result)

    return PushRoute(Acceptor(submit, context, caps), _DIALECT)
