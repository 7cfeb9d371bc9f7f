"""One client for each instance of a ring, made at its first call.

Owns the channels. A client is replaced when its instance restarts, because the old
channel may still be in its reconnect backoff. A client is also replaced when our
certificate or key changes, because a channel keeps what it was opened with. Unused
clients are closed.
"""

import asyncio
import contextlib
from dataclasses import dataclass
from typing import Any

import grpc

from loki_py.base.runtime.clock import Clock
from loki_py.base.runtime.tasks import Tasks
from loki_py.base.time_units import MINUTE_NS, NS_PER_S
from loki_py.cluster.transport.grpc_client import (
    CallerIdentity,
    GrpcIngester,
)
from loki_py.cluster.transport.grpc_names import client_options
from loki_py.cluster.transport.network import Network
from loki_py.config.certificates import ClientFiles, read_client_files
from loki_py.config.grpc_schema import IngesterClientConfig
from loki_py.ring.desc import InstanceDesc
from loki_py.wire.label_cache import LabelCache

CLIENTS_MAX = 1_000
"""Maximum number of clients; beyond it, the least recently used are closed."""

IDLE_NS_MAX = 10 * MINUTE_NS
"""Clients that were not used for this long are closed."""

CLOSE_S_MAX = 5.0
"""How long running calls may continue when their client is closed as idle."""

POLL_NS = 10 * NS_PER_S
"""How often certificate files are checked for changes."""


@dataclass(slots=True)
class _InstanceClient:
    """The client of one instance.

    Attributes:
        process: address, identity and start time of the instance, and our certificate
            and key. The client is replaced when any of them changes.
    """

    process: tuple[str, str, int, ClientFiles, bytes]
    ingester: GrpcIngester
    used_ns: int


class IngesterPool:
    """A service that keeps one client per instance. Used on one event loop."""

    def __init__(
        self,
        config: IngesterClientConfig,
        *,
        network: Network,
        clock: Clock,
        caller: CallerIdentity,
    ) -> None:
        self._config = config
        self._network = network
        self._clock = clock
        self._caller = caller
        self._clients: dict[str, _InstanceClient] = {}
        self._labels = LabelCache()
        self._credentials: Any = None
        self._files: ClientFiles = ()
        self._next_check_ns = 0
        self._closing = Tasks()

    async def start(self) -> None:
        if self._config.grpc.tls_enabled:
            await asyncio.to_thread(self._read)

    def _read(self) -> None:
        """Read the certificates.

        Raises: OSError; the old certificates then stay in use.
        """
        self._next_check_ns = self._clock.monotonic_ns() + POLL_NS
        files = read_client_files(self._config.grpc, self._files)
        if files != self._files:
            self._credentials = grpc.ssl_channel_credentials(*files)
            self._files = files

    async def stop(self) -> None:
        """Close every channel at once, which cancels its running calls."""
        clients = self._clients
        self._clients = {}
        for client in clients.values():
            await client.ingester.channel.close()

    def peer_of(self, instance: InstanceDesc) -> GrpcIngester:
        """Return the client for an instance in another process."""
        now_ns = self._clock.monotonic_ns()
        if self._credentials is not None and now_ns >= self._next_check_ns:
            with contextlib.suppress(OSError):  # the files are being replaced
                self._read()
        client = self._clients.get(instance.instance_id)
        process = (
            instance.address,
            instance.identity,
            instance.started_ns,
            self._files,
            self._caller.key(),
        )
        if client is None or client.process != process:
            self._close_idle(instance.instance_id, now_ns)
            client = _InstanceClient(process, self._connected(instance), now_ns)
            self._clients[instance.instance_id] = client
        client.used_ns = now_ns
        return client.ingester

    def _connected(self, instance: InstanceDesc) -> GrpcIngester:
        grpc_config = self._config.grpc
        options = client_options(grpc_config.message_bytes_max)
        if grpc_config.tls_server_name:
            name = grpc_config.tls_server_name
            options.append(("grpc.ssl_target_name_override", name))
        channel = self._network.channel(instance.address, self._credentials, options)
        return GrpcIngester(
            instance,
            channel,
            self._config,
            self._labels,
            caller=self._caller,
        )

    def _close_idle(self, replaced: str, now_ns: int) -> None:
        """Close the replaced client of an instance, and unused clients."""
        by_use = sorted(self._clients, key=lambda name: self._clients[name].used_ns)
        for rank, name in enumerate(reversed(by_use), start=1):
            is_idle = now_ns - self._clients[name].used_ns > IDLE_NS_MAX
            if is_idle or name == replaced or rank >= CLIENTS_MAX:
                channel = self._clients.pop(name).ingester.channel
                self._closing.start(channel.close(CLOSE_S_MAX))
