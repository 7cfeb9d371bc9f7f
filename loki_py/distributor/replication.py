"""Route the streams of a push to instances, and decide the quorum outcome.

Pure: `replicated` sends each instance its rows and passes the responses in.
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from enum import Enum

import numpy as np
import numpy.typing as npt

from loki_py.errors import LokiError, QuorumNotReached, RequestRejected
from loki_py.model.batch import EntryBatch
from loki_py.ring.desc import InstanceDesc
from loki_py.ring.lookup import NOBODY, Replicas, ReplicaTable, Tokens
from loki_py.ring.replication import quorum_of

Flags = npt.NDArray[np.bool_]
Counts = npt.NDArray[np.int64]


@dataclass(frozen=True, slots=True)
class ReplicaBatch:
    """The part of a push that one instance receives.

    Attributes:
        batch: rows of the push. It shares the push's `streams`, so positions in a
            response are positions in the push.
        streams: a mask over the push's streams, true for each stream that has rows in
            `batch`.
    """

    instance: InstanceDesc
    batch: EntryBatch
    streams: Flags


@dataclass(frozen=True, slots=True)
class Routes:
    """A push divided among instances, and how many replicas each stream has.

    Attributes:
        present: a mask over the push's streams, true for each stream that has rows.
        chosen: the size of the replica set of each of the push's streams.
    """

    parts: tuple[ReplicaBatch, ...]
    present: Flags
    chosen: Counts


def route(batch: EntryBatch, tokens: Tokens, table: ReplicaTable) -> Routes:
    """Divide a batch among the owners of its streams, given each stream's token."""
    assert len(tokens) == len(batch.streams)
    present = np.zeros(len(tokens), np.bool_)
    present[batch.stream] = True
    replicas: Replicas = table.replicas_of(tokens)
    parts = []
    for position in np.unique(replicas[present]).tolist():
        if position == NOBODY:
            continue
        streams = present & (replicas == position).any(axis=1)
        part = batch.filter(streams[batch.stream])
        parts.append(ReplicaBatch(table.instances[position], part, streams))
    return Routes(tuple(parts), present, (replicas != NOBODY).sum(axis=1))


def check_enough_replicas(
    routes: Routes, *, replication_factor: int, unhealthy: Sequence[InstanceDesc]
) -> None:
    """Refuse a push before it is sent if a quorum cannot be reached.

    Raises: QuorumNotReached, with Loki's message.
    """
    fewest = int(routes.chosen[routes.present].min(initial=replication_factor))
    needed = quorum_of(replication_factor)
    if fewest < needed:
        addresses = ",".join(instance.address for instance in unhealthy)
        raise QuorumNotReached(
            f"at least {needed} live replicas required, could only find {fewest} - "
            f"unhealthy instances: {addresses}"
        )


class QuorumOutcome(Enum):
    """The state of a replicated push."""

    PENDING = "pending"
    REACHED = "reached"
    """Every stream is stored by a quorum."""
    REJECTED = "rejected"
    """Every stream is decided, and at least one is refused with a client error."""
    LOST = "lost"
    """A quorum can neither store nor reject some stream; the client should retry."""


class QuorumTracker:
    """Decide one replicated push from the responses seen so far, per stream.

    Each `ReplicaBatch` gets one response. A stream is stored when a quorum of its
    replicas stored it. A stream is rejected when two conditions hold: so many replicas
    refused entries with a client error that no retry can reach a quorum, and a quorum
    has stored the stream's other entries. A stream is lost when neither outcome is
    possible any more. Replicas that are missing from the ring count as failed.
    `outcome` leaves PENDING at most once, as soon as every stream is decided or one is
    lost.
    """

    def __init__(self, routes: Routes, replication_factor: int) -> None:
        self.outcome = QuorumOutcome.PENDING
        self._routes = routes
        self._factor = replication_factor
        self._needed = quorum_of(replication_factor)
        self._open = routes.chosen.copy()
        self._acked = np.zeros_like(self._open)
        self._refused = np.zeros_like(self._open)
        self._refusals: dict[int, RequestRejected] = {}
        self._failures: dict[str, LokiError] = {}
        self._decide()

    @property
    def refusals(self) -> Mapping[int, RequestRejected]:
        """The error of each rejected stream, keyed by its position in the push."""
        refused = self._is_rejected(0)
        return {n: error for n, error in self._refusals.items() if refused[n]}

    def ack(
        self, part: ReplicaBatch, rejected: Mapping[int, LokiError]
    ) -> QuorumOutcome:
        """Record that an instance stored its part, except for some streams."""
        self._open -= part.streams
        self._acked += part.streams
        for position, error in rejected.items():
            self._acked[position] -= 1
            if isinstance(error, RequestRejected):
                self._refused[position] += 1
                self._refusals.setdefault(position, error)
            else:
                self._failures.setdefault(part.instance.instance_id, error)
        return self._decide()

    def fail(self, part: ReplicaBatch, error: LokiError) -> QuorumOutcome:
        """Record that an instance stored nothing, or that the outcome is unknown."""
        if isinstance(error, RequestRejected):
            refused = dict.fromkeys(np.flatnonzero(part.streams).tolist(), error)
            return self.ack(part, refused)
        self._open -= part.streams
        self._failures[part.instance.instance_id] = error
        return self._decide()

    def error(self) -> LokiError:
        """Return the error for a push that is LOST."""
        reasons = [
            f"{name}: {str(why).removeprefix(f'ingester {name}: ')}"
            for name, why in self._failures.items()
        ]
        details = ", ".join(reasons or map(str, self._refusals.values()))
        chosen = self._routes.chosen[self._routes.present]
        away = self._factor - chosen.min()
        missing = f", {away} of them missing from the ring" if away > 0 else ""
        return QuorumNotReached(
            f"{self._short_of_quorum(self._open)} of {len(chosen)} streams were not "
            f"stored by a quorum of {self._factor} replicas{missing}: {details}"
        )

    def _short_of_quorum(self, more: Counts | int) -> int:
        """Count the streams that `more` further responses could not store or reject."""
        is_decided = (self._acked + more >= self._needed) | self._is_rejected(more)
        return int(np.count_nonzero(~is_decided & self._routes.present))

    def _is_rejected(self, more: Counts | int) -> Flags:
        refused = self._refused + more
        is_futile = refused > self._factor - self._needed
        return is_futile & (self._acked + refused >= self._needed)

    def _decide(self) -> QuorumOutcome:
        if self.outcome is QuorumOutcome.PENDING:
            if self._short_of_quorum(self._open):
                self.outcome = QuorumOutcome.LOST
            elif not self._short_of_quorum(0):
                self.outcome = (
                    QuorumOutcome.REJECTED if self.refusals else QuorumOutcome.REACHED
                )
        return self.outcome
