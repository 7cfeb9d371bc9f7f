"""The owners of a token: the first RF different instances clockwise from it.

The owner of a token is the instance with the first token strictly greater,
wrapping at the end. Further replicas are the next different instances, in
different zones if the ring is zone-aware. Instances that accept no writes are not in
the table, so the next instances clockwise take their place.

Pure: a table is built from a `RingDesc` once and looks up a thousand tokens in one
call.

Invariant: the same instances, tokens and zones give the same table, in every
process.
"""

from collections.abc import Sequence
from dataclasses import dataclass

import numpy as np
import numpy.typing as npt

from loki_py.ring.desc import TOKEN_END, InstanceDesc

Tokens = npt.NDArray[np.uint32]
Replicas = npt.NDArray[np.int32]

_UNCHOSEN = -1


@dataclass(frozen=True, slots=True)
class Ownership:
    """The tokens for which one instance is a replica.

    Attributes:
        share: the fraction of the token space that the instance is a replica for.
        ends: the exclusive end of each token interval, ascending.
        is_own: for each interval, whether the instance is a replica.
    """

    share: float
    ends: Tokens
    is_own: npt.NDArray[np.bool_]

    def count_of(self, tokens: Tokens) -> int:
        """Return how many of the tokens the instance is a replica for."""
        after = np.searchsorted(self.ends, tokens, side="right") % len(self.ends)
        return int(np.count_nonzero(self.is_own[after]))


EVERYTHING = Ownership(1.0, np.zeros(1, np.uint32), np.ones(1, np.bool_))
NOTHING = Ownership(0.0, np.zeros(1, np.uint32), np.zeros(1, np.bool_))


@dataclass(frozen=True, slots=True)
class ReplicaTable:
    """The replica set of every interval between two tokens.

    Attributes:
        instances: the instances in the table; replica sets are indices into this.
        tokens: ascending; may be empty.
        replicas: an array with one row per token and one column per replica. Each row
            is in ring order.
    """

    instances: tuple[InstanceDesc, ...]
    tokens: Tokens
    replicas: Replicas
    replication_factor: int
    zone_aware: bool

    @property
    def replicas_count(self) -> int:
        """The size of every replica set; at most the replication factor."""
        return int(self.replicas.shape[1])

    @property
    def is_one_replica_set(self) -> bool:
        """Whether every instance owns every token."""
        return len(self.instances) == self.replicas_count

    def replicas_of(self, tokens: Tokens) -> Replicas:
        """Return a row for each token, with its owners as indices into `instances`."""
        if not len(self.tokens):
            return np.zeros((len(tokens), 0), np.int32)
        after = self.tokens.searchsorted(tokens, side="right")
        found: Replicas = self.replicas.take(after, axis=0, mode="wrap")
        return found

    def owners_of(self, token: int) -> tuple[InstanceDesc, ...]:
        """Return the owners of one token, first owner first."""
        row = self.replicas_of(np.array([token], np.uint32))[0]
        return tuple(self.instances[i] for i in row.tolist())

    def ownership_of(self, instance_id: str) -> Ownership | None:
        """Return the token ranges that an instance owns; None if it owns none."""
        names = [instance.instance_id for instance in self.instances]
        if instance_id not in names:
            return None
        if self.is_one_replica_set:
            return EVERYTHING
        is_own = (self.replicas == names.index(instance_id)).any(axis=1)
        if not is_own.any():
            return None
        ends = self.tokens.astype(np.int64)
        widths = np.diff(ends, prepend=ends[-1] - TOKEN_END)
        return Ownership(int(widths[is_own].sum()) / TOKEN_END, self.tokens, is_own)


def quorum_of(replica_count: int) -> int:
    """Return the smallest majority."""
    assert replica_count >= 1
    return replica_count // 2 + 1


def build_table(
    instances: Sequence[InstanceDesc], *, replication_factor: int, zone_aware: bool
) -> ReplicaTable:
    """Return the table of the given instances.

    A replica set is smaller than the replication factor if there are too few instances
    or, in a zone-aware ring, too few zones.
    """
    assert replication_factor >= 1
    ordered = tuple(sorted(instances, key=lambda instance: instance.instance_id))
    tokens = np.array([token for i in ordered for token in i.tokens], np.uint32)
    counts = [len(instance.tokens) for instance in ordered]
    owners = np.repeat(np.arange(len(ordered), dtype=np.int32), counts)
    order = np.argsort(tokens, kind="stable")  # equal tokens stay in the order of ids
    # No two replicas may be in the same failure domain (zone or instance).
    names = [i.zone if zone_aware else i.instance_id for i in ordered]
    domains = np.unique(names, return_inverse=True)[1].astype(np.int32)
    replicas = _walk(owners[order], domains, replication_factor)
    return ReplicaTable(
        ordered, tokens[order], replicas, replication_factor, zone_aware
    )


class TableCache:
    """Caches the last table until an instance changes or restarts."""

    def __init__(self, *, replication_factor: int, zone_aware: bool) -> None:
        self._replication_factor = replication_factor
        self._zone_aware = zone_aware
        self._table: ReplicaTable | None = None
        self._instances: Sequence[InstanceDesc] = ()
        self._keys: list[tuple[str, tuple[int, ...], str, str, int]] = []

    def table_of(self, instances: Sequence[InstanceDesc]) -> ReplicaTable:
        """Return the instances' table, reusing the cache if only heartbeats changed."""
        if self._table is not None and instances is self._instances:
            return self._table
        self._instances = instances
        # A restarted instance needs a new table, because callers must see its new start
        # time. Otherwise they would keep the old connection, which is in backoff.
        keys = [
            (i.instance_id, i.tokens, i.zone, i.address, i.started_ns)
            for i in instances
        ]
        if self._table is None or keys != self._keys:
            self._keys = keys
            self._table = build_table(
                instances,
                replication_factor=self._replication_factor,
                zone_aware=self._zone_aware,
            )
        return self._table


def _walk(owners: Replicas, domains: Replicas, replication_factor: int) -> Replicas:
    """Walk clockwise from all tokens at once until every replica set is full."""
    count = len(owners)
    owner_domains = domains[owners]
    wanted = min(replication_factor, len(np.unique(owner_domains)))
    replicas = np.zeros((count, wanted), np.int32)
    chosen = np.full((count, wanted), _UNCHOSEN, np.int32)
    sizes = np.zeros(count, np.int64)
    open_rows = np.arange(count)
    for step in range(count):
        ahead = (open_rows + step) % count
        candidates = owner_domains[ahead]
        is_new = ~(chosen[open_rows] == candidates[:, None]).any(axis=1)
        rows = open_rows[is_new]
        replicas[rows, sizes[rows]] = owners[ahead[is_new]]
        chosen[rows, sizes[rows]] = candidates[is_new]
        sizes[rows] += 1
        open_rows = open_rows[sizes[open_rows] < wanted]
        if not len(open_rows):
            break
    return replicas
