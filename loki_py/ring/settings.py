"""The settings of a ring's lifecycler and watcher."""

from dataclasses import dataclass, replace

from loki_py.base.time_units import NS_PER_S
from loki_py.config.ring_schema import RingConfig
from loki_py.ring.desc import Placement
from loki_py.ring.tokens import TOKENS_PER_INSTANCE

FORGET_TIMEOUTS = 2
"""An instance is forgotten after this many heartbeat timeouts of silence."""

RENEWALS_PER_LEASE = 4


@dataclass(frozen=True, slots=True)
class RingSettings:
    """The settings of one ring; the same for all its members and readers.

    Attributes:
        name: a component such as `ingester`, or `member` for all processes.
        prefix: the key prefix of all rings, with a trailing slash.
        heartbeat_period_ns: the time between two heartbeats of an instance.
        heartbeat_timeout_ns: age of a heartbeat at which its instance counts
            as unhealthy; 0 disables the timeout.
        full_read_period_ns: how often a watcher reads all keys.
        is_leased: whether keys expire with the process that wrote them.
        announces_leaving: whether instances are LEAVING before their entry is deleted.
    """

    name: str
    prefix: str = "collectors/"
    replication_factor: int = 3
    zone_aware: bool = False
    heartbeat_period_ns: int = 5 * NS_PER_S
    heartbeat_timeout_ns: int = 60 * NS_PER_S
    full_read_period_ns: int = 30 * NS_PER_S
    is_leased: bool = True
    announces_leaving: bool = False

    @classmethod
    def of(
        cls, config: RingConfig, *, name: str, replication_factor: int
    ) -> RingSettings:
        return cls(
            name,
            prefix=config.kvstore.prefix,
            replication_factor=replication_factor,
            zone_aware=config.zone_awareness_enabled,
            heartbeat_period_ns=config.heartbeat_period_ns,
            heartbeat_timeout_ns=config.heartbeat_timeout_ns,
        )

    @property
    def placement(self) -> Placement:
        return Placement(self.replication_factor, self.zone_aware)

    @property
    def of_holders(self) -> RingSettings:
        """The settings of the holder keys, which are stored like a ring."""
        name = f"{self.name}-holders"
        return replace(self, name=name, is_leased=False)

    @property
    def of_headers(self) -> RingSettings:
        """The settings of the claims' headers; one read has them and the holders."""
        return replace(self, name=f"{self.of_holders.name}/claims")

    @property
    def of_heartbeats(self) -> RingSettings:
        """The settings of the heartbeat keys, which are stored like a ring."""
        return replace(self, name="heartbeat")

    @property
    def keys_prefix(self) -> str:
        return f"{self.prefix}{self.name}/"

    @property
    def instances_prefix(self) -> str:
        return f"{self.keys_prefix}instances/"

    @property
    def epoch_key(self) -> str:
        """The key that changes whenever an instance takes tokens.

        The write succeeds only if the key has not changed since the instance read the
        ring. So no two instances choose tokens from the same state of the ring.
        """
        return f"{self.keys_prefix}epoch"

    @property
    def corrected_key(self) -> str:
        """The key that records when a rolled-back store was first corrected."""
        return f"{self.keys_prefix}corrected"

    def claims_prefix(self, disk_id: str) -> str:
        return f"{self.prefix}{self.name}-claims/{disk_id}/"

    def instance_key(self, instance_id: str) -> str:
        return f"{self.instances_prefix}{instance_id}"

    @property
    def forget_ns(self) -> int:
        """How long a silent instance stays in the ring; 0 means forever."""
        return FORGET_TIMEOUTS * self.heartbeat_timeout_ns

    @property
    def lease_s(self) -> int:
        """The lease TTL: how long a ring entry remains after its instance dies."""
        silence_ns = self.forget_ns or 100 * self.heartbeat_period_ns
        return max(-(-silence_ns // NS_PER_S), 1)

    @property
    def renewal_ns(self) -> int:
        """How often a lease is renewed."""
        return self.lease_s * NS_PER_S // RENEWALS_PER_LEASE


@dataclass(frozen=True, slots=True)
class OwnInstance:
    """The settings with which this process registers in a ring.

    `tokens_count` is 0 if the ring only lists members and assigns no tokens.
    """

    instance_id: str
    address: str
    zone: str = ""
    tokens_count: int = TOKENS_PER_INSTANCE
