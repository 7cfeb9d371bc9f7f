"""Send the status of a process without an ingester to some ingesters.

Such a process may have no gRPC port, so it cannot be asked. Owns one task.
"""

import asyncio
import zlib
from collections.abc import Callable, Sequence
from dataclasses import dataclass

from loki_py.base.runtime.tasks import TaskService
from loki_py.base.time_units import NS_PER_S
from loki_py.cluster.status.calls import RELAY_NS, OwnProcess
from loki_py.cluster.status.surveys import CALL_S_MAX, Ask
from loki_py.errors import LokiError
from loki_py.model.process_status import ProcessStatus
from loki_py.ring.desc import InstanceDesc
from loki_py.wire import messages as wire

COPIES = 3
"""How many ingesters get the status, so that it outlasts the failure of two."""

RETRY_S = 1.0


@dataclass
class StatusRelay(TaskService):
    is_essential = False

    own: OwnProcess
    ingesters: Callable[[], Sequence[InstanceDesc]]
    ask: Ask

    async def _run(self) -> None:
        while True:
            status = self.own.status()
            chosen = sorted(
                self.ingesters(),
                key=lambda each: zlib.crc32(f"{each.instance_id}{status.key}".encode()),
            )[:COPIES]
            sent = await asyncio.gather(*(self._send(each, status) for each in chosen))
            await asyncio.sleep(RELAY_NS / NS_PER_S if any(sent) else RETRY_S)

    async def _send(self, ingester: InstanceDesc, status: ProcessStatus) -> bool:
        try:
            await self.ask(ingester, "RelayStatus", status, wire.Done, CALL_S_MAX)
        except LokiError:  # whoever asks for the status notices the absence
            return False
        return True
