"""Decide the outcome of each stream of a group from the responses of its replicas.

Pure: `replicated` sends each instance its rows and passes the responses in.
"""

from collections.abc import Iterable, Sequence

import numpy as np

from loki_py.cluster.protocols import STORED, Discard, PushResult
from loki_py.distributor.stream_sets import (
    StreamCounter,
    StreamSet,
    positions_of,
    set_of_mask,
    set_of_range,
)
from loki_py.errors import LokiError, Overloaded, QuorumNotReached, RequestRejected
from loki_py.ring.desc import InstanceDesc
from loki_py.ring.lookup import quorum_of


def too_few_replicas(
    count: int, *, replication_factor: int, unhealthy: Sequence[InstanceDesc]
) -> QuorumNotReached:
    """Return Loki's error for a ring that has no quorum."""
    addresses = ",".join(each.address for each in unhealthy)
    return QuorumNotReached(
        f"at least {quorum_of(replication_factor)} live replicas required, could only "
        f"find {count}{addresses and f' - unhealthy instances: {addresses}'}"
    )


class QuorumTracker:
    """Counts the responses for each stream; every instance responds once.

    A stream is *stored* when a quorum of its replicas stored it. It is *rejected* when
    two conditions hold: so many replicas refused entries with a client error that no
    retry can reach a quorum, and a quorum has stored the stream's other entries. It is
    *lost* when neither has happened, and too many replicas failed or none is left.

    Args:
        replicas_count: how many replicas each stream has. If that is below the factor,
            the others are missing from the ring and count as failed.

    Attributes:
        decided: the streams that are stored, rejected or lost; they stay so.
    """

    def __init__(
        self, streams_count: int, *, replicas_count: int, replication_factor: int
    ) -> None:
        self.decided: StreamSet = 0
        self._count = replicas_count
        self._factor = replication_factor
        self._needed = quorum_of(replication_factor)
        self._streams_count = streams_count
        everything = set_of_range(0, streams_count)
        self._acked = StreamCounter(everything, replication_factor)
        self._refused = StreamCounter(everything, replication_factor)
        self._responded = StreamCounter(everything, replication_factor)
        self._failed = StreamCounter(everything, replication_factor)
        self._ended = StreamCounter(everything, replication_factor)
        self._refusals: dict[int, LokiError] = {}
        self._discards: list[Discard] = []
        self._failures: dict[str, tuple[StreamSet, LokiError]] = {}

    def ack(self, name: str, streams: StreamSet, result: PushResult) -> None:
        """Record that an instance stored these streams, except the rejected ones."""
        refused = failed = 0
        if errors := result.rejected:
            refusals = {
                n: each
                for n, each in errors.items()
                if isinstance(each, RequestRejected)
            }
            self._refusals = refusals | self._refusals
            self._discards += result.discards
            refused = self._set_of(refusals)
            self._refused.add(refused)
            if failed := self._set_of(errors) & ~refused:
                self.fail(name, failed, errors[failed.bit_length() - 1])
        self._acked.add(streams & ~(refused | failed))
        self._responded.add(streams & ~failed)
        self._end(streams & ~failed)

    def fail(self, name: str, streams: StreamSet, error: LokiError) -> None:
        """Record that an instance stored none of the streams, or that it is unknown."""
        if isinstance(error, RequestRejected):
            refused = dict.fromkeys(positions_of(streams), error)
            self.ack(name, streams, PushResult(refused))
            return
        earlier, _ = self._failures.get(name, (0, error))
        self._failures[name] = earlier | streams, error
        self._failed.add(streams)
        self._end(streams)

    def lost_without(self, absent: Iterable[StreamSet]) -> StreamSet:
        """Return the streams that would be lost if the owners of these sets failed."""
        failed = StreamCounter(set_of_range(0, self._streams_count), self._factor)
        for streams in absent:
            failed.add(streams)
        return self._too_many(failed)

    def result_of(self, tenants: Iterable[StreamSet]) -> PushResult:
        """Return the result for the decided streams of some tenants.

        Refusals by a minority of replicas are ignored. No message has anything of
        another tenant's streams.
        """
        errors: dict[int, LokiError] = {}
        for own in tenants:
            if unstored := own & ~self._acked.at_least[self._needed]:
                for stream in positions_of(unstored & self._rejected()):
                    errors[stream] = self._refusals[stream]
                if lost := unstored & ~self._rejected():
                    errors |= dict.fromkeys(positions_of(lost), self._loss(lost, own))
        if not errors:
            return STORED
        # Replicas report the same entries; keep the most per stream and reason.
        largest = {
            (each.stream, each.reason): each
            for each in sorted(self._discards, key=lambda each: each.entries_count)
            if isinstance(errors.get(each.stream), RequestRejected)
        }
        return PushResult(errors, tuple(largest.values()))

    def _end(self, streams: StreamSet) -> None:
        self._ended.add(streams)
        self.decided = (
            self._acked.at_least[self._needed]
            | self._rejected()
            | self._too_many(self._failed)
            | self._ended.at_least[self._count]
        )

    def _too_many(self, failed: StreamCounter) -> StreamSet:
        return failed.at_least[self._count - self._needed + 1]

    def _rejected(self) -> StreamSet:
        futile = self._refused.at_least[self._factor - self._needed + 1]
        return futile & self._responded.at_least[self._needed]

    def _set_of(self, positions: Iterable[int]) -> StreamSet:
        mask = np.zeros(self._streams_count, np.bool_)
        mask[[*positions]] = True
        return set_of_mask(mask)

    def _loss(self, lost: StreamSet, own: StreamSet) -> LokiError:
        """Return the error for a tenant's lost streams; 503 if it is overload."""
        causes = {n: why for n, (some, why) in self._failures.items() if some & lost}
        details = ", ".join(
            f"{name}: {str(why).removeprefix(f'ingester {name}: ')}"
            for name, why in causes.items()
        ) or str(self._refusals[lost.bit_length() - 1])
        away = self._factor - self._count
        missing = f", {away} of them missing from the ring" if away else ""
        is_overload = {*map(type, causes.values())} == {Overloaded}
        return (Overloaded if is_overload else QuorumNotReached)(
            f"{lost.bit_count()} of {own.bit_count()} streams were not stored by a "
            f"quorum of their {self._factor} replicas{missing}: {details}"
        )
