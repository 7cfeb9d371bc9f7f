"""The replication factor of a member whose settings have none.

A new ring gets three replicas. A ring of an earlier release, where the default was one,
keeps what it has. A process is constructed for three before it reads etcd, and again if
its ring has another factor.
"""

import asyncio
from contextlib import suppress
from dataclasses import dataclass
from itertools import count

from loki_py.base.runtime.tasks import backoff_s
from loki_py.config.schema import CLUSTER_REPLICAS, Config
from loki_py.errors import CorruptData
from loki_py.holders.encoding import decode_key
from loki_py.ring.identity import CLUSTER_KEY
from loki_py.ring.kv.abc import KvStore, KvUnavailable, RevisionConflict
from loki_py.ring.settings import RingSettings

KEY = "default-replicas"
"""Only a ring that began with this default has this key, whose value is the factor."""

RETRY_S_MAX = 2.0


class OtherFactor(Exception):
    """The process must be constructed again, with these settings."""

    def __init__(self, config: Config, factor: int) -> None:
        super().__init__(f"the ring has the replication factor {factor}")
        common = config.common.model_copy(update={"replication_factor": factor})
        self.config = config.model_copy(update={"common": common})


@dataclass
class DefaultFactor:
    """The first service of a member that uses etcd.

    Attributes:
        waiting: why the start waits; empty if it does not.
    """

    config: Config
    kv: KvStore
    ring: RingSettings
    waiting: str = ""

    async def start(self) -> None:
        """Wait for etcd, unless the factor is set. Raises: OtherFactor."""
        if "replication_factor" in self.config.common.model_fields_set:
            return
        for failures in count(1):
            try:
                factor = await default_factor_of(self.kv, self.ring)
            except KvUnavailable as error:
                self.waiting = f"{self.ring.name} ring is not loaded: {error}"
                await asyncio.sleep(backoff_s(failures, max_s=RETRY_S_MAX))
            else:
                break
        self.waiting = ""
        if factor != self.ring.replication_factor:
            raise OtherFactor(self.config, factor)

    async def stop(self) -> None:
        """Do nothing."""


async def default_factor_of(kv: KvStore, ring: RingSettings) -> int:
    """Return the factor of a ring; mark it if it is new. Raises: KvUnavailable."""
    key, id_key = ring.prefix + KEY, ring.prefix + CLUSTER_KEY
    # A member that finds the ring new writes our key before the id and its holder key.
    is_used = (await kv.read(id_key)).revision_of(id_key)
    holders = (await kv.read(ring.of_holders.instances_prefix)).entries.values()
    if entry := (await kv.read(key)).entries.get(key):
        return int(entry.value) if entry.value.isdigit() else CLUSTER_REPLICAS
    if is_used or holders:
        return max((_factor_of(each.value) for each in holders), default=1)
    with suppress(RevisionConflict):  # another member has written the same
        await kv.write({key: b"%d" % CLUSTER_REPLICAS}, expected={key: 0})
    return CLUSTER_REPLICAS


def _factor_of(holder_key: bytes) -> int:
    with suppress(CorruptData):  # the ring reports it
        if placement := decode_key(holder_key).placement:
            return placement.replication_factor
    return 1
