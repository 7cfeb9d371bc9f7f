"""Suspend deletion (a *hold*) while the clock or the retention settings look wrong.

Compactors record the time, and whether overrides set retention, in the object store
(docs/formats/compactor.md):

    @compactor/<ulid>.json

A process compares its wall clock with the expected time: the recorded time plus the
monotonic time since the record was read. Per-tenant holds come from `installations`.

Blocking. Updates run on one thread, and never while tenants are processed.
"""

import re
from collections.abc import Callable
from dataclasses import dataclass

import msgspec

from loki_py.base.encoding.rfc3339 import print_time
from loki_py.base.encoding.typed_json import decoder_of
from loki_py.base.encoding.ulid import ULID_PATTERN, created_ns_of
from loki_py.base.runtime.clock import Clock, new_ulid
from loki_py.base.runtime.logs import logger_of
from loki_py.base.time_units import DAY_NS, HOUR_NS, MINUTE_NS
from loki_py.compaction.installations import CONFIRM_COMMAND, Installations
from loki_py.storage.abc import ObjectStore
from loki_py.storage.confirmed import read_listed
from loki_py.storage.inventory import keys_of, tenants_in
from loki_py.storage.removal import Reason, remove_object

PREFIX = "@compactor/"
VERSION = 1

RECORD_NS = HOUR_NS
"""How often the current time is written to the object store."""

NEAR_NS = 2 * HOUR_NS
"""The clock is trusted if it is within this much of the expected time."""

FAR_NS = 100 * DAY_NS
"""A larger clock difference suspends all deletion. A smaller one only delays expiry."""

PROBATION_NS = DAY_NS
"""After this long, a difference up to FAR_NS is accepted if that expires nothing."""

_KEY = re.compile(rf"{PREFIX}{ULID_PATTERN}\.json")
_CONFIRM = f"if that is right, run {CONFIRM_COMMAND}"

log = logger_of("compactor")


class StoreRecord(msgspec.Struct, frozen=True):
    """The time and the override state that a compactor last trusted.

    Attributes:
        has_overrides: whether the overrides set retention for any tenant.
    """

    now_ns: int
    has_overrides: bool
    version: int = VERSION


@dataclass(slots=True)
class Holds:
    """Decides whether it is safe to delete any data.

    Attributes:
        has_overrides: returns the current value of `StoreRecord.has_overrides`.
    """

    store: ObjectStore
    clock: Clock
    has_overrides: Callable[[], bool]
    installations: Installations
    _record: StoreRecord | None = None
    _trusted: tuple[int, int] = (0, 0)  # last trusted wall time and its monotonic time
    _doubted_ns: int | None = None  # monotonic time when trust in the clock was lost
    _started_ns: int = 0

    def __post_init__(self) -> None:
        self._started_ns = self.clock.now_ns()

    def update(self, *, write: bool = True) -> None:
        """Read the time record and the installation records if needed, and renew them.

        Raises: Unavailable.
        """
        self._update_record(write=write)
        self.update_installations(write=write)

    def update_installations(self, *, write: bool = True) -> None:
        """Update only the installation records, which needs no listing of tenants.

        Raises: Unavailable.
        """
        now_ns = self.retention_now_ns() if self._record else self.clock.now_ns()
        self.installations.update(
            now_ns=now_ns, wall_ns=self.clock.now_ns(), write=write
        )

    def _update_record(self, *, write: bool) -> None:
        if self._record is None or self.reason() or not self._is_near():
            self._read(write=write)  # another compactor may have a newer record
        assert self._record is not None
        if self.reason():
            return
        monotonic_ns = self.clock.monotonic_ns()
        if self._doubted_ns is None:
            self._doubted_ns = monotonic_ns
        has_waited = monotonic_ns - self._doubted_ns >= PROBATION_NS
        if self._is_near() or (has_waited and not self._would_expire()):
            self._trust(self.clock.now_ns())
        record = StoreRecord(self._expected_ns(), self.has_overrides())
        is_old = abs(record.now_ns - self._record.now_ns) >= RECORD_NS
        if write and (is_old or record.has_overrides != self._record.has_overrides):
            self._write(record)

    def needs_all_listings(self) -> bool:
        """Return whether `update` would list every tenant because no record exists."""
        return not self._keys() and bool(tenants_in(self.store))

    def confirm(self) -> None:
        """Accept the current clock and retention settings.

        Raises: Unavailable.
        """
        self._write(StoreRecord(self.clock.now_ns(), self.has_overrides()))
        self._trust(self.clock.now_ns())
        self.installations.confirm(now_ns=self.clock.now_ns())

    def reason_of(self, tenant: str) -> str:
        """Return why deletion is suspended for a tenant, or ""."""
        return self.reason() or self.installations.reason(tenant)

    def reason(self) -> str:
        """Return why deletion is suspended for all tenants, or ""."""
        if self._record is None:
            return ""
        if abs(self._gap_ns()) > FAR_NS:
            return f"{self._times()}; {_CONFIRM}"
        if self._record.has_overrides and not self.has_overrides():
            return f"the overrides no longer set retention for any tenant; {_CONFIRM}"
        return ""

    def notice(self) -> str:
        """Return why deletion is suspended, or else why expiry waits; or ""."""
        return self.reason() or self.waiting_expiry()

    def waiting_expiry(self) -> str:
        """Return why retention ignores the wall clock while deletion goes on, or ""."""
        if self._record is None or self.reason() or not self._would_expire():
            return ""
        return f"{self._times()}, and expiry follows the latter; {_CONFIRM}"

    def retention_now_ns(self) -> int:
        """Return the time to use as "now" when removing expired entries."""
        is_ahead = self._gap_ns() > NEAR_NS
        return self._expected_ns() if is_ahead else self.clock.now_ns()

    def latest_now_ns(self) -> int:
        """Return the time from which a delay counts; a slow clock must not cut it."""
        now_ns = self.clock.now_ns()
        return max(now_ns, self._expected_ns()) if self._record else now_ns

    def _times(self) -> str:
        now, expected = map(print_time, (self.clock.now_ns(), self._expected_ns()))
        return f"the clock says {now}, but the store was last used around {expected}"

    def _expected_ns(self) -> int:
        wall_ns, monotonic_ns = self._trusted
        return wall_ns + self.clock.monotonic_ns() - monotonic_ns

    def _gap_ns(self) -> int:
        return self.clock.now_ns() - self._expected_ns()

    def _would_expire(self) -> bool:
        """Whether the clock has jumped ahead, which looks the same as downtime.

        New entries prove nothing, because their senders may share the clock.
        """
        return self._gap_ns() > NEAR_NS and self.installations.rules().has_periods

    def _is_near(self) -> bool:
        return abs(self._gap_ns()) <= NEAR_NS

    def _trust(self, wall_ns: int) -> None:
        self._trusted = wall_ns, self.clock.monotonic_ns()
        self._doubted_ns = None

    def _read(self, *, write: bool) -> None:
        found = filter(None, read_listed(self._keys, self._record_at).values())
        record = max(found, key=lambda each: each.now_ns, default=self._record)
        if record is None:
            record = StoreRecord(self._last_write_ns(), self.has_overrides())
            if write:
                self._write(record)
        elif record == self._record:
            return
        self._record = record
        self._trust(record.now_ns)

    def _record_at(self, key: str) -> StoreRecord | None:
        try:
            return decoder_of(StoreRecord).decode(self.store.get(key))
        except msgspec.MsgspecError as error:
            log.warning("the compactor's record is damaged", key=key, error=str(error))
            return None

    def _last_write_ns(self) -> int:
        """Return when the newest index file was written, for a store without a record.

        Files written since this process started are ignored, because their timestamps
        may come from the clock that is being checked.
        """
        own = range(self._started_ns - MINUTE_NS, self.clock.now_ns() + MINUTE_NS)
        times = (
            created_ns_of(key.rpartition("/")[2])
            for tenant in tenants_in(self.store)
            for key in keys_of(self.store, tenant, "index")
        )
        others = [each for each in times if each not in own]
        return max(others, default=self.clock.now_ns())

    def _write(self, record: StoreRecord) -> None:
        older = self._keys()
        key = f"{PREFIX}{new_ulid(record.now_ns)}.json"
        self.store.put(key, msgspec.json.encode(record))
        self._record = record
        for old in older:
            remove_object(self.store, old, Reason.REPLACED, quiet=True)

    def _keys(self) -> list[str]:
        return sorted(filter(_KEY.fullmatch, self.store.list(PREFIX)))
