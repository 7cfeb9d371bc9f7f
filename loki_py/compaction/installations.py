"""Notice retention that is shorter than it was, or than that of another installation.

Each installation records its rules in the object store (docs/formats/compactor.md):

    @compactor/installations/<ulid>-<installation id>.json

Blocking; `update` and `confirm` are used by one thread at a time.
"""

import re
from collections.abc import Callable, Mapping
from contextlib import suppress
from dataclasses import dataclass, field

import msgspec

from loki_py.compaction.retention_rules import InstallationRules
from loki_py.config.units import DAY_NS, HOUR_NS, print_time
from loki_py.errors import ObjectNotFound, Unavailable
from loki_py.model.json_types import decoder_of
from loki_py.model.object_keys import ULID_PATTERN, made_ns_of
from loki_py.runtime.clock import new_ulid
from loki_py.runtime.logs import logger_of
from loki_py.storage.abc import ObjectStore
from loki_py.storage.removal import Reason, remove_object

PREFIX = "@compactor/installations/"
VERSION = 1

RENEWAL_NS = HOUR_NS
"""How often an installation writes its record, even if nothing has changed."""

ABANDONED_NS = 7 * DAY_NS
"""An installation whose record is older no longer uses the store."""

OTHERS_MAX = 100
"""Only the newest records of others are read; each empty disk leaves one behind."""

LISTINGS_MAX = 3

_KEY = re.compile(rf"{PREFIX}{ULID_PATTERN}-({ULID_PATTERN})\.json")

log = logger_of("compactor")


class InstallationRecord(msgspec.Struct, frozen=True):
    """What one installation retains.

    Attributes:
        instance: the process that wrote it, for people.
        rules: where an override has vanished, still those from before.
    """

    instance: str
    now_ns: int
    rules: InstallationRules
    version: int = VERSION


@dataclass(slots=True)
class Installations:
    """The records of all installations that use one object store and prefix.

    Attributes:
        rules: returns the rules that are in force here.
        own_id: a ULID; set before the first `update`.
    """

    store: ObjectStore
    rules: Callable[[], InstallationRules]
    instance: str
    own_id: str = ""
    _own: InstallationRecord | None = None
    _before: InstallationRules = field(default_factory=InstallationRules)
    _others: Mapping[str, InstallationRecord] = field(default_factory=dict)
    _cache: dict[str, InstallationRecord | None] = field(default_factory=dict)

    def reason(self, tenant: str) -> str:
        """Return why nothing of the tenant may be removed now, or ""."""
        rules = self.rules()
        for other in self._others.values():
            if rules.is_shorter_than(other.rules, tenant):
                return (
                    f"another installation ({other.instance}, last seen "
                    f"{print_time(other.now_ns)}) uses this bucket and prefix, and "
                    f"retains entries of '{tenant}' for longer"
                )
        if lost := rules.lost_overrides(self._before, tenant):
            return (
                f"the overrides no longer set {' and '.join(lost)} for '{tenant}', "
                "which shortens its retention"
            )
        return ""

    def update(self, *, now_ns: int, write: bool = True) -> None:
        """Read the records, and renew our own.

        Args:
            now_ns: a time that can be trusted.

        Raises: Unavailable.
        """
        rules = self.rules()
        if rules == InstallationRules() and self._is_recorded(rules, now_ns):
            return  # nothing is removed here, so other records do not matter
        own_keys, other_keys, records = self._listed()
        own = [records.pop(key) for key in own_keys[-1:] if key in records]
        self._own = own[0] if own else None
        # With a new disk we have a new id, and the newest record was probably ours.
        newest = [*records.values(), *own]
        self._before = newest[-1].rules if newest else InstallationRules()
        abandoned = [
            key for key in other_keys if now_ns - _made_ns_of(key) > ABANDONED_NS
        ]
        self._others = {k: each for k, each in records.items() if k not in abandoned}
        held = {
            tenant: before
            for tenant, before in self._before.tenants.items()
            if rules.lost_overrides(self._before, tenant)
        }
        rules = msgspec.structs.replace(rules, tenants={**rules.tenants, **held})
        if write and not self._is_recorded(rules, now_ns):
            self._write(rules, now_ns, replaced=[*own_keys, *abandoned])

    def confirm(self, *, now_ns: int) -> None:
        """Accept the rules, and forget other installations until they write again.

        Raises: Unavailable.
        """
        own_keys, other_keys = self._keys()
        self._write(self.rules(), now_ns, replaced=[*own_keys, *other_keys])
        self._others = {}

    def _is_recorded(self, rules: InstallationRules, now_ns: int) -> bool:
        own = self._own
        return bool(
            own and own.rules == rules and abs(now_ns - own.now_ns) < RENEWAL_NS
        )

    def _keys(self) -> tuple[list[str], list[str]]:
        """Return our keys and those of others, oldest first."""
        found = list(filter(None, map(_KEY.fullmatch, self.store.list(PREFIX))))
        return (
            [each[0] for each in found if each[1] == self.own_id],
            [each[0] for each in found if each[1] != self.own_id],
        )

    def _listed(self) -> tuple[list[str], list[str], dict[str, InstallationRecord]]:
        """Return `_keys`, and the newest records by key.

        Raises: Unavailable.
        """
        for _ in range(LISTINGS_MAX):
            own_keys, other_keys = self._keys()
            keys, known = [*own_keys[-1:], *other_keys[-OTHERS_MAX:]], self._cache
            with suppress(ObjectNotFound):  # it has just been renewed under another key
                self._cache = {
                    k: known[k] if k in known else self._get(k) for k in keys
                }
                records = {key: each for key, each in self._cache.items() if each}
                return own_keys, other_keys, records
        raise Unavailable(f"the records below {PREFIX} keep changing")

    def _get(self, key: str) -> InstallationRecord | None:
        try:
            return decoder_of(InstallationRecord).decode(self.store.get(key))
        except msgspec.MsgspecError as error:
            log.warning("a record cannot be read", key=key, error=str(error))
            return None

    def _write(
        self, rules: InstallationRules, now_ns: int, replaced: list[str]
    ) -> None:
        record = InstallationRecord(self.instance, now_ns, rules)
        key = f"{PREFIX}{new_ulid(now_ns)}-{self.own_id}.json"
        self.store.put(key, msgspec.json.encode(record))
        self._own = self._cache[key] = record
        self._before = rules
        for old in replaced:
            remove_object(self.store, old, Reason.REPLACED, quiet=True)


def _made_ns_of(key: str) -> int:
    return made_ns_of(key.removeprefix(PREFIX))
