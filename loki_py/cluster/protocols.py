"""The interfaces between components, in one process or across many.

Ingesters store entries and serve queries and tails. Through these protocols, the
distributor and the querier call one ingester, or an object that represents all of them.
"""

import hmac
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import Any, NamedTuple, Protocol

from loki_py.errors import LokiError, Unavailable
from loki_py.model.batch import EntryBatch
from loki_py.model.group_batch import GroupBatch
from loki_py.model.labels import LabelSet
from loki_py.model.matchers import Conditions
from loki_py.model.selector_index import Followed
from loki_py.scan.digests import NO_KEYS, Keys
from loki_py.scan.fragments import Fragment
from loki_py.scan.range_digests import NO_DIGESTS, RangeDigests
from loki_py.scan.spec import NOTHING_SKIPPED, Scan, Skipped
from loki_py.scan.versions import Changes

CALLS = "calls"
"""The name under which a ring entry advertises its version of the gRPC protocol."""


class InstanceLost(Unavailable):
    """An instance did not respond or disconnected; other replicas may have its data."""

    def __init__(self, instance_id: str, reason: str) -> None:
        super().__init__(f"ingester {instance_id}: {reason}")
        self.instance_id = instance_id


PER_STREAM_RATE_LIMIT = "per_stream_rate_limit"
STREAM_LIMIT = "stream_limit"
TOO_FAR_BEHIND = "too_far_behind"
"""The reasons of an ingester's `Discard`s."""


@dataclass(frozen=True, slots=True)
class Discard:
    """The count and size of a stream's entries that were rejected for one reason.

    The reason is used as a metric label.

    Attributes:
        stream: position in the batch's `streams`; -1 if unknown.
        example: the labels of a stream that had such entries, if `stream` is unknown.
        detail: what else helps to find the cause.
    """

    reason: str
    entries_count: int
    bytes: int
    stream: int = -1
    example: str = field(default="", compare=False)
    detail: str = field(default="", compare=False)


@dataclass(frozen=True, slots=True)
class PushResult:
    """What an ingester did with a batch.

    Attributes:
        rejected: the error for each stream that had some or all entries rejected, keyed
            by its position in the batch's `streams`. All other entries are durable.
        discards: how much was rejected, by stream and reason.
    """

    rejected: Mapping[int, LokiError] = field(default_factory=dict)
    discards: Sequence[Discard] = ()

    def renumbered(self, positions: Sequence[int]) -> PushResult:
        """Return the result with stream n at `positions[n]`."""
        if not self.rejected:
            return self
        return PushResult(
            {positions[stream]: error for stream, error in self.rejected.items()},
            [replace(d, stream=positions[max(d.stream, 0)]) for d in self.discards],
        )


STORED = PushResult()
"""The result of a push of which nothing was rejected."""


def no_arrivals() -> RangeDigests:
    return NO_DIGESTS


@dataclass(frozen=True, slots=True)
class Selection:
    """The fragments that an ingester holds for a scan.

    Attributes:
        fragments: in the scan's order.
        packs_covered: keys of packs whose entries are all in the fragments; the
            reader must skip those packs.
        chunks_matched: the number of chunks that match the selector and time range.
        missing: warnings; those about lost entries are as `losses.warnings_about`.
        streams: the label sets that range digests refer to.
        range_digests: takes a maximum count and returns the digests for comparing
            replicas; None if entries must be compared instead. Blocking.
        arrivals: returns one digest for each of the latest entries among those, in the
            order of arrival. Call it after `range_digests`.
        are_digests_cached: whether `range_digests` is cheap enough to call on the event
            loop.
        ingesters_count: how many ingesters responded.
        skipped: how many of the ingester's chunks were not selected, by reason.
        changes: the response to `Scan.since`.
    """

    fragments: Sequence[Fragment]
    packs_covered: frozenset[str] = frozenset()
    chunks_matched: int = 0
    missing: tuple[str, ...] = ()
    streams: Sequence[LabelSet] = ()
    range_digests: Callable[[int], RangeDigests | None] | None = None
    arrivals: Callable[[], RangeDigests] = no_arrivals
    are_digests_cached: bool = False
    ingesters_count: int = 1
    skipped: Skipped = NOTHING_SKIPPED
    changes: Changes = field(default_factory=Changes)


class WithWarnings[T](NamedTuple):
    """A result, and warnings about entries that it may lack."""

    value: T
    warnings: Sequence[str] = ()


def warnings_of(results: Iterable[WithWarnings[Any]]) -> tuple[str, ...]:
    """Return the warnings of all results, each once."""
    return tuple(dict.fromkeys(text for each in results for text in each.warnings))


type OnDecided = Callable[[Collection[str], PushResult], None]
"""Receives some tenants of a group, and the result for their streams."""


class EntrySink(Protocol):
    """Takes prepared pushes: one ingester, here or elsewhere, or all of them."""

    async def push(
        self, group: GroupBatch, on_decided: OnDecided | None = None, /
    ) -> PushResult:
        """Store the group; returns once the accepted entries are fsynced.

        Args:
            on_decided: may be called before that, so that no tenant waits for the
                ingesters of another. A single ingester decides all tenants at once.

        Raises: Unavailable if it is unknown which entries were stored.
        """
        ...


class RateShare(NamedTuple):
    """The fractions of a tenant's global rate and burst that one distributor has."""

    rate: float = 1
    burst: float = 1


class RateShares(Protocol):
    """The other distributors, as a rate limiter sees them."""

    def note_accepted(
        self, tenant: str, size_bytes: int, streams_count: int
    ) -> None: ...

    def note_refused(self, tenant: str, size_bytes: int) -> None: ...

    def share_of(self, tenant: str) -> RateShare: ...

    def equal_share(self) -> float: ...


class TenantShards(Protocol):
    """What the load of the cluster says about each tenant's shard."""

    def replica_sets_of(self, tenant: str) -> int: ...

    def token_of(self, tenant: str) -> int:
        """Return the token at which the shard begins."""
        ...


class EntrySource(Protocol):
    """One ingester, or all of them, as a querier sees it."""

    async def select(self, tenant: str, scan: Scan) -> Selection:
        """Return the matching fragments, except for data only in object storage."""
        ...

    async def series(
        self, tenant: str, matchers: Conditions, *, start_ns: int, end_ns: int
    ) -> WithWarnings[Sequence[LabelSet]]:
        """Return the label sets of matching streams with entries in the interval.

        An empty list of matchers selects every stream.
        """
        ...

    async def labels(
        self,
        tenant: str,
        matchers: Conditions,
        *,
        name: str | None,
        start_ns: int,
        end_ns: int,
    ) -> WithWarnings[Collection[str]]:
        """Return the label names of the streams that `series` returns.

        Args:
            name: return the values of this label instead; None for label names.
        """
        ...


class IngesterClient(EntrySink, EntrySource, Protocol):
    """One ingester."""

    async def flush(self) -> None:
        """Write all entries to object storage; returns when they are durable.

        Raises: Unavailable if the write to the object store fails.
        """
        ...


@dataclass(frozen=True, slots=True)
class NewEntries:
    """The entries that a subscription has received since it was last polled.

    Attributes:
        batches: entries in the order in which they became durable.
        dropped: entries that did not fit in the buffer, without their lines. If many
            were dropped, only the first of each selector are listed.
        dropped_count: the total number of dropped entries.
    """

    batches: Sequence[EntryBatch]
    dropped: Sequence[EntryBatch] = ()
    dropped_count: int = 0


class Subscription(Protocol):
    """Delivers the new entries of some streams of a tenant until it is closed."""

    def follow(self, selectors: Sequence[Followed]) -> None:
        """Replace the selectors, of which a stream must match one."""
        ...

    async def begun(self) -> None:
        """Wait until the selectors are in effect.

        No entry that becomes durable after that is missed.

        Raises: Unavailable.
        """
        ...

    async def poll(self, known: Keys = NO_KEYS) -> NewEntries:
        """Return the entries received since the last call; wait a while for some.

        Args:
            known: the hashes of entries that may be left out; see `digests.keys_of`.

        Raises: Unavailable if entries could be missed from now on.
        """
        ...

    def close(self) -> None:
        """End the subscription; may be called twice."""
        ...


class EntryFeed(Protocol):
    """One ingester, or all of them, as a tail sees it."""

    def tail(self, tenant: str) -> Subscription:
        """Return a subscription that follows no stream yet.

        Every entry that becomes durable after the subscription has begun is delivered
        once, after it is durable, or is counted as dropped if the reader is too slow.
        """
        ...


class LocalCopies(Protocol):
    """The entries that one ingester, or all of them, hold outside the object store.

    A failure is logged, and the result is False.
    """

    async def evict(
        self, tenant: str, *, start_ns: int, end_ns: int, token: str
    ) -> bool:
        """Flush the tenant's entries in [start, end) and delete their local copies.

        Returns True once all entries acknowledged before the first call with this
        token are in packs, and in no head, WAL segment or block file.
        Call again with the same token if it returns False: an ingester is down, or
        queriers may not have seen its flush yet.
        """
        ...

    async def drop_copies(self, tenant: str, *, end_ns: int) -> bool:
        """Delete local copies of flushed entries older than `end_ns`.

        Returns True if no such copy is left. Entries that are not flushed yet stay.
        """
        ...

    async def drop_replaced(self, tenant: str, packs: Collection[str]) -> None:
        """Drop local copies of replaced packs, so that queries read the merged pack."""
        ...


class ServedIngester(IngesterClient, EntryFeed, LocalCopies, Protocol):
    """The full interface that one ingester serves to other components."""


def member_proof_of(key: bytes, callee_identity: str) -> str:
    """Return what shows one callee that the caller can read the cluster's store."""
    return hmac.digest(key, f"call {callee_identity}".encode(), "sha256").hex()
