"""This process's identity: its cluster, its disk, and the formats that it reads.

Addresses and instance ids are reused, so ring entries and calls also name the cluster
and the disk.
"""

import re
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import dataclass, field, replace

from loki_py.base.encoding.ulid import ULID_PATTERN
from loki_py.ring.desc import InstanceDesc
from loki_py.ring.kv.abc import KvStore, RevisionConflict

CLUSTER_KEY = "installation"


@dataclass(slots=True)
class OwnIdentity:
    """The identity fields that this process adds to its entries in all rings.

    Attributes:
        prefix: the key prefix of all rings.
        new_id: becomes the cluster's id if the store has none.
        disk_id: set before the first registration; empty without an ingester.
        cluster_id: set at the first registration. It never changes afterwards, because
            callers send the id that they have seen in our ring entry.
    """

    kv: KvStore
    prefix: str
    new_id: str
    release: str = ""
    reads: Mapping[str, int] = field(default_factory=dict)
    disk_id: str = ""
    cluster_id: str = ""

    async def stored_cluster_id(self) -> str:
        """Return the cluster's id; if the store has none, write the id that we have.

        Raises: KvUnavailable.
        """
        found = await id_in_cluster(
            self.kv, self.prefix, self.cluster_id or self.new_id
        )
        self.cluster_id = self.cluster_id or found
        return found

    async def added_to(self, desc: InstanceDesc) -> InstanceDesc:
        """Return a copy of the ring entry with this process's identity fields set.

        Raises: KvUnavailable.
        """
        await self.stored_cluster_id()
        return replace(
            desc,
            cluster_id=self.cluster_id,
            disk_id=self.disk_id,
            release=self.release,
            reads=dict(self.reads),
        )


async def id_in_cluster(kv: KvStore, prefix: str, new_id: str) -> str:
    """Return the stored cluster id; if there is none, store and return `new_id`.

    Raises: KvUnavailable.
    """
    key = f"{prefix}{CLUSTER_KEY}"
    for _ in range(2):  # if another process is first, the second read finds its id
        entry = (await kv.read(key)).entries.get(key)
        if entry and (stored := id_of(entry.value)):
            return stored
        with suppress(RevisionConflict):
            await kv.write(
                {key: new_id.encode()}, expected={key: entry.revision if entry else 0}
            )
            break
    return new_id


def id_of(data: bytes) -> str:
    """Return the ULID that the bytes hold, or "" if they hold none."""
    text = data.decode(errors="replace").strip()
    return text if re.fullmatch(ULID_PATTERN, text) else ""
