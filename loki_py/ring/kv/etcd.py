"""The key-value store of a cluster in etcd.

Every call has a deadline. If a server does not respond, the next one in the list is
used; the gRPC channel reconnects by itself with backoff. A watch ends with
KvUnavailable if the server is gone; an unresponsive server is detected within about
nine seconds.

We use etcd's messages and stubs from aetcd, but not its client, which supports neither
TLS nor deadlines on watches.
"""

import asyncio
import itertools
from collections.abc import (
    AsyncGenerator,
    AsyncIterator,
    Awaitable,
    Callable,
    Mapping,
    Sequence,
)
from contextlib import asynccontextmanager
from functools import partial
from typing import Any

import grpc
from aetcd import rpc

from loki_py.base.system.file_errors import explained
from loki_py.base.time_units import NS_PER_S
from loki_py.config.certificates import ClientFiles, read_client_files
from loki_py.config.ring_schema import EtcdConfig
from loki_py.ring.kv.abc import (
    KvChange,
    KvEntry,
    KvListing,
    KvUnavailable,
    LeaseGone,
    RevisionCompacted,
    RevisionConflict,
)

Metadata = tuple[tuple[str, str], ...]

MESSAGE_BYTES_MAX = 64 << 20
# Pings detect a server that is frozen or cut off, which TCP does not report. etcd
# rejects more than one ping in 5 s. The minimum reconnect backoff also limits the
# duration of each connection attempt, including the TLS handshake.
_OPTIONS: tuple[tuple[str, int | str], ...] = (
    ("grpc.keepalive_time_ms", 6_000),
    ("grpc.keepalive_timeout_ms", 3_000),
    ("grpc.http2.ping_timeout_ms", 3_000),  # newer gRPC releases use this option
    ("grpc.http2.max_pings_without_data", 0),
    ("grpc.initial_reconnect_backoff_ms", 100),
    ("grpc.min_reconnect_backoff_ms", 2_000),
    ("grpc.max_reconnect_backoff_ms", 2_000),
    ("grpc.use_local_subchannel_pool", 1),
    ("grpc.max_receive_message_length", MESSAGE_BYTES_MAX),
    # Ignore the `http_proxy` environment variable; etcd is in the local network.
    ("grpc.enable_http_proxy", 0),
)

_SIGN_IN_AGAIN = (
    "invalid auth token",
    # A user, a role or a password has changed since the token was made.
    "revision of auth store is old",
    # Authentication was turned on after we connected.
    "user name is empty",
)
_NO_AUTHENTICATION = "authentication is not enabled"
_NOT_COMPACTED = grpc.StatusCode.PERMISSION_DENIED, grpc.StatusCode.OUT_OF_RANGE


def _is_signed_out(error: grpc.aio.AioRpcError) -> bool:
    """Whether a new login helps, because etcd no longer accepts the token."""
    details = error.details() or ""
    return error.code() is grpc.StatusCode.UNAUTHENTICATED or any(
        text in details for text in _SIGN_IN_AGAIN
    )


class EtcdKv:
    """A `KvStore` in etcd (version 3 and later)."""

    def __init__(self, settings: EtcdConfig) -> None:
        self._settings = settings
        self._timeout_s = settings.call_ns_max / NS_PER_S
        self._endpoints = itertools.cycle(settings.endpoints)
        self._endpoint = next(self._endpoints)
        self._channel: Any = None
        self._files: ClientFiles = ()
        self._metadata: Metadata | None = None

    async def read(self, prefix: str, *, keys_only: bool = False) -> KvListing:
        """Read linearizably: earlier writes of all processes are included."""
        request = rpc.RangeRequest(**_range_of(prefix), keys_only=keys_only)
        response = await self._unary(rpc.KVStub, "Range", request)
        entries = {kv.key.decode(): _entry_of(kv) for kv in response.kvs}
        return KvListing(response.header.revision, entries)

    async def write(
        self,
        puts: Mapping[str, bytes | None],
        *,
        lease: int = 0,
        expected: Mapping[str, int | KvEntry] | None = None,
    ) -> int:
        expected = expected or {}
        request = rpc.TxnRequest()
        for key, former in expected.items():
            require = partial(request.compare.add, key=key.encode(), result="EQUAL")
            if isinstance(former, KvEntry):
                require(target="MOD", mod_revision=former.revision)
                require(target="VALUE", value=former.value)
            else:
                require(target="MOD", mod_revision=former)
        for key, value in puts.items():
            if value is None:
                delete = rpc.DeleteRangeRequest(key=key.encode())
                request.success.add(request_delete_range=delete)
            else:
                put = rpc.PutRequest(key=key.encode(), value=value, lease=lease)
                request.success.add(request_put=put)
        response = await self._unary(rpc.KVStub, "Txn", request)
        if not response.succeeded:
            raise RevisionConflict(f"one of {', '.join(expected)} has changed")
        return int(response.header.revision)

    async def delete(self, key: str) -> bool:
        request = rpc.DeleteRangeRequest(key=key.encode())
        response = await self._unary(rpc.KVStub, "DeleteRange", request)
        return bool(response.deleted)

    async def watch(
        self, prefix: str, *, after_revision: int
    ) -> AsyncGenerator[Sequence[KvChange]]:
        """Yield the changes in each watch response from etcd."""
        create = {**_range_of(prefix), "start_revision": after_revision + 1}
        call: Any = None
        try:
            async with self._failing_over():
                async with asyncio.timeout(self._timeout_s):
                    channel, metadata = await self.connected()
                    call = rpc.WatchStub(channel).Watch(metadata=metadata)
                    await call.write(rpc.WatchRequest(create_request=create))
                    first = self._changes_in(await call.read())
                yield first
                while True:
                    if changes := self._changes_in(await call.read()):
                        yield changes
        except TimeoutError:
            self._metadata = None
            raise self._unavailable(f"no watch in {self._timeout_s:g} s") from None
        except KvUnavailable:
            self._metadata = None  # not retried; the next watch logs in again
            raise
        finally:
            if call is not None:
                call.cancel()

    async def grant(self, ttl_s: int) -> int:
        """Return a new lease; etcd chooses its id."""
        request = rpc.LeaseGrantRequest(TTL=ttl_s)
        response = await self._unary(rpc.LeaseStub, "LeaseGrant", request)
        return int(response.ID)

    async def keep_alive(self, lease: int) -> None:
        request = rpc.LeaseKeepAliveRequest(ID=lease)

        async def call(channel: Any, metadata: Metadata) -> Any:
            # Pass the request up front, because `stream.write` would never return if
            # the channel closes as it connects.
            stream = rpc.LeaseStub(channel).LeaseKeepAlive(
                [request], timeout=self._timeout_s, metadata=metadata
            )
            try:
                return await stream.read()
            finally:
                stream.cancel()

        response = await self.call(call)
        if response is grpc.aio.EOF:
            raise KvUnavailable(f"etcd at {self._endpoint} closed a keep-alive")
        if response.TTL <= 0:
            raise LeaseGone(f"lease {lease:x} is gone")

    async def compact_if_only(self, prefix: str, revision: int) -> None:
        own = _range_of(prefix)

        async def call(channel: Any, metadata: Metadata) -> None:
            stub = rpc.KVStub(channel)
            options = {"timeout": self._timeout_s, "metadata": metadata}
            try:
                for key, end in ((b"\0", own["key"]), (own["range_end"], b"\0")):
                    others = rpc.RangeRequest(key=key, range_end=end, count_only=True)
                    if (await stub.Range(others, **options)).count:
                        return
                await stub.Compact(rpc.CompactionRequest(revision=revision), **options)
            except grpc.aio.AioRpcError as error:
                if error.code() not in _NOT_COMPACTED:
                    raise

        await self.call(call)

    async def close(self) -> None:
        """Close the channel; the next call opens a new one."""
        channel, self._channel, self._metadata = self._channel, None, None
        if channel is not None:
            await channel.close()

    async def call(self, make: Callable[[Any, Metadata], Awaitable[Any]]) -> Any:
        """Return the result of `make(channel, metadata)`; logs in again if needed."""
        async with self._failing_over():
            try:
                return await make(*await self.connected())
            except grpc.aio.AioRpcError as error:
                if not _is_signed_out(error):
                    raise
            self._metadata = None
            return await make(*await self.connected())

    async def connected(self) -> tuple[Any, Metadata]:
        """Return the channel, and the metadata that every call needs."""
        channel = self._channel = self._channel or self._open()
        if self._metadata is None:
            self._metadata = await self._sign_in(channel)
        return channel, self._metadata

    @asynccontextmanager
    async def _failing_over(self) -> AsyncIterator[None]:
        """Translate gRPC errors into ours, and use the next server for the retry."""
        endpoint = self._endpoint
        try:
            yield
        except grpc.aio.AioRpcError as error:
            text = f"etcd at {endpoint}: {error.code().name}: {error.details()}"
            if error.code() is grpc.StatusCode.NOT_FOUND:
                raise LeaseGone(text) from error
            if error.code() is grpc.StatusCode.DEADLINE_EXCEEDED:
                # A restored etcd keeps a call waiting whose token is newer than its
                # snapshot, so log in again.
                self._metadata = None
            # If etcd is full, all its servers reject writes. Concurrent failures switch
            # the endpoint only once, or they could skip every healthy server.
            is_full = error.code() is grpc.StatusCode.RESOURCE_EXHAUSTED
            has_others = len(self._settings.endpoints) > 1
            if has_others and not is_full and endpoint == self._endpoint:
                self._endpoint = next(self._endpoints)
                await self.close()
            elif self._has_new_certificates():
                await self.close()
            raise KvUnavailable(text) from error
        except (grpc.aio.UsageError, asyncio.InvalidStateError) as error:
            raise self._unavailable(f"the call was cut off: {error}") from error
        except asyncio.CancelledError:
            # Closing a channel raises CancelledError even in tasks nobody cancelled.
            task = asyncio.current_task()
            if task is None or not task.cancelling():
                raise self._unavailable("the channel was closed") from None
            raise

    def _has_new_certificates(self) -> bool:
        """Whether the files differ from those that the channel reconnects with."""
        files = self._files
        try:
            return bool(files) and read_client_files(self._settings, files) != files
        except OSError:
            return False

    def _unavailable(self, why: str) -> KvUnavailable:
        return KvUnavailable(f"etcd at {self._endpoint}: {why}")

    def _open(self) -> Any:
        tls, options = self._settings, list(_OPTIONS)
        if not tls.tls_enabled:
            return grpc.aio.insecure_channel(self._endpoint, options=options)
        if tls.tls_server_name:
            options.append(("grpc.ssl_target_name_override", tls.tls_server_name))
        try:
            self._files = read_client_files(tls, self._files)
        except OSError as error:
            paths = filter(None, (tls.tls_ca_path, tls.tls_cert_path, tls.tls_key_path))
            raise self._unavailable(
                f"{', '.join(paths)}: {explained(error)}"
            ) from error
        credentials = grpc.ssl_channel_credentials(*self._files)
        return grpc.aio.secure_channel(self._endpoint, credentials, options=options)

    async def _sign_in(self, channel: Any) -> Metadata:
        if not (name := self._settings.username):
            return ()
        password = self._settings.password.get_secret_value()
        request = rpc.AuthenticateRequest(name=name, password=password)
        stub = rpc.AuthStub(channel)
        try:
            response = await stub.Authenticate(request, timeout=self._timeout_s)
        except grpc.aio.AioRpcError as error:
            if _NO_AUTHENTICATION in (error.details() or ""):
                return ()
            raise
        return (("token", response.token),)

    async def _unary(self, stub: Any, name: str, request: Any) -> Any:
        async def call(channel: Any, metadata: Metadata) -> Any:
            method = getattr(stub(channel), name)
            return await method(request, timeout=self._timeout_s, metadata=metadata)

        return await self.call(call)

    def _changes_in(self, response: Any) -> Sequence[KvChange]:
        if response is grpc.aio.EOF:
            raise KvUnavailable(f"etcd at {self._endpoint} closed a watch")
        if response.compact_revision:
            raise RevisionCompacted(
                f"revisions before {response.compact_revision} are compacted"
            )
        if response.canceled:
            raise KvUnavailable(f"etcd cancelled a watch: {response.cancel_reason}")
        return [
            KvChange(
                event.kv.key.decode(),
                None if event.type == rpc.Event.DELETE else _entry_of(event.kv),
            )
            for event in response.events
        ]


def _range_of(prefix: str) -> dict[str, bytes]:
    """Return the range of all keys that start with the prefix."""
    key = prefix.encode()
    return {"key": key, "range_end": key[:-1] + bytes([key[-1] + 1])}


def _entry_of(kv: Any) -> KvEntry:
    return KvEntry(kv.value, kv.mod_revision)
