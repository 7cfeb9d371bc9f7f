"""Decode large bodies in a separate process, so that other requests do not wait.

Decoding some formats holds the GIL, for up to a second per 100 MB, so a thread would
not help. The child process, `app/children/body_process.py`, starts on demand and exits
when it is idle. It decodes one body at a time, and tenants take turns.
"""

import asyncio
import pickle
from typing import Any

from loki_py.base.encoding.expansion import Reserve
from loki_py.base.runtime.scheduler import FairThreadPool
from loki_py.base.system.child_process import ChildLost, ChildProcess
from loki_py.errors import Overloaded
from loki_py.wire.bodies import DecodedPush, Decoder

IDLE_S = 60.0
"""How long the child process may be idle before it is stopped."""

MODULE = "loki_py.app.children.body_process"


class LargeBodies:
    """Decodes bodies in the child process."""

    def __init__(self) -> None:
        self._threads = FairThreadPool(1, each_max=1, name="large-bodies")
        self._process = ChildProcess(MODULE)
        self._idle_timer: asyncio.TimerHandle | None = None

    async def decode(
        self,
        decoder: Decoder,
        tenant: str,
        body: bytes,
        reserve: Reserve,
        **options: Any,
    ) -> DecodedPush:
        """Return `decoder.decode(body, reserve=reserve, **options)`.

        Raises: what the decoder raises; Overloaded if the child process died.
        """
        loop = asyncio.get_running_loop()
        request = type(decoder), pickle.PickleBuffer(body), options
        if self._idle_timer is not None:
            self._idle_timer.cancel()
        try:
            decoded = await loop.run_in_executor(
                self._threads.of(tenant), self._process.call, request, reserve
            )
        except ChildLost:
            raise Overloaded("the process that decodes large pushes exited") from None
        finally:
            self._idle_timer = loop.call_later(
                IDLE_S, self._threads.start, "", self._process.stop
            )
        assert isinstance(decoded, DecodedPush)
        return decoded
