"""Assign streams to replicas wherever their range digests are equal.

Each stream is read from one of the replicas that hold it, and not from one that lags
(`lag`). If the replicas differ otherwise in any stream of a time slice, several are
read for that slice (`cover`), and their entries are compared.

Pure.
"""

from collections.abc import Callable, Sequence
from dataclasses import dataclass

import numpy as np
import numpy.typing as npt

from loki_py.cluster.peer_fragments import PeerFragment
from loki_py.cluster.protocols import Selection
from loki_py.cluster.replicas.cover import covering
from loki_py.cluster.replicas.epochs import Epoch, epochs_of
from loki_py.cluster.replicas.lag import without_lagging
from loki_py.model.labels import LabelSet
from loki_py.scan.fragments import Fragment
from loki_py.scan.range_digests import DIGESTS_MAX, NO_DIGESTS, RangeDigests
from loki_py.scan.scopes import ALWAYS, END_NS, FIRST_NS, Scope, Spans
from loki_py.scan.stream_numbers import StreamNumbers

SPANS_MAX = 32
"""Maximum number of time spans in which replicas differ; beyond it, nearby spans are
joined."""

SPREAD_ROWS_MIN = 4_000_000
"""The minimum number of entries per replica for spreading a read over the replicas.
Below it, a single complete replica is read, because each extra replica costs more than
it saves."""

INLINE_RUNS_MAX = 4_096
"""Assignment runs on the event loop if the fragments' stream counts add up to at most
this number."""

_FRACTIONS = 1 << 20
_Ints = npt.NDArray[np.int64]


@dataclass(frozen=True, slots=True)
class Replica:
    """One instance's fragments for a scan; its digests refer to `streams`."""

    fragments: Sequence[Fragment]
    streams: Sequence[LabelSet]
    digests: RangeDigests
    arrivals: Callable[[], RangeDigests] = lambda: NO_DIGESTS


def are_few(fragments: Sequence[Fragment]) -> bool:
    """Return whether assigning these to replicas is cheap enough for the event loop."""
    return sum(len(fragment.streams) for fragment in fragments) <= INLINE_RUNS_MAX


def assigned_fragments(
    selections: Sequence[Selection], *, prefers_first: bool = False
) -> tuple[list[Fragment], int]:
    """Return the fragments to read, dividing identical data among the replicas.

    Also returns the number of chunks that no fragment covers. Blocking.
    """
    replicas = []
    for each in selections:
        digests = (
            None if each.range_digests is None else each.range_digests(DIGESTS_MAX)
        )
        if digests is None:
            return [fragment for each in selections for fragment in each.fragments], 0
        replicas.append(Replica(each.fragments, each.streams, digests, each.arrivals))
    fragments = assigned(replicas, prefers_first=prefers_first)
    matched = sum(each.chunks_matched for each in selections)
    read = sum(np.count_nonzero(np.bincount(each.runs.stream)) for each in fragments)
    return fragments, max(matched - int(read), 0)


def scoped(fragments: Sequence[Fragment]) -> list[Fragment]:
    """Give a scope to the fragments of peers that have none, as without replicas.

    A peer then evaluates them, instead of sending their rows.
    """
    scopes: dict[int, Scope] = {}
    found = []
    for fragment in fragments:
        if isinstance(fragment, PeerFragment) and fragment.call_key is None:
            streams = fragment.streams
            if id(streams) not in scopes:
                scopes[id(streams)] = Scope(np.ones(len(streams), np.bool_), ALWAYS)
            found += _cut([fragment], scopes[id(streams)])
        else:
            found.append(fragment)
    return found


def assigned(
    replicas: Sequence[Replica], *, prefers_first: bool = False
) -> list[Fragment]:
    """Return fragments that cover all entries and overlap only if replicas differ.

    Args:
        prefers_first: whether to choose the first replica for a read that is too small
            to spread over several replicas.
    """
    shift = max(replica.digests.shift for replica in replicas)
    digests = [replica.digests.coarser(shift) for replica in replicas]
    numbers = _numbers_of(replicas)
    fraction = _fractions(numbers, replicas, digests, prefers_first=prefers_first)
    if all(
        _are_equal(numbers[0], digests[0], *rest)
        for rest in zip(numbers[1:], digests[1:], strict=True)
    ):
        epochs = [Epoch((fraction * len(replicas)).astype(np.int64))]
        differing = np.zeros(0, np.int64)
    else:
        arrivals = [replica.arrivals() for replica in replicas]
        digests = without_lagging(digests, arrivals, numbers)
        epochs, differing = epochs_of(digests, numbers, fraction)
    equal, unequal = _spans_of(differing, shift)
    compared = covering([_in(unequal, d) for d in digests], numbers) if unequal else []
    found: list[Fragment] = []
    for position, (replica, own) in enumerate(zip(replicas, numbers, strict=True)):
        for epoch in epochs:
            owned = epoch.owners[own] == position
            if owned.any() and (spans := _within(epoch, equal)):
                found += _cut(replica.fragments, Scope(owned, spans))
        if position in compared:
            found += _cut(replica.fragments, Scope(np.ones_like(owned), unequal))
    return found


def _numbers_of(replicas: Sequence[Replica]) -> list[_Ints]:
    """Number the streams of each replica, so that equal streams get the same number."""
    first = tuple(replicas[0].streams)
    if all(tuple(replica.streams) == first for replica in replicas):
        return [np.arange(len(first))] * len(replicas)
    used = [(replica.streams, np.arange(len(replica.streams))) for replica in replicas]
    numbers = StreamNumbers(used)
    return [numbers.of(streams, positions) for streams, positions in used]


def _are_equal(
    first_numbers: _Ints, first: RangeDigests, numbers: _Ints, digests: RangeDigests
) -> bool:
    """Return whether a replica has the same streams and digests as the first one."""
    return first_numbers is numbers and (
        np.array_equal(first.total, digests.total)
        and np.array_equal(first.count, digests.count)
        and np.array_equal(first.slice, digests.slice)
        and np.array_equal(first.stream, digests.stream)
    )


def _fractions(
    numbers: Sequence[_Ints],
    replicas: Sequence[Replica],
    digests: Sequence[RangeDigests],
    *,
    prefers_first: bool,
) -> npt.NDArray[np.float64]:
    """Return a number in [0, 1) per stream, which determines the replica to read.

    For a large read, the number is the stream's rank by fingerprint, which spreads the
    work. For a small read, all streams get the same number, derived from the lowest
    fingerprint. Different queries then go to different replicas, and a repeated query
    goes to the same replica again.
    """
    streams_count = max(int(own.max(initial=-1)) for own in numbers) + 1
    rows = sum(int(each.count.sum()) for each in digests)
    is_spread = rows >= SPREAD_ROWS_MIN * len(digests)
    if prefers_first and not is_spread:
        return np.zeros(streams_count)
    fingerprints = np.zeros(streams_count, np.uint64)
    for own, replica in zip(numbers, replicas, strict=True):
        fingerprints[own] = [each.fingerprint for each in replica.streams]
    if not is_spread:
        least = int(fingerprints.min()) if streams_count else 0
        return np.full(streams_count, least % _FRACTIONS / _FRACTIONS)
    rank = np.empty(streams_count)
    rank[np.argsort(fingerprints, kind="stable")] = np.arange(streams_count)
    return rank / max(streams_count, 1)


def _spans_of(differing: _Ints, shift: int) -> tuple[Spans, Spans]:
    """Return the time spans in which replicas agree, and those in which they differ.

    The differing slices [3, 4, 9] make the spans of the slices 3 to 4, and 9. If that
    gives more than SPANS_MAX, only the widest gaps separate them.
    """
    if not len(differing):
        return ALWAYS, ()
    gaps = np.diff(differing)
    cuts = np.flatnonzero(gaps > 1)
    if len(cuts) >= SPANS_MAX:
        cuts = np.sort(cuts[np.argsort(gaps[cuts], kind="stable")[1 - SPANS_MAX :]])
    first = [int(differing[0]), *differing[cuts + 1].tolist()]
    last = [*differing[cuts].tolist(), int(differing[-1])]
    unequal = tuple(
        (start << shift, (end + 1) << shift)
        for start, end in zip(first, last, strict=True)
    )
    edges = [FIRST_NS, *(edge for span in unequal for edge in span), END_NS]
    equal = tuple(zip(edges[::2], edges[1::2], strict=True))
    return equal, unequal


def _in(spans: Spans, digests: RangeDigests) -> RangeDigests:
    """Return the digests in some spans, which consist of whole slices."""
    edges = [edge >> digests.shift for span in spans for edge in span]
    return digests.take(np.searchsorted(edges, digests.slice, side="right") % 2 == 1)


def _within(epoch: Epoch, spans: Spans) -> Spans:
    clipped = ((max(a, epoch.start_ns), min(b, epoch.end_ns)) for a, b in spans)
    return tuple((start, end) for start, end in clipped if start < end)


def _cut(fragments: Sequence[Fragment], scope: Scope) -> list[Fragment]:
    """Return the fragments restricted to the scope, without the empty ones."""
    cut = (fragment.restrict(scope) for fragment in fragments)
    return [fragment for fragment in cut if fragment is not None]
