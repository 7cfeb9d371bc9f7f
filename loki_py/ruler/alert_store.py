"""Persists the alerts of groups in the object store, so that they survive restarts.

    <tenant>/alerts/<namespace>/<group>/<ulid>.json     the newest object wins

The layout is that of the rule groups in `ruler.store`.

Blocking; called on pool threads. If two rulers evaluate a group at the same time,
each writes its own object. Either object is valid, because each holds the state after a
complete evaluation.
"""

from collections import defaultdict
from collections.abc import Hashable, Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import partial
from math import isfinite

import msgspec

from loki_py.base.runtime.clock import new_ulid
from loki_py.base.runtime.logs import logger_of
from loki_py.base.runtime.lru import Lru
from loki_py.errors import CorruptData, ObjectNotFound, UnknownVersion
from loki_py.model.results import Labels
from loki_py.ruler.alerts import Alert, Alerts
from loki_py.ruler.deliveries import Delivery
from loki_py.ruler.groups import RuleId
from loki_py.storage.abc import ObjectStore
from loki_py.storage.documents import (
    decode_versioned,
    key_prefix,
    newest_of,
    versions_of,
)
from loki_py.storage.removal import Reason, remove_object

VERSION = 1


class StoredRule(msgspec.Struct, frozen=True, omit_defaults=True):
    """A rule that has alerts, or that failed with `error`."""

    name: str
    labels: Labels = ()
    alerts: tuple[Alert, ...] = ()
    error: str = ""

    def by_labels(self) -> Alerts:
        return {alert.labels: alert for alert in self.alerts}


class GroupAlerts(msgspec.Struct, frozen=True, omit_defaults=True):
    """The rules of a group that had alerts or errors at an evaluation, in order."""

    at_ns: int
    rules: tuple[StoredRule, ...] = ()
    deliveries: tuple[Delivery, ...] = ()
    version: int = VERSION


def encode_alerts(
    at_ns: int,
    rules: Iterable[tuple[RuleId, Alerts, str]],
    deliveries: Iterable[Delivery] = (),
) -> bytes:
    """Encode a group's rules, each with its alerts and its error, for storage."""
    stored = tuple(
        StoredRule(name, labels, tuple(map(_storable, alerts.values())), error)
        for (name, labels), alerts, error in rules
        if alerts or error
    )
    own = tuple(replace(each, alert=_storable(each.alert)) for each in deliveries)
    return msgspec.json.encode(GroupAlerts(at_ns, stored, own))


def _storable(alert: Alert) -> Alert:
    """Return the alert with 0 for NaN or an infinity, which JSON cannot hold."""
    return alert if isfinite(alert.value) else replace(alert, value=0.0)


def decode_alerts(data: bytes) -> GroupAlerts:
    """Decode a stored alerts object.

    Raises: CorruptData.
    """
    return decode_versioned(data, GroupAlerts, version=VERSION, what="alerts")


def matched[T](
    wanted: Iterable[Hashable], known: Iterable[tuple[Hashable, T]]
) -> Sequence[T | None]:
    """Look up each wanted rule in `known`; duplicate rules are paired in order."""
    waiting: dict[Hashable, list[T]] = defaultdict(list)
    for rule, each in known:
        waiting[rule].append(each)
    return [waiting[rule].pop(0) if waiting[rule] else None for rule in wanted]


def stored_rules(stored: GroupAlerts, rules: Sequence[RuleId]) -> Sequence[StoredRule]:
    """Return the stored state of each rule; an empty one if there is none."""
    found = matched(rules, (((each.name, each.labels), each) for each in stored.rules))
    return [each or StoredRule(*rule) for each, rule in zip(found, rules, strict=True)]


TENANTS_MAX = 1_000
"""Maximum tenants whose alerts are cached; the least recently used is evicted."""

IDLE_S_MAX = 900
"""A tenant's alerts leave the cache after this long without use."""

_log = logger_of("ruler")


alerts_prefix = partial(key_prefix, "alerts")


@dataclass(slots=True)
class AlertStore:
    """The stored alerts of one group; every method may raise Unavailable."""

    store: ObjectStore
    prefix: str
    _newest: str = ""
    _replaceable: list[str] = field(default_factory=list)

    def read(self) -> GroupAlerts | None:
        """Return the newest alerts, None if there are none. Deletes nothing."""
        keys, found = versions_of(self.store, self.prefix), None
        self._newest, self._replaceable = max(keys, default=""), [*keys]
        for key in keys:
            try:
                found = decode_alerts(self.store.get(key))
            except ObjectNotFound:
                continue  # another ruler has just replaced it
            except CorruptData as error:
                _log.error("alerts cannot be read", key=key, error=str(error))
                if isinstance(error, UnknownVersion):  # from a newer release: keep it
                    self._replaceable.remove(key)
        return found

    def write(self, data: bytes, *, now_ns: int) -> None:
        """Store alerts, and delete the objects that were read or written before."""
        key = f"{self.prefix}{new_ulid(now_ns, after=self._newest)}.json"
        self.store.put(key, data)
        replaced, self._replaceable, self._newest = self._replaceable, [key], key
        for old in replaced:
            remove_object(self.store, old, Reason.REPLACED, quiet=True)

    def forget(self) -> None:
        for key in versions_of(self.store, self.prefix):
            remove_object(self.store, key, Reason.DELETE_REQUEST)


class StoredAlerts:
    """The alerts of all groups of a tenant, as their rulers stored them last.

    Objects never change, so each is cached for as long as it appears in the listing.
    """

    def __init__(self, store: ObjectStore) -> None:
        self.store = store
        self._read = Lru[dict[str, GroupAlerts | None]](
            TENANTS_MAX, idle_s_max=IDLE_S_MAX
        )

    def of(self, tenant: str) -> Mapping[str, GroupAlerts | None]:
        """Return the alerts by `alerts_prefix`; None if an object is damaged.

        Raises: Unavailable.
        """
        known = self._read.get(tenant) or {}
        found = newest_of(self.store, alerts_prefix(tenant))
        read = {
            key: known[key] if key in known else AlertStore(self.store, prefix).read()
            for prefix, key in found.items()
        }
        self._read.put(tenant, read)
        return {prefix: read[key] for prefix, key in found.items()}
