"""The route of backfills: the bodies of pushes, and a response that has counts."""

from dataclasses import dataclass

import msgspec

from loki_py.api.access import Access, Gate
from loki_py.api.context import ApiContext
from loki_py.api.errors import failure_of
from loki_py.api.push import Acceptor, Dialect, PushCaps, PushRoute, text_of
from loki_py.distributor.backfill import FORMAT, Backfill
from loki_py.model.backfill import BACKFILL_PATH
from loki_py.model.batch import EntryBatch
from loki_py.wire.push import PushDecoder

BACKFILL_ROUTES = {BACKFILL_PATH: "loki_api_v1_backfill"}

_DIALECT = Dialect(
    BACKFILL_ROUTES, "backfill failed", failure_of, text_of, Gate(Access.ADMIN)
)


@dataclass(frozen=True, slots=True)
class _Destination:
    backfill: Backfill

    def check_rate(self, tenant: str, body_bytes: int, *, push_format: str) -> None:
        """Accept any rate."""

    async def push(self, tenant: str, batch: EntryBatch, **_: object) -> bytes:
        return msgspec.json.encode(await self.backfill.push(tenant, batch))


def backfill_route(
    backfill: Backfill, context: ApiContext, caps: PushCaps
) -> PushRoute:
    """Return what answers on the path of `BACKFILL_ROUTES`."""
    destination = _Destination(backfill)
    acceptor = Acceptor(
        PushDecoder(), destination, context, caps, FORMAT, lambda *_: {}
    )
    return PushRoute(acceptor, _DIALECT)
