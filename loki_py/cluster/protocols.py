"""What components may ask of each other, in one process or across many.

Ingesters store, answer and are followed; the distributor and the querier see one of
them, or an object that stands for all, through these protocols.
"""

from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Generic, NamedTuple, Protocol, TypeVar

from loki_py.errors import LokiError, Unavailable
from loki_py.model.batch import EntryBatch
from loki_py.model.labels import LabelSet
from loki_py.model.matchers import Matcher
from loki_py.model.pattern_rows import NO_ROWS, PatternRows
from loki_py.scan.fragments import Fragment
from loki_py.scan.range_digests import RangeDigests
from loki_py.scan.spec import NOTHING_SKIPPED, Scan, Skipped

T_co = TypeVar("T_co", covariant=True)


class InstanceLost(Unavailable):
    """An instance did not respond, or broke off; other replicas may have its data."""

    def __init__(self, instance_id: str, why: str) -> None:
        super().__init__(f"ingester {instance_id}: {why}")
        self.instance_id = instance_id


@dataclass(frozen=True, slots=True)
class Discard:
    """Entries of a stream that were refused for one reason, as metrics name it.

    Attributes:
        stream: position in the batch's `streams`; -1 if unknown.
    """

    reason: str
    entries_count: int
    bytes: int
    stream: int = -1


@dataclass(frozen=True, slots=True)
class PushResult:
    """What an ingester did with a batch.

    Attributes:
        rejected: position in the batch's `streams` to why (some of) its
            entries were refused; everything not refused is durable.
        discards: how much was refused, by stream and reason.
    """

    rejected: Mapping[int, LokiError] = field(default_factory=dict)
    discards: Sequence[Discard] = ()


@dataclass(frozen=True, slots=True)
class Selection:
    """The fragments that an ingester holds for a scan.

    Attributes:
        fragments: in the scan's order.
        packs_covered: keys of packs all of whose entries the fragments hold, so
            that the reader must not read those packs too.
        chunks_matched: chunks that matched streams and time.
        missing: warnings about data that the ingester can no longer read.
        streams: the label sets that range digests refer to.
        range_digests: given their largest number, returns what replicas are compared
            by; None if entries must be compared instead. Blocking.
        are_digests_cached: whether that is cheap enough for the event loop.
        ingesters_count: how many answered.
        skipped: chunks that are held and in no fragment.
    """

    fragments: Sequence[Fragment]
    packs_covered: frozenset[str] = frozenset()
    chunks_matched: int = 0
    missing: tuple[str, ...] = ()
    streams: Sequence[LabelSet] = ()
    range_digests: Callable[[int], RangeDigests | None] | None = None
    are_digests_cached: bool = False
    ingesters_count: int = 1
    skipped: Skipped = NOTHING_SKIPPED


class WithWarnings(NamedTuple, Generic[T_co]):
    """A result, and warnings about entries that it may lack."""

    value: T_co
    warnings: Sequence[str] = ()


def warnings_of(results: Iterable[WithWarnings[object]]) -> tuple[str, ...]:
    """Return the warnings of all results, each once."""
    return tuple(dict.fromkeys(text for each in results for text in each.warnings))


class EntrySink(Protocol):
    """One ingester, or all of them, as a distributor sees it."""

    async def push(self, tenant: str, batch: EntryBatch) -> PushResult:
        """Store the batch; returns once what is accepted is on disk, fsynced.

        Raises: Unavailable if nothing of the batch was accepted.
        """
        ...


class EntrySource(Protocol):
    """One ingester, or all of them, as a querier sees it."""

    async def select(self, tenant: str, scan: Scan) -> Selection:
        """Return what matches the scan and is not (only) in object storage."""
        ...

    async def series(
        self, tenant: str, matchers: Sequence[Matcher], *, start_ns: int, end_ns: int
    ) -> WithWarnings[Sequence[LabelSet]]:
        """Return the label sets of matching streams with entries in the interval.

        No matchers select every stream.
        """
        ...


class LabelledSource(EntrySource, Protocol):
    """An `EntrySource` that lists labels without making a label set per stream."""

    async def labels(
        self,
        tenant: str,
        matchers: Sequence[Matcher],
        *,
        name: str | None,
        start_ns: int,
        end_ns: int,
    ) -> WithWarnings[Collection[str]]:
        """Return the label names of the streams that `series` returns.

        Args:
            name: the label whose values are wanted instead; None for names.
        """
        ...


class IngesterClient(EntrySink, EntrySource, Protocol):
    """One ingester."""

    async def flush(self) -> None:
        """Write everything held to object storage; returns when it is durable.

        Raises: Unavailable if the object store refuses.
        """
        ...


@dataclass(frozen=True, slots=True)
class Arrivals:
    """The entries that a tail has received since it last asked.

    Attributes:
        batches: entries in the order in which they became durable.
        dropped: entries, without lines, for which there was no room; not all of
            them, if they are many.
        dropped_count: how many there were.
    """

    batches: Sequence[EntryBatch]
    dropped: Sequence[EntryBatch] = ()
    dropped_count: int = 0


class Subscription(Protocol):
    """The entries of some streams from now on, until it is closed."""

    async def begun(self) -> None:
        """Return when nothing that becomes durable from now on is missed.

        Raises: Unavailable.
        """
        ...

    async def arrivals(self) -> Arrivals:
        """Return what came since the last call; wait while that is nothing.

        Raises: Unavailable if entries could be missed from now on.
        """
        ...

    def close(self) -> None:
        """End the subscription; may be called twice."""
        ...


class EntryFeed(Protocol):
    """One ingester, or all of them, as a tail sees it."""

    def tail(self, tenant: str, matchers: Sequence[Matcher]) -> Subscription:
        """Subscribe to new entries of matching streams.

        Every entry that becomes durable after it has begun comes once, after it
        is durable, or is counted as dropped if the reader is too slow.

        Raises: Unavailable.
        """
        ...


@dataclass(frozen=True, slots=True)
class PatternsInMemory:
    """What one instance counted and holds in memory.

    Attributes:
        writer: which instance.
        rows: what it holds; rows of the same stream, pattern and time add up.
        covered: keys of objects whose rows are among them, so that they must
            not be read too.
    """

    writer: str
    rows: PatternRows = field(default_factory=lambda: NO_ROWS)
    covered: tuple[str, ...] = ()


class PatternSource(Protocol):
    """One instance that counts patterns."""

    async def patterns(
        self, tenant: str, matchers: Sequence[Matcher], *, start_ns: int, end_ns: int
    ) -> PatternsInMemory:
        """Return what it counted of matching streams in [start, end).

        Counts that have left memory are already in the object store.

        Raises: Unavailable.
        """
        ...


class PatternSources(Protocol):
    """All instances that count patterns."""

    async def patterns(
        self, tenant: str, matchers: Sequence[Matcher], *, start_ns: int, end_ns: int
    ) -> Sequence[PatternsInMemory]:
        """Return what they hold; replicas count the same lines.

        Raises: Unavailable if too many of them do not answer.
        """
        ...


class ReadSource(EntrySource, PatternSource, Protocol):
    """One ingester, as the reader of all replicas sees it."""


class PatternCounter(PatternSource, Protocol):
    """Counts the patterns of what an ingester stores."""

    def offer(self, tenant: str, batch: EntryBatch, skip: Sequence[int]) -> None:
        """Take a sample of a batch that was stored; returns at once.

        Args:
            skip: positions of streams that were refused.
        """
        ...

    async def persist(self) -> None:
        """Write all counts to object storage.

        Raises: OSError, Unavailable.
        """
        ...

    async def evict(self, tenant: str) -> None:
        """Write a tenant's counts to object storage; keep none of its patterns here.

        Raises: OSError, Unavailable.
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

        Returns True once all that were acknowledged before the first call with this
        token are in packs, and in no head, WAL segment, block file or local pattern.
        Call again with the same token if it returns False: an ingester is down, or
        queriers may not know its flush yet.
        """
        ...

    async def drop_copies(self, tenant: str, *, end_ns: int) -> bool:
        """Delete local copies of flushed entries older than `end_ns`.

        Returns whether none is left. Entries that are not flushed yet stay.
        """
        ...

    async def drop_replaced(self, tenant: str, packs: Collection[str]) -> None:
        """Drop local copies of packs that were merged, so that queries read one."""
        ...


class ServedIngester(IngesterClient, EntryFeed, PatternSource, LocalCopies, Protocol):
    """All that one ingester does for others."""

    async def backfill(self, tenant: str, batch: EntryBatch) -> PushResult:
        """Store entries of any order at any rate, as `push` does otherwise.

        Their streams do not count as active, and tails and patterns do not see them.
        """
        ...

    async def take_over(self, tenant: str, batch: EntryBatch) -> PushResult:
        """Store what another ingester took from clients and has not flushed.

        As `push`, but rates and ages were checked before, and tails have seen it.
        """
        ...
