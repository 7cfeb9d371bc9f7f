"""Send durable entries to the tails that follow their streams.

An array says for each stream whether a tail follows it, so a push that no tail matches
costs one lookup. Each tail has a bounded queue; entries that do not fit are counted and
dropped, so a slow reader never delays a push.
"""

import asyncio
from collections.abc import Sequence
from dataclasses import dataclass, field
from typing import Any

import numpy as np
import numpy.typing as npt

from loki_py.cluster.protocols import Arrivals
from loki_py.ingester.stream_table import Refs, TenantStreams
from loki_py.model.batch import EntryBatch
from loki_py.model.label_policy import matchers_in
from loki_py.model.labels import LabelSet
from loki_py.model.matchers import Condition, Conditions, MatchType, selects

QUEUE_BYTES_MAX = 8 << 20
"""The maximum number of bytes queued for one tail."""

QUEUES_BYTES_MAX = 256 << 20
"""The maximum number of bytes queued for all tails together."""

DROPPED_ROWS_MAX = 1_000
"""The maximum number of dropped entries listed in one update; more are only counted."""

_ROW_OVERHEAD_BYTES = 24
_UNFOLLOWED, _FOLLOWED, _UNKNOWN = 0, 1, 2


@dataclass(slots=True)
class _QueueBudget:
    """Counts the bytes in the queues of all tails."""

    used_bytes: int = 0


class TailQueue:
    """The queue of new entries for one reader; implements `Subscription`."""

    def __init__(self, group: "_Group", room: _QueueBudget) -> None:
        self._group = group
        self._room = room
        self._arrived = asyncio.Event()
        self._batches: list[EntryBatch] = []
        self._bytes = 0
        self._dropped: list[EntryBatch] = []
        self._dropped_rows = 0
        self._dropped_count = 0
        self._closed = False

    async def begun(self) -> None:
        """Return at once: the tail starts when it is constructed."""

    async def arrivals(self) -> Arrivals:
        await self._arrived.wait()
        self._arrived.clear()
        found = Arrivals(self._batches, self._dropped, self._dropped_count)
        self._room.used_bytes -= self._bytes
        self._batches, self._bytes = [], 0
        self._dropped, self._dropped_rows, self._dropped_count = [], 0, 0
        return found

    def close(self) -> None:
        if not self._closed:
            self._closed = True
            self._room.used_bytes -= self._bytes
            self._batches, self._bytes = [], 0
            self._group.remove(self)

    def offer(self, batch: EntryBatch, size_bytes: int) -> None:
        """Queue a batch, or drop it if there is no room.

        An empty queue accepts a batch of any size.
        """
        has_room = (
            self._bytes + size_bytes <= QUEUE_BYTES_MAX
            and self._room.used_bytes + size_bytes <= QUEUES_BYTES_MAX
        )
        if has_room or not self._batches:
            self._batches.append(batch)
            self._bytes += size_bytes
            self._room.used_bytes += size_bytes
        else:
            self._drop(batch)
        self._arrived.set()

    def _drop(self, batch: EntryBatch) -> None:
        self._dropped_count += len(batch)
        rows = min(len(batch), DROPPED_ROWS_MAX - self._dropped_rows)
        if rows > 0:
            self._dropped_rows += rows
            without_lines = EntryBatch(
                batch.streams, batch.stream[:rows], batch.timestamp_ns[:rows], None
            )
            self._dropped.append(without_lines)


class _Group:
    """The tails of one tenant with the same matchers.

    Attributes:
        streams: label sets of matching streams that had entries; only grows.
        local_of_ref: maps each ref to its position in `streams`, or to -1 if the stream
            is not followed.
    """

    def __init__(self, tenant: "_TenantTails", matchers: Conditions) -> None:
        self.matchers = tuple(matchers)
        self.tails: list[TailQueue] = []
        self._tenant = tenant
        self.forget_streams()

    def forget_streams(self) -> None:
        """Forget the followed streams, because their refs may have been reused."""
        self.streams: list[LabelSet] = []
        self.local_of_ref = np.full(0, -1, np.int32)

    def remove(self, tail: TailQueue) -> None:
        """Remove a tail, and the group too if that was its last tail."""
        self.tails.remove(tail)
        if not self.tails:
            self._tenant.drop(self)

    def follow(self, ref: int, labels: LabelSet, capacity: int) -> None:
        """Start following a stream."""
        self.local_of_ref = _grown(self.local_of_ref, capacity, -1)
        self.local_of_ref[ref] = len(self.streams)
        self.streams.append(labels)

    def publish(self, entries: EntryBatch, capacity: int) -> None:
        """Hand the rows of followed streams to every tail."""
        self.local_of_ref = _grown(self.local_of_ref, capacity, -1)
        local = self.local_of_ref[entries.stream]
        rows = np.flatnonzero(local >= 0)
        found = entries if len(rows) == len(entries) else entries.take(rows)
        batch = EntryBatch(
            self.streams,
            local[rows].astype(np.uint32),
            found.timestamp_ns,
            found.line,
            found.metadata,
            found.metadata_rest,
        )
        size_bytes = (
            batch.total_line_bytes()
            + batch.total_metadata_bytes()
            + _ROW_OVERHEAD_BYTES * len(batch)
        )
        for tail in self.tails:
            tail.offer(batch, size_bytes)


@dataclass(slots=True)
class _TenantTails:
    """The tails of one tenant.

    Attributes:
        state: _FOLLOWED, _UNFOLLOWED or _UNKNOWN for each stream, indexed by ref.
        groups_of: the groups that follow a stream, by ref.
        groups_by_pair: the groups, keyed by a label pair that their matchers require;
            the key is None for groups that require no pair.
        table, removals: the tenant's streams, and how many were removed; if either
            changes, refs may belong to other streams.
    """

    groups: dict[tuple[Condition, ...], _Group] = field(default_factory=dict)
    state: npt.NDArray[np.uint8] = field(default_factory=lambda: np.zeros(0, np.uint8))
    groups_of: dict[int, list[_Group]] = field(default_factory=dict)
    groups_by_pair: dict[tuple[str, str] | None, list[_Group]] = field(
        default_factory=dict
    )
    table: TenantStreams | None = None
    removals: int = 0

    def follow(
        self,
        matchers: Conditions,
        table: TenantStreams | None,
        room: _QueueBudget,
    ) -> TailQueue:
        group = self.groups.get(tuple(matchers))
        if group is None:
            group = self.groups[tuple(matchers)] = _Group(self, matchers)
            self.groups_by_pair.setdefault(_pair_of(matchers), []).append(group)
            if table is not None:
                self._sync_with_table(table)
                refs = table.index.select(matchers)
                known = refs[self.state[refs] != _UNKNOWN]
                for ref in known.tolist():
                    self._add(group, ref, table)
        tail = TailQueue(group, room)
        group.tails.append(tail)
        return tail

    def drop(self, group: _Group) -> None:
        """Remove a group and its stream subscriptions."""
        del self.groups[group.matchers]
        pair = _pair_of(group.matchers)
        self.groups_by_pair[pair].remove(group)
        if not self.groups_by_pair[pair]:
            del self.groups_by_pair[pair]
        for ref in np.flatnonzero(group.local_of_ref >= 0).tolist():
            self.groups_of[ref].remove(group)
            if not self.groups_of[ref]:
                del self.groups_of[ref]
                self.state[ref] = _UNFOLLOWED

    def publish(self, table: TenantStreams, entries: EntryBatch, refs: Refs) -> None:
        self._sync_with_table(table)
        states = self.state[refs]
        if not states.any():
            return
        if states.max() == _UNKNOWN:
            for ref in np.unique(refs[states == _UNKNOWN]).tolist():
                self._match_stream(ref, table)
            states = self.state[refs]
        touched = {
            group: None
            for ref in refs[states == _FOLLOWED].tolist()
            for group in self.groups_of[ref]
        }
        for group in touched:
            group.publish(entries, table.capacity)

    def _sync_with_table(self, table: TenantStreams) -> None:
        if table is not self.table or table.removals != self.removals:
            self.table, self.removals = table, table.removals
            self.state = np.zeros(0, np.uint8)
            self.groups_of.clear()
            for group in self.groups.values():
                group.forget_streams()
        self.state = _grown(self.state, table.capacity, _UNKNOWN)

    def _match_stream(self, ref: int, table: TenantStreams) -> None:
        """Find the groups that match a stream, the first time it has entries."""
        labels = table.labels[ref]
        assert labels is not None
        self.state[ref] = _UNFOLLOWED
        for pair in (None, *labels.pairs):
            for group in self.groups_by_pair.get(pair, ()):
                if selects(group.matchers, labels):
                    self._add(group, ref, table)

    def _add(self, group: _Group, ref: int, table: TenantStreams) -> None:
        labels = table.labels[ref]
        assert labels is not None
        group.follow(ref, labels, table.capacity)
        self.groups_of.setdefault(ref, []).append(group)
        self.state[ref] = _FOLLOWED


def _pair_of(matchers: Conditions) -> tuple[str, str] | None:
    """Return a label that every matching stream has; None if none is known."""
    for matcher in matchers_in(matchers):
        if matcher.type is MatchType.EQUAL and matcher.value:
            return matcher.name, matcher.value
    return None


def _grown(array: npt.NDArray[Any], capacity: int, fill: int) -> npt.NDArray[Any]:
    if capacity <= len(array):
        return array
    return np.pad(array, (0, 2 * capacity - len(array)), constant_values=fill)


class Tails:
    """All tails of one ingester; for its event loop only."""

    def __init__(self) -> None:
        self._tenants: dict[str, _TenantTails] = {}
        self._room = _QueueBudget()

    def follow(
        self, tenant: str, matchers: Conditions, table: TenantStreams | None
    ) -> TailQueue:
        """Return a queue that gets the matching entries from now on.

        Args:
            table: the tenant's streams; None if it has none yet.
        """
        self._tenants = {t: found for t, found in self._tenants.items() if found.groups}
        tails = self._tenants.setdefault(tenant, _TenantTails())
        return tails.follow(matchers, table, self._room)

    def followed_among(self, tenants: Sequence[str]) -> list[str]:
        """Return those of the tenants that have a tail."""
        known = filter(self._tenants.__contains__, tenants)
        return [tenant for tenant in known if self._tenants[tenant].groups]

    def publish(
        self, tenant: str, table: TenantStreams, entries: EntryBatch, refs: Refs
    ) -> None:
        """Publish a batch that has become durable; its `stream` column holds refs.

        Args:
            refs: the refs in the entries; they may repeat.
        """
        tails = self._tenants.get(tenant)
        if tails is not None and tails.groups:
            tails.publish(table, entries, refs)
