"""Detect that our retention became shorter, or is below another installation's.

Each installation records its rules in the object store (docs/formats/compactor.md):

    @compactor/installations/<ulid>-<installation id>.json

Blocking.
"""

import re
import threading
from collections.abc import Iterable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from typing import NamedTuple

import msgspec

from loki_py.base.encoding.rfc3339 import print_time
from loki_py.base.encoding.typed_json import decoder_of
from loki_py.base.encoding.ulid import ULID_PATTERN, created_ns_of
from loki_py.base.runtime.clock import new_ulid
from loki_py.base.runtime.logs import logger_of
from loki_py.base.time_units import DAY_NS, HOUR_NS
from loki_py.compaction.retention_rules import (
    ActiveRetentionRules,
    InstallationRules,
    RetentionRules,
)
from loki_py.compaction.shortenings import (
    SHORTENINGS_MAX,
    Shortening,
    shortenings_of,
    subject_of,
)
from loki_py.errors import ObjectNotFound, Unavailable
from loki_py.model.tombstones import Retention
from loki_py.storage.abc import ObjectStore
from loki_py.storage.inventory import tenants_in
from loki_py.storage.removal import Reason, remove_object

PREFIX = "@compactor/installations/"
VERSION = 1

CONFIRM_COMMAND = "`loki-py compact --confirm`"

RENEWAL_NS = HOUR_NS
"""How often an installation writes its record, even if nothing has changed."""

ABANDONED_NS = 7 * DAY_NS
"""The record age after which an installation is assumed to no longer use the store."""

RECORDS_MAX = 100
"""How many of the newest records are read. Each start with an empty disk leaves a
record behind; records beyond this limit are deleted once they are abandoned."""

LISTINGS_MAX = 3

_KEY = re.compile(rf"{PREFIX}{ULID_PATTERN}-{ULID_PATTERN}\.json")

log = logger_of("compactor")


class InstallationRecord(msgspec.Struct, frozen=True):
    """The retention rules of one installation.

    Attributes:
        instance: names the writing process and its installation, for messages.
        rules: the rules in force; the previous ones where a change waits for an
            operator.
        dismissed: the keys of other records that an operator has overruled.
        misread: the rules as a release up to 0.3.0 read them, while our reading of the
            same files may be shorter, and otherwise None. Those releases leave it out.
        shortened: the recent changes that have not waited.
    """

    instance: str
    now_ns: int
    rules: InstallationRules
    dismissed: tuple[str, ...] = ()
    version: int = VERSION
    misread: InstallationRules | msgspec.UnsetType | None = msgspec.UNSET
    shortened: tuple[Shortening, ...] = ()


class _StoredRecords(NamedTuple):
    """The records in the store.

    Attributes:
        others: other installations' records, unless abandoned; by key, oldest first.
        outdated: the keys to delete once we have written a new record.
    """

    own: InstallationRecord | None
    newest: InstallationRecord | None
    others: Mapping[str, InstallationRecord]
    outdated: Sequence[str]


@dataclass(slots=True)
class Installations:
    """The records of all installations that use one object store and prefix.

    Attributes:
        rules: returns this installation's current rules.
        own_id: this installation's ULID; set before the first `update`.
        delay_ns: how long hidden objects are kept.
        former_id: that of the single process whose data directory this member has.
    """

    store: ObjectStore
    rules: ActiveRetentionRules
    instance: str
    own_id: str = ""
    delay_ns: int = 0
    former_id: str = ""
    _own: InstallationRecord | None = None
    _before: InstallationRules | None = None  # None until the records have been read
    _lock: threading.Lock = field(default_factory=threading.Lock)
    _misread: InstallationRules | None = None
    _others: Sequence[InstallationRecord] = ()  # no two have the same rules
    _cache: dict[str, InstallationRecord | None] = field(default_factory=dict)

    def reason(self, tenant: str) -> str:
        """Return why deletion is suspended for the tenant, or ""."""
        rules = self.rules()
        if not rules.is_enabled:
            return ""
        for other in self._others:
            if rules.is_shorter_than(other.rules, tenant):
                return (
                    f"another installation ({other.instance}, last seen "
                    f"{print_time(other.now_ns)}) uses this bucket and prefix, and "
                    f"retains entries of '{tenant}' for longer; give each its own "
                    "common.storage.prefix, or if the other no longer exists, run "
                    f"{CONFIRM_COMMAND}"
                )
        if self._before and (lost := rules.lost_overrides(self._before, tenant)):
            return (
                f"the overrides no longer set {' and '.join(lost)} for '{tenant}', "
                "and its retention is now shorter; if that is right, run "
                f"{CONFIRM_COMMAND}"
            )
        is_reread = self._misread and self.rules.overrides.limits_of(tenant).is_reread
        if is_reread and self._misread and rules.is_shorter_than(self._misread, tenant):
            return (
                f"this release may read a shorter retention for '{tenant}' than the "
                f"last; if that is right, run {CONFIRM_COMMAND}"
            )
        return self._waiting_change(tenant)

    def waiting_changes(self) -> list[str]:
        """Return the reasons for holds that a fall to less than a day has begun."""
        return list(
            filter(None, map(self._waiting_change, ("", *self.rules().tenants)))
        )

    def shortenings(self, *, now_ns: int) -> list[str]:
        """Describe the changes that hide more than before, and can still be undone."""
        if (own := self._own) is None:
            return []
        found = (
            each for each in own.shortened if each.applies(own.rules, now_ns=now_ns)
        )
        return [each.message(own.rules, now_ns=now_ns) for each in found]

    def accepted(self, *, now_ns: int) -> dict[str, Retention] | None:
        """See `AcceptedRetentions.read`."""
        with self._lock:
            found = self._listed(now_ns)
        if (record := found.own or found.newest) is None:
            return None
        rules = record.rules.in_force
        return {name: rules.of_tenant(name).retention for name in ("", *rules.tenants)}

    @property
    def may_hold(self) -> bool:
        """Whether `reason` may suspend deletion for some tenant."""
        return bool(self._others or self._misread or self._held(self.rules()))

    def update(self, *, now_ns: int, wall_ns: int, write: bool = True) -> None:
        """Read the records, and renew our own.

        Args:
            now_ns: the current time, from a source that can be trusted.
            wall_ns: the time that people see.

        Raises: Unavailable.
        """
        with self._lock:
            rules = self.rules()
            if rules.is_empty and self._is_recorded(rules, now_ns):
                return  # our rules remove nothing, so other records do not matter
            found = self._listed(now_ns)
            self._own = found.own or self._own
            # With a new disk we have a new id, and the newest record was probably ours.
            before = self._own or found.newest
            self._before = before.rules if before else self._unrecorded(rules)
            self._misread = self._misread_of(before)
            former = (k for k in found.others if k.endswith(f"-{self.former_id}.json"))
            overruled = {*former, *(before.dismissed if before else ())}
            self._others = _distinct(
                each for key, each in found.others.items() if key not in overruled
            )
            rules = self._without_waiting(rules, self._before)
            if write and not self._is_recorded(rules, now_ns):
                record = InstallationRecord(
                    self._name,
                    now_ns,
                    rules,
                    tuple(key for key in found.others if key in overruled),
                    misread=self._misread,
                    shortened=self._shortened(rules, before, wall_ns),
                )
                self._write(record, found.outdated)

    def confirm(self, *, now_ns: int) -> None:
        """Accept our rules, and ignore other installations until they write again.

        Their records are not deleted, because each installation needs its own record to
        detect that its overrides have disappeared.

        Raises: Unavailable.
        """
        with self._lock:
            found = self._listed(now_ns)
            record = InstallationRecord(
                self._name, now_ns, self.rules(), (*found.others,), misread=None
            )
            self._write(record, found.outdated)
            self._others, self._misread = (), None

    @property
    def _name(self) -> str:
        return f"{self.instance} with id {self.own_id}"

    def _held(self, rules: InstallationRules) -> dict[str, RetentionRules]:
        """Return the former rules of the tenants whose overrides have vanished."""
        before = self._before or InstallationRules()
        return {
            tenant: own
            for tenant, own in before.tenants.items()
            if rules.lost_overrides(before, tenant)
        }

    def _waiting_change(self, tenant: str) -> str:
        rules, before = self.rules(), self._before
        own = rules.of_tenant(tenant)
        if before is None or (in_force := rules.until_confirmed(before, tenant)) == own:
            return ""
        is_own = tenant in rules.tenants or tenant in before.tenants
        return (
            f"{subject_of(tenant if is_own else '')} is set to {own}, less than a day "
            f"(m means minutes), and stays {in_force} meanwhile; if that is right, run "
            f"{CONFIRM_COMMAND}"
        )

    def _without_waiting(
        self, rules: InstallationRules, before: InstallationRules
    ) -> InstallationRules:
        """Return the rules to record: the former ones where a change must wait."""
        tenants = {name: rules.until_confirmed(before, name) for name in rules.tenants}
        return msgspec.structs.replace(
            rules,
            defaults=rules.until_confirmed(before, ""),
            tenants=tenants | self._held(rules),
        )

    def _unrecorded(self, rules: InstallationRules) -> InstallationRules:
        """Return the former rules of a store without records; a new one has ours."""
        return InstallationRules() if any(tenants_in(self.store)) else rules

    def _shortened(
        self, rules: InstallationRules, before: InstallationRecord | None, wall_ns: int
    ) -> tuple[Shortening, ...]:
        """Log the new shortenings; return them with those that still apply."""
        if before is None:
            return ()
        new = shortenings_of(rules, before.rules, until_ns=wall_ns + self.delay_ns)
        for each in new:
            log.warning(
                "retention shortened", reason=each.message(rules, now_ns=wall_ns)
            )
        older = (
            each for each in before.shortened if each.applies(rules, now_ns=wall_ns)
        )
        return (*older, *new)[:SHORTENINGS_MAX]

    def _misread_of(
        self, before: InstallationRecord | None
    ) -> InstallationRules | None:
        """Return the rules of an earlier release, if a corrected reading is shorter."""
        tenants = self.rules.reread_tenants()
        if not tenants:
            return None
        if before is None:  # the first releases wrote no records
            then = InstallationRules() if any(tenants_in(self.store)) else None
        else:
            then = before.rules if before.misread is msgspec.UNSET else before.misread
        if then and any(self.rules().is_shorter_than(then, each) for each in tenants):
            return then
        return None

    def _is_recorded(self, rules: InstallationRules, now_ns: int) -> bool:
        own = self._own
        is_same = own and own.rules == rules and own.misread == self._misread
        return bool(own and is_same and abs(now_ns - own.now_ns) < RENEWAL_NS)

    def _listed(self, now_ns: int) -> _StoredRecords:
        """Read the records, retrying if one disappears. Raises: Unavailable."""
        for _ in range(LISTINGS_MAX):
            with suppress(ObjectNotFound):  # a record was just renewed under a new key
                return self._read(now_ns)
        raise Unavailable(f"the records below {PREFIX} keep changing")

    def _read(self, now_ns: int) -> _StoredRecords:
        """List and read the records once. Raises: ObjectNotFound, Unavailable."""
        keys = sorted(filter(_KEY.fullmatch, self.store.list(PREFIX)))
        ours = [key for key in keys if key.endswith(f"-{self.own_id}.json")]
        abandoned = {key for key in keys if now_ns - _made_ns_of(key) > ABANDONED_NS}
        recent = [key for key in keys[-RECORDS_MAX:] if key not in abandoned]
        known = self._cache
        self._cache = records = {
            key: known[key] if key in known else self._get(key)
            for key in sorted({*ours, *recent, *keys[-1:]})
        }
        ours = [key for key in ours if records[key]]
        return _StoredRecords(
            records[ours[-1]] if ours else None,
            records[keys[-1]] if keys else None,
            {key: records[key] or _unknown(key) for key in recent if key not in ours},
            sorted({*ours, *abandoned.intersection(keys[:-RECORDS_MAX])}),
        )

    def _get(self, key: str) -> InstallationRecord | None:
        try:
            record = decoder_of(InstallationRecord).decode(self.store.get(key))
        except msgspec.MsgspecError as error:
            log.warning("a record cannot be read", key=key, error=str(error))
            return None
        return record if record.version == VERSION else None

    def _write(self, record: InstallationRecord, outdated: Sequence[str]) -> None:
        key = f"{PREFIX}{new_ulid(record.now_ns)}-{self.own_id}.json"
        self.store.put(key, msgspec.json.encode(record))
        self._own = self._cache[key] = record
        self._before = record.rules
        for old in outdated:
            remove_object(self.store, old, Reason.REPLACED, quiet=True)


def _unknown(key: str) -> InstallationRecord:
    """Return a stand-in that retains everything, for an unreadable record.

    The stand-in is used even if the unreadable record is our own.
    """
    instance = f"its record {key} cannot be read"
    return InstallationRecord(instance, _made_ns_of(key), InstallationRules())


def _distinct(records: Iterable[InstallationRecord]) -> list[InstallationRecord]:
    """Deduplicate records by their rules, keeping the last."""
    return list({msgspec.json.encode(each.rules): each for each in records}.values())


def _made_ns_of(key: str) -> int:
    return created_ns_of(key.removeprefix(PREFIX))
