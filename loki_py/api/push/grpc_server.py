"""The gRPC server for pushes.

gRPC's decompression has no size limit, so we turn it off and decompress messages
ourselves, under the size limits for pushes. Access is checked before a message is read.
Only a limited number of messages are read at once; tenants share these slots fairly.

We also limit concurrent calls ourselves. gRPC's own limit rejects calls with an error
that is not marked as retryable, so exporters would drop their logs.
"""

import asyncio
from collections.abc import AsyncIterator, Sequence
from contextlib import ExitStack
from functools import partial
from typing import Any
from urllib.parse import unquote

import grpc

from loki_py.api.push.grpc_calls import OK, PushMethod
from loki_py.base.runtime.scheduler import FairSemaphore, Quota
from loki_py.cluster.transport.grpc_names import METADATA_OPTION, host_port
from loki_py.config.certificates import ServerCertificates
from loki_py.errors import ClientGone, NotReady, Overloaded, ValidationFailed

READS_MAX = 32
"""The maximum number of messages that are read concurrently; further calls wait."""

READ_S_MAX = 10.0
"""The timeout for reading a message, including the wait for a slot."""

GRACE_S = 5.0
STATUS_KEY = "grpc-status-details-bin"
PING_MS_MIN = 5_000
FRAME_BYTES_MAX = 1 << 20

type Call = Any
_CODES = {code.value[0]: code for code in grpc.StatusCode}


class PushServer:
    """Serves pushes on one port."""

    def __init__(
        self, methods: Sequence[PushMethod], *, message_bytes_max: int, calls_max: int
    ) -> None:
        self._server: Any = grpc.aio.server(
            options=[
                ("grpc.max_receive_message_length", message_bytes_max),
                ("grpc.per_message_decompression", 0),
                ("grpc.so_reuseport", 0),
                METADATA_OPTION,
                ("grpc.keepalive_permit_without_calls", 1),
                ("grpc.http2.min_recv_ping_interval_without_data_ms", PING_MS_MIN),
                ("grpc.http2.max_frame_size", FRAME_BYTES_MAX),
                # A client queues any calls beyond this limit per connection.
                ("grpc.max_concurrent_streams", calls_max),
            ],
        )
        handlers = PushHandlers(methods, calls_max=calls_max).handlers
        self._server.add_generic_rpc_handlers(handlers)

    async def start(
        self, address: str, port: int, certificates: ServerCertificates | None
    ) -> int:
        """Listen, and return the port.

        Raises: NotReady if the port is taken.
        """
        endpoint = host_port(address, port)
        try:
            if certificates is None:
                bound = self._server.add_insecure_port(endpoint)
            else:
                credentials = certificates.grpc_credentials()
                bound = self._server.add_secure_port(endpoint, credentials)
        except RuntimeError as error:
            raise NotReady(str(error)) from None
        await self._server.start()
        return int(bound)

    async def stop(self) -> None:
        await self._server.stop(GRACE_S)


class PushHandlers:
    """Connects methods to a gRPC server, and limits their calls.

    Attributes:
        handlers: the argument of the server's `add_generic_rpc_handlers`.
    """

    def __init__(self, methods: Sequence[PushMethod], *, calls_max: int) -> None:
        self._reads = FairSemaphore(READS_MAX)
        self._calls_in_flight = Quota(calls_max)
        self.handlers = tuple(map(self._handler_of, methods))

    def _handler_of(self, method: PushMethod) -> Any:
        _, service, name = method.route.split("/")
        handler = grpc.stream_unary_rpc_method_handler(partial(self._serve, method))
        return grpc.method_handlers_generic_handler(service, {name: handler})

    async def _serve(
        self, method: PushMethod, _messages: AsyncIterator[bytes], call: Call
    ) -> bytes:
        metadata = call.invocation_metadata() or ()
        client = address_of(call.peer())
        with ExitStack() as cleanup:

            async def read(tenant: str) -> bytes:
                self._begin(tenant)
                cleanup.callback(self._calls_in_flight.give, tenant, 1)
                return await self._read(tenant, call)

            response = await method.call(metadata, read, client=client)
        if response.code != OK and not call.done():
            details = ((STATUS_KEY, response.message),)
            await call.abort(_CODES[response.code], response.text, details)
        return response.message

    def _begin(self, tenant: str) -> None:
        """Count a call; raise Overloaded if the tenant has used up its share."""
        if not self._calls_in_flight.take(tenant, 1):
            count = self._calls_in_flight.taken + 1
            limit = self._calls_in_flight.total
            if count <= limit:
                raise Overloaded(
                    f"too many concurrent calls of this tenant; all share {limit}"
                )
            raise Overloaded(f"{count} concurrent calls, limit: {limit}")

    async def _read(self, tenant: str, call: Call) -> bytes:
        """Return the message of a call.

        Raises: ValidationFailed if there is none, Overloaded on a timeout, ClientGone.
        """
        try:
            async with asyncio.timeout(READ_S_MAX), self._reads.slot(tenant):
                message = await call.read()
        except TimeoutError:
            raise Overloaded(
                f"timed out reading the message after {READ_S_MAX} s"
            ) from None
        if message is not grpc.aio.EOF:
            return bytes(message)
        if call.done():
            raise ClientGone("the call ended before its message arrived")
        raise ValidationFailed("the call has no message")


def address_of(peer: str) -> str:
    """Return the IP address in a gRPC peer string such as `ipv4:127.0.0.1:53124`."""
    return unquote(peer.partition(":")[2].rpartition(":")[0]).strip("[]")
