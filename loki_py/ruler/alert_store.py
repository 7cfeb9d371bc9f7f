"""Keeps the alerts of groups in the object store, so that no restart forgets them.

    <tenant>/alerts/<namespace>/<group>/<ulid>.json     as in `store`; the newest counts

Blocking; called on worker threads. If two rulers evaluate a group at the same time,
each writes its own object. Either one is valid, because each holds a whole evaluation.
"""

from collections import OrderedDict, defaultdict
from collections.abc import Hashable, Iterable, Mapping, Sequence
from dataclasses import dataclass, replace
from functools import partial
from math import isfinite
from typing import TypeVar

import msgspec

from loki_py.errors import CorruptData, ObjectNotFound
from loki_py.model.json_types import decoder_of
from loki_py.model.results import Labels
from loki_py.ruler.alerts import Alert, Alerts
from loki_py.ruler.groups import RuleId
from loki_py.ruler.store import key_prefix, newest_of
from loki_py.runtime.clock import new_ulid
from loki_py.runtime.logs import logger_of
from loki_py.storage.abc import ObjectStore

T = TypeVar("T")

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
    version: int = VERSION


def encode_alerts(at_ns: int, rules: Iterable[tuple[RuleId, Alerts, str]]) -> bytes:
    """Return the object for a group's rules, each with its alerts and its error."""
    stored = tuple(
        StoredRule(name, labels, tuple(map(_storable, alerts.values())), error)
        for (name, labels), alerts, error in rules
        if alerts or error
    )
    return msgspec.json.encode(GroupAlerts(at_ns, stored))


def _storable(alert: Alert) -> Alert:
    """Return the alert with 0 for NaN or an infinity, which JSON cannot hold."""
    return alert if isfinite(alert.value) else replace(alert, value=0.0)


def decode_alerts(data: bytes) -> GroupAlerts:
    """Return what an object holds.

    Raises: CorruptData.
    """
    try:
        found = decoder_of(GroupAlerts).decode(data)
    except msgspec.MsgspecError as error:
        raise CorruptData(f"no alerts of a group: {error}") from None
    if found.version != VERSION:
        raise CorruptData(f"alerts of version {found.version}")
    return found


def matched(
    wanted: Iterable[Hashable], known: Iterable[tuple[Hashable, T]]
) -> Sequence[T | None]:
    """Return the known value of each wanted rule; equal rules are paired in order."""
    waiting: dict[Hashable, list[T]] = defaultdict(list)
    for rule, each in known:
        waiting[rule].append(each)
    return [waiting[rule].pop(0) if waiting[rule] else None for rule in wanted]


def stored_rules(stored: GroupAlerts, rules: Sequence[RuleId]) -> Sequence[StoredRule]:
    """Return the stored state of each rule; an empty one if there is none."""
    found = matched(rules, (((each.name, each.labels), each) for each in stored.rules))
    return [each or StoredRule(*rule) for each, rule in zip(found, rules, strict=True)]


TENANTS_MAX = 1_000
"""Tenants whose alerts are kept in memory; the least recently used is evicted."""

_log = logger_of("ruler")


alerts_prefix = partial(key_prefix, kind="alerts")


@dataclass(slots=True)
class AlertStore:
    """The stored alerts of one group; every method may raise Unavailable."""

    store: ObjectStore
    prefix: str
    _newest: str = ""

    def read(self) -> GroupAlerts | None:
        """Return the newest alerts, None if there are none."""
        keys = sorted(self.store.list(self.prefix), reverse=True)
        self._newest = keys[0] if keys else ""
        for number, key in enumerate(keys):
            try:
                found = decode_alerts(self.store.get(key))
            except ObjectNotFound:
                continue  # another ruler has just replaced it
            except CorruptData as error:
                _log.error("alerts can not be read", key=key, error=str(error))
                continue
            for older in keys[number + 1 :]:
                self.store.delete(older)
            return found
        return None

    def write(self, data: bytes, *, now_ns: int) -> None:
        """Store alerts, and delete the object that was read or written last."""
        before = self._newest
        key = f"{self.prefix}{new_ulid(now_ns, after=before)}.json"
        self.store.put(key, data)
        self._newest = key
        if before:
            self.store.delete(before)

    def forget(self) -> None:
        for key in sorted(self.store.list(self.prefix)):
            self.store.delete(key)
        self._newest = ""


class StoredAlerts:
    """The alerts of all groups of a tenant, as their rulers stored them last.

    Objects never change, so those that were read are kept as long as they are listed.
    """

    def __init__(self, store: ObjectStore) -> None:
        self.store = store
        self._read: OrderedDict[str, dict[str, GroupAlerts | None]] = OrderedDict()

    def of(self, tenant: str) -> Mapping[str, GroupAlerts | None]:
        """Return the alerts by `alerts_prefix`; None if an object is damaged.

        Raises: Unavailable.
        """
        known = self._read.pop(tenant, {})
        found = newest_of(self.store.list(alerts_prefix(tenant)))
        read = {
            key: known[key] if key in known else AlertStore(self.store, prefix).read()
            for prefix, key in found.items()
        }
        if read:
            self._read[tenant] = read
        while len(self._read) > TENANTS_MAX:
            self._read.popitem(last=False)
        return {prefix: read[key] for prefix, key in found.items()}
