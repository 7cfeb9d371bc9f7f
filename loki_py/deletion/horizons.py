"""Horizons: up to which timestamp a tenant's entries were destroyed on purpose.

    @horizons/<tenant>/<ulid>-<timestamp>     empty; see docs/formats/compactor.md

A retention may be raised later, and a size limit depends on what was stored. So the
settings do not show what is gone. Blocking; all functions may raise Unavailable.
"""

import re
from typing import NamedTuple

from loki_py.base.encoding.ulid import ULID_PATTERN, created_ns_of
from loki_py.base.runtime.clock import new_ulid
from loki_py.model.object_keys import horizons_prefix
from loki_py.storage.abc import ObjectStore
from loki_py.storage.removal import Reason, remove_object

_NAME = re.compile(rf"({ULID_PATTERN})-(\d{{1,19}})")


class Horizon(NamedTuple):
    """At `at_ns`, a merge dropped the entries before `before_ns`."""

    at_ns: int
    before_ns: int

    def covers(self, other: "Horizon") -> bool:
        return self.at_ns >= other.at_ns and self.before_ns >= other.before_ns


def horizons_of(store: ObjectStore, tenant: str) -> dict[str, Horizon]:
    """Return the tenant's horizons by key."""
    prefix = horizons_prefix(tenant)
    return {
        key: Horizon(created_ns_of(name[1]), int(name[2]))
        for key in store.list(prefix)
        if (name := _NAME.fullmatch(key.removeprefix(prefix)))
    }


def record_horizon(store: ObjectStore, tenant: str, horizon: Horizon) -> None:
    """Store a horizon in the place of those that it covers."""
    known = horizons_of(store, tenant)
    if any(each.covers(horizon) for each in known.values()):
        return
    name = f"{new_ulid(horizon.at_ns)}-{horizon.before_ns}"
    store.put(horizons_prefix(tenant) + name, b"")
    for key, each in known.items():
        if horizon.covers(each):
            remove_object(store, key, Reason.REPLACED, quiet=True)
