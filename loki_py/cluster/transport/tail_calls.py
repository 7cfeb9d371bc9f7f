"""Follow new entries in another process; both ends.

A subscription is a session of the ingester. `Follow` opens it or changes its selectors,
and each `Poll` fetches what has arrived, except the entries that the caller has got
from another replica. Both share a call stream. A response that is lost takes its
entries with it, so any failure ends the subscription.

Used on one event loop.
"""

import asyncio
import secrets
from collections import deque
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from contextvars import Context
from dataclasses import dataclass, field

import numpy as np

from loki_py.base.runtime.tasks import Tasks
from loki_py.cluster.protocols import EntryFeed, NewEntries, Subscription
from loki_py.cluster.replicas.remote_fragments import Peer
from loki_py.cluster.transport.dispatch import Method
from loki_py.cluster.transport.grpc_calls import failures_of
from loki_py.errors import CorruptData, LokiError, TenantInvalid, Unavailable
from loki_py.model.batch import EntryBatch
from loki_py.model.selector_index import Followed
from loki_py.scan.digests import KIND, NO_KEYS, Keys
from loki_py.scan.fragments import no_rows
from loki_py.scan.spec import Columns
from loki_py.wire import messages as wire
from loki_py.wire.label_cache import LabelCache
from loki_py.wire.messages import decode_message, encode_message
from loki_py.wire.payloads import decode_update, encode_update, split_batch

POLL_WAIT_S = 3.0
"""How long a poll waits for entries; less than a stopping server waits for calls."""

POLL_S_MAX = 30.0
"""The deadline of a poll; generous, because a busy ingester should not end a tail."""

IDLE_S_MAX = 2 * POLL_S_MAX
"""A session that is not polled for this long is ended."""

_NOTHING = no_rows((), Columns())
_EMPTY_UPDATE = encode_update(_NOTHING)


@dataclass(slots=True)
class _Session:
    """A subscription, and the messages that are left of its last poll."""

    tenant: str
    subscription: Subscription
    expiry: asyncio.TimerHandle | None = None
    unsent: deque[bytes] = field(default_factory=deque)


class TailCalls:
    """The ingester's end."""

    def __init__(self, feed: EntryFeed) -> None:
        self._feed = feed
        self._sessions: dict[str, _Session] = {}

    def methods(self) -> Mapping[str, Method]:
        return {"Follow": self.follow, "Poll": self.poll}

    async def follow(self, request: wire.FollowRequest, _: memoryview) -> bytes:
        name = request.session
        if not name:
            name = secrets.token_hex(8)
            self._sessions[name] = _Session(
                request.tenant, self._feed.tail(request.tenant)
            )
        subscription = self._used(request.tenant, name).subscription
        subscription.follow([each.conditions() for each in request.selectors])
        await subscription.begun()
        if not request.selectors:
            self._end(name)
        return encode_message(wire.FollowResponse(name))

    async def poll(self, request: wire.PollRequest, keys: memoryview) -> bytes:
        session = self._used(request.tenant, request.session)
        if len(keys) % NO_KEYS.itemsize:
            raise CorruptData(f"hashes of entries have {len(keys)} bytes")
        known = np.frombuffer(keys, np.uint64) if request.digests == KIND else NO_KEYS
        if not session.unsent:
            with suppress(TimeoutError):
                async with asyncio.timeout(POLL_WAIT_S):
                    polled = await session.subscription.poll(known)
                session.unsent += _messages_of(polled)
        return session.unsent.popleft() if session.unsent else _EMPTY_UPDATE

    def _used(self, tenant: str, name: str) -> _Session:
        session = self._sessions.get(name)
        if session is None:
            raise Unavailable("the tail's subscription has ended")
        if session.tenant != tenant:
            raise TenantInvalid(f"session {name} does not belong to tenant {tenant}")
        if session.expiry is not None:
            session.expiry.cancel()
        session.expiry = asyncio.get_running_loop().call_later(
            IDLE_S_MAX, self._end, name, context=Context()
        )
        return session

    def _end(self, name: str) -> None:
        if session := self._sessions.pop(name, None):
            session.subscription.close()


def _messages_of(polled: NewEntries) -> Iterator[bytes]:
    updates: list[tuple[EntryBatch, dict[str, int]]] = [
        (part, {}) for batch in polled.batches for part in split_batch(batch)
    ]
    if polled.dropped_count:
        updates.append(
            (_NOTHING, {"dropped": polled.dropped_count, "is_dropped": True})
        )
    updates += [(batch, {"is_dropped": True}) for batch in polled.dropped]
    for number, (batch, fields) in enumerate(updates, 1):
        has_more = number < len(updates)
        yield encode_update(batch, has_more=has_more, **fields)


def _entries_in(messages: Sequence[bytes], labels: LabelCache) -> NewEntries:
    batches: list[EntryBatch] = []
    dropped: list[EntryBatch] = []
    dropped_count = 0
    for data in messages:
        header, payload = decode_message(data, wire.TailUpdate)
        dropped_count += header.dropped
        if header.batch.rows:
            batch = decode_update(header, payload, labels)
            (dropped if header.is_dropped else batches).append(batch)
    return NewEntries(batches, dropped, dropped_count)


class PolledSubscription:
    """The querier's end; a `Subscription`. `begun` must return before the first poll.

    Args:
        tasks: outlive the subscription.
    """

    def __init__(
        self, peer: Peer, tenant: str, labels: LabelCache, tasks: Tasks
    ) -> None:
        self._peer = peer
        self._tenant = tenant
        self._labels = labels
        self._tasks = tasks
        self._session = ""
        self._selectors: Sequence[Followed] = ()

    def follow(self, selectors: Sequence[Followed]) -> None:
        self._selectors = selectors

    async def begun(self) -> None:
        selectors = [*map(wire.SelectorDesc.of, self._selectors)]
        request = wire.FollowRequest(self._tenant, self._session, selectors)
        (data,) = await self._peer.fetch("Follow", request)
        with failures_of(self._peer.instance_id):
            self._session = decode_message(data, wire.FollowResponse)[0].session

    async def poll(self, known: Keys = NO_KEYS) -> NewEntries:
        request = wire.PollRequest(self._tenant, self._session, KIND)
        with failures_of(self._peer.instance_id):
            messages = await self._peer.fetch("Poll", request, known.tobytes())
            while decode_message(messages[-1], wire.TailUpdate)[0].has_more:
                messages += await self._peer.fetch("Poll", request)
            return _entries_in(messages, self._labels)

    def close(self) -> None:
        if self._session:
            request = wire.FollowRequest(self._tenant, self._session, [])
            self._session = ""
            self._tasks.start(self._release(request))

    async def _release(self, request: wire.FollowRequest) -> None:
        with suppress(LokiError):  # the ingester ends an unused session by itself
            await self._peer.fetch("Follow", request)
