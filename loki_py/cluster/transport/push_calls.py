"""Send the pushes of several tenants to one ingester in one call.

The overhead of a gRPC call exceeds the cost of a small push. Pushes that are submitted
in one iteration of the event loop belong to one group (`distributor/groups.py`), so
batching them adds no delay.

Owns the tasks of the calls. Used on one event loop.
"""

import asyncio
from collections.abc import Awaitable, Callable, Iterator, Sequence
from typing import NamedTuple, TypeAlias

from loki_py.base.runtime.tasks import Tasks, settle
from loki_py.cluster.transport.grpc_calls import error_of, failures_of
from loki_py.errors import CorruptData
from loki_py.wire import messages as wire
from loki_py.wire.messages import decode_message, encode_message

CALL_BYTES_MAX = 1 << 20
"""Maximum total size of the pushes that share a call."""

Call: TypeAlias = Callable[[str, bytes], Awaitable[bytes]]
"""Makes a call, given the method name and the encoded request; raises gRPC's errors."""


class _Waiting(NamedTuple):
    message: bytes
    done: "asyncio.Future[wire.PushResponse]"


class PushCalls:
    """Batches the pushes to one instance that supports `PushMany`.

    Args:
        message_bytes_max: the size limit of messages between processes.
    """

    def __init__(self, instance_id: str, call: Call, *, message_bytes_max: int) -> None:
        self._instance_id, self._call = instance_id, call
        # The pushes fill at most half of a message, which leaves room for its header.
        self._bytes_max = min(CALL_BYTES_MAX, message_bytes_max // 2)
        self._waiting: list[_Waiting] = []
        self._tasks = Tasks()

    def send(self, message: bytes) -> "asyncio.Future[wire.PushResponse]":
        """Send an encoded `Push` request; awaiting the result may raise LokiError."""
        loop = asyncio.get_running_loop()
        if not self._waiting:
            loop.call_soon(self._send_all)
        self._waiting.append(_Waiting(message, loop.create_future()))
        return self._waiting[-1].done

    def _send_all(self) -> None:
        waiting, self._waiting = self._waiting, []
        for group in self._groups_of(waiting):
            self._tasks.start(self._send(group))

    def _groups_of(self, waiting: Sequence[_Waiting]) -> Iterator[list[_Waiting]]:
        group: list[_Waiting] = []
        size_bytes = 0
        for each in waiting:
            if group and size_bytes + len(each.message) > self._bytes_max:
                yield group
                group, size_bytes = [], 0
            group.append(each)
            size_bytes += len(each.message)
        yield group

    async def _send(self, group: Sequence[_Waiting]) -> None:
        try:
            with failures_of(self._instance_id):
                responses = await self._responses_to([each.message for each in group])
        except Exception as error:  # noqa: BLE001  # raised in each waiting push
            for each in group:
                settle(each.done, error)
            return
        for each, response in zip(group, responses, strict=True):
            settle(each.done, error_of(response.error) if response.error else response)

    async def _responses_to(self, messages: Sequence[bytes]) -> list[wire.PushResponse]:
        if len(messages) == 1:
            data = await self._call("Push", messages[0])
            return [decode_message(data, wire.PushResponse)[0]]
        request = encode_message(wire.PushManyRequest([*map(len, messages)]), messages)
        data = await self._call("PushMany", request)
        responses = decode_message(data, wire.PushManyResponse)[0].responses
        if len(responses) != len(messages):
            raise CorruptData(f"{len(responses)} responses to {len(messages)} pushes")
        return responses
