"""Horizons: which old entries of a tenant were destroyed on purpose.

    @horizons/<tenant>/<ulid>.json     see docs/formats/compactor.md

A retention may be raised later, and a size limit depends on what was stored. So the
settings do not show what is gone. Blocking; all functions may raise Unavailable.
"""

from functools import partial

import msgspec

from loki_py.base.runtime.clock import new_ulid
from loki_py.base.runtime.logs import logger_of
from loki_py.errors import CorruptData
from loki_py.model.batch import EntryBatch
from loki_py.model.object_keys import horizons_prefix
from loki_py.model.tombstones import FIRST_NS, Mask, Retention, Tombstone, Tombstones
from loki_py.storage.abc import ObjectStore
from loki_py.storage.confirmed import read_listed
from loki_py.storage.documents import decode_versioned, versions_of
from loki_py.storage.removal import Reason, remove_object

VERSION = 1

HORIZONS_MAX = 16
"""How many a tenant keeps; each change of its retention adds one."""

log = logger_of("compactor")


class Horizon(msgspec.Struct, frozen=True):
    """At `at_ns`, a merge dropped what `retention` had expired by `until_ns`.

    Without a retention, it dropped all entries before `until_ns`.
    """

    at_ns: int
    until_ns: int
    retention: Retention | None = None
    version: int = VERSION

    def covers(self, other: Horizon) -> bool:
        is_later = self.at_ns >= other.at_ns and self.until_ns >= other.until_ns
        return is_later and self.retention == other.retention

    def tombstone(self) -> Tombstone:
        if self.retention is None:
            return Tombstone((), FIRST_NS, self.until_ns)
        then = Tombstones((), self.retention, self.until_ns)

        def was_expired(batch: EntryBatch) -> Mask:
            return ~then.over(batch.streams).live(batch)

        return Tombstone((), FIRST_NS, then.expiry_ns, repr(then), was_expired)


def horizons_of(store: ObjectStore, tenant: str) -> dict[str, Horizon]:
    """Return the tenant's readable horizons by key, oldest first."""

    def read(key: str) -> Horizon | None:
        try:
            return decode_versioned(
                store.get(key), Horizon, version=VERSION, what="horizon"
            )
        except CorruptData as error:
            log.warning("a horizon cannot be read", key=key, error=str(error))
            return None

    found = read_listed(partial(versions_of, store, horizons_prefix(tenant)), read)
    return {key: each for key, each in found.items() if each}


def record_horizon(store: ObjectStore, tenant: str, horizon: Horizon) -> None:
    """Store a horizon in the place of those that it covers."""
    known = horizons_of(store, tenant)
    if any(each.covers(horizon) for each in known.values()):
        return
    name = f"{new_ulid(horizon.at_ns)}.json"
    store.put(horizons_prefix(tenant) + name, msgspec.json.encode(horizon))
    needed = [key for key, each in known.items() if not horizon.covers(each)]
    for key in sorted(known.keys() - needed[1 - HORIZONS_MAX :]):
        remove_object(store, key, Reason.REPLACED, quiet=True)
