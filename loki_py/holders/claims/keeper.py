"""Keep this ingester's claims up to date, once its holder key is written.

Owns one task. Start it after the ingester has read its disk.
"""

import asyncio
from dataclasses import dataclass

from loki_py.base.runtime.logs import logger_of
from loki_py.base.runtime.tasks import TaskService, backoff_s
from loki_py.errors import LokiError
from loki_py.holders.claims.own import Holdings, OwnClaims
from loki_py.holders.own import OwnHolder

TICK_S = 1.0
RETRY_S_MAX = 10.0

log = logger_of("ring")


@dataclass
class ClaimKeeper(TaskService):
    """Pushes widen the claims themselves; everything else happens here."""

    is_essential = False  # the claims stay safe; at worst, they include everything

    claims: OwnClaims
    holder: OwnHolder
    holdings: Holdings

    async def stop(self) -> None:
        await super().stop()
        await self.claims.close()

    async def _run(self) -> None:
        failures = 0
        while True:
            try:
                if self.holder.is_registered:
                    await self.claims.update(self.holdings)
                failures = 0
            except LokiError as error:
                failures += 1
                if failures == 1:
                    log.warning("claims not updated", error=str(error))
            pause_s = backoff_s(failures, min_s=TICK_S, max_s=RETRY_S_MAX)
            await asyncio.sleep(pause_s if failures else TICK_S)
