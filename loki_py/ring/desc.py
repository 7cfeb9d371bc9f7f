"""The members of a ring, and the heartbeats of their processes.

Invariants:
- Two processes that hold the same entries build the same ring from them.
- A heartbeat is judged by when *we* saw it change (`seen_ns`), never by the
  clock of the machine that wrote it.
"""

from collections.abc import Mapping
from dataclasses import dataclass, field
from enum import Enum
from typing import Annotated

import msgspec

TOKENS_MAX = 4_096
TOKEN_END = 1 << 32


class InstanceState(Enum):
    """The states of an instance; one that has left has no entry."""

    PENDING = "PENDING"
    """The instance is reading its disk. It may hold data if it already has tokens."""
    JOINING = "JOINING"
    """Has its tokens and serves reads; accepts no pushes yet."""
    ACTIVE = "ACTIVE"
    """Accepts pushes and serves reads."""
    LEAVING = "LEAVING"
    """Serves reads, and accepts no more pushes."""


class Placement(msgspec.Struct, frozen=True):
    """How the replicas of an entry were chosen."""

    replication_factor: Annotated[int, msgspec.Meta(ge=1)]
    zone_aware: bool = False

    def weakest(self, other: Placement) -> Placement:
        """Return the guarantees that both placements provide."""
        return Placement(
            min(self.replication_factor, other.replication_factor),
            self.zone_aware and other.zone_aware,
        )

    def covers(self, other: Placement) -> bool:
        """Whether this placement survives every failure that `other` survives."""
        return self.weakest(other) == other


class FailedProbe(msgspec.Struct, frozen=True):
    """An ingester's process that sends heartbeats, but cannot be called."""

    instance_id: str
    started_ns: int
    error: str


class Report(msgspec.Struct, frozen=True, omit_defaults=True):
    """What a process publishes so that misconfiguration can be found; see `reports`.

    Attributes:
        settings: the values of the settings that must be equal in all processes.
        probes: whether it calls ingesters, and so probes their addresses.
        store_refusal: why it does not use its object store; empty if it does.
        foreign_mark: the key of a mark that shows another cluster in its object store.
        security: keyed digests of its tokens, roles and keys, by setting.
    """

    settings: dict[str, str] = {}
    probes: bool = False
    failed_probes: tuple[FailedProbe, ...] = ()
    store_refusal: str = ""
    foreign_mark: str = ""
    security: dict[str, str] = {}


@dataclass(frozen=True, slots=True)
class InstanceDesc:
    """A member: one process in a ring.

    Attributes:
        address: `host:port` where other instances reach it.
        tokens: ascending, unique.
        registered_ns: when the instance first registered, by its own clock.
        started_ns: when this process started; distinguishes two processes with one id.
        heartbeat_ns: its last heartbeat, by its own clock.
        cluster_id, disk_id: see `identity`; empty if the writer ran release 0.1.0.
        release: the version of loki_py that it runs; also empty for those old writers.
        reads: the newest version of each shared format that it can read, by name.
        report: set only in the ring of all processes.
        process_id: names its heartbeat key (`heartbeats`). If empty, each write of the
            entry is a heartbeat, as in 0.2.0 and earlier.
        seen_ns: when we saw the heartbeat, in contact time (`RingDesc`); not stored.
    """

    instance_id: str
    address: str
    state: InstanceState
    tokens: tuple[int, ...] = ()
    zone: str = ""
    registered_ns: int = 0
    started_ns: int = 0
    heartbeat_ns: int = 0
    cluster_id: str = ""
    disk_id: str = ""
    release: str = ""
    reads: Mapping[str, int] = field(default_factory=dict, hash=False)
    report: Report | None = field(default=None, hash=False)
    process_id: str = ""
    seen_ns: int = field(default=0, compare=False)

    @property
    def identity(self) -> str:
        """The cluster, instance and disk that a call to this instance is meant for."""
        return identity_of(self.cluster_id, self.instance_id, self.disk_id)


def identity_of(cluster_id: str, instance_id: str, disk_id: str) -> str:
    return f"{cluster_id}/{instance_id}/{disk_id}"


@dataclass(frozen=True, slots=True)
class Heartbeat:
    """The latest heartbeat of a process, by its own clock; see `heartbeats`."""

    process_id: str
    heartbeat_ns: int


@dataclass(frozen=True, slots=True)
class RingDesc:
    """A snapshot of a ring.

    Attributes:
        instances: by id.
        as_of_ns: *contact time*, a clock that pauses while the store is unreachable, so
            that heartbeats do not age just because we could not read them.
    """

    instances: Mapping[str, InstanceDesc] = field(default_factory=dict)
    as_of_ns: int = 0

    def is_healthy(self, instance_id: str, *, heartbeat_ns_max: int) -> bool:
        """Whether the instance's heartbeat is recent enough; 0 accepts any age."""
        if not heartbeat_ns_max:
            return True
        age_ns = self.as_of_ns - self.instances[instance_id].seen_ns
        return age_ns <= heartbeat_ns_max

    def writable(self, *, heartbeat_ns_max: int) -> tuple[InstanceDesc, ...]:
        """Return the instances that accept pushes: ACTIVE and healthy, by id."""
        return tuple(
            self.instances[name]
            for name in sorted(self.instances)
            if self.instances[name].state is InstanceState.ACTIVE
            and self.is_healthy(name, heartbeat_ns_max=heartbeat_ns_max)
        )

    def unhealthy(self, *, heartbeat_ns_max: int) -> tuple[InstanceDesc, ...]:
        """Return the instances whose heartbeat is too old, by id."""
        return tuple(
            self.instances[name]
            for name in sorted(self.instances)
            if not self.is_healthy(name, heartbeat_ns_max=heartbeat_ns_max)
        )

    def without_forgotten(self, *, forget_ns: int) -> RingDesc:
        """Return the ring without instances silent for longer than `forget_ns`."""
        remaining = {
            name: instance
            for name, instance in self.instances.items()
            if self.is_healthy(name, heartbeat_ns_max=forget_ns)
        }
        return RingDesc(remaining, self.as_of_ns)
