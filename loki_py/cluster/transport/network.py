"""The factory for gRPC channels and servers."""

from collections.abc import Sequence
from typing import Any, Protocol

import grpc

type Options = Sequence[tuple[str, Any]]


class Network(Protocol):
    """Returns objects that behave like those of `grpc.aio`."""

    def channel(
        self, address: str, credentials: Any, options: Options
    ) -> grpc.aio.Channel:
        """Return a channel that connects on demand; without credentials, no TLS."""

    def server(self, options: Options, *, calls_max: int) -> grpc.aio.Server:
        """Return a server that has no port yet."""


class TcpNetwork:
    """The real `Network`."""

    def channel(
        self, address: str, credentials: Any, options: Options
    ) -> grpc.aio.Channel:
        if credentials is None:
            return grpc.aio.insecure_channel(address, options=options)
        return grpc.aio.secure_channel(address, credentials, options=options)

    def server(self, options: Options, *, calls_max: int) -> grpc.aio.Server:
        return grpc.aio.server(options=options, maximum_concurrent_rpcs=calls_max)
