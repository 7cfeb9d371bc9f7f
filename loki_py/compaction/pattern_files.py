"""Delete the pattern files of releases up to 0.4.0 when their lines are removed.

Queries no longer read these files, but they contain text of lines. Blocking.
"""

from contextlib import suppress
from dataclasses import dataclass
from datetime import date

from loki_py.base.encoding.ulid import created_ns_of
from loki_py.base.time_units import DAY_NS
from loki_py.model.object_keys import ObjectKey, parts_of_key, prefix_of
from loki_py.model.tombstones import Tombstones
from loki_py.storage.abc import ObjectStore
from loki_py.storage.removal import Reason, remove_object

_EPOCH = date(1970, 1, 1)


@dataclass(frozen=True, slots=True)
class PatternScrubber:
    """Methods raise Unavailable. Days that end by `before_ns` exceed a size limit."""

    store: ObjectStore

    def scrub(self, tenant: str, tombstones: Tombstones, *, before_ns: int = 0) -> None:
        for key, reason in self.plan(tenant, tombstones, before_ns=before_ns):
            remove_object(self.store, key, reason)

    def plan(
        self, tenant: str, tombstones: Tombstones, *, before_ns: int = 0
    ) -> list[tuple[str, Reason]]:
        """Return the files that may have text of removed lines."""
        if not (tombstones or before_ns):
            return []
        reasons: dict[ObjectKey, Reason | None] = {}
        listed = self.store.list(prefix_of(tenant, "patterns"))
        for key in filter(None, map(parts_of_key, listed)):
            with suppress(ValueError):  # not our file
                start_ns = (date.fromisoformat(key.day) - _EPOCH).days * DAY_NS
                reasons[key] = _reason_of(start_ns, tombstones, before_ns)
        # The files of one write may hold each other's text. Those of other days go
        # first, so that a retry still finds the reason.
        writes = {_write_of(key): reason for key, reason in reasons.items() if reason}
        return [
            (key.text, reason)
            for key in sorted(reasons, key=lambda key: reasons[key] is not None)
            if (reason := reasons[key] or writes.get(_write_of(key)))
        ]


def _reason_of(start_ns: int, tombstones: Tombstones, before_ns: int) -> Reason | None:
    """Return why some lines of a day are removed; None if none are."""
    end_ns = start_ns + DAY_NS
    retention = tombstones.retention
    periods_ns = [retention.period_ns, *(rule.period_ns for rule in retention.streams)]
    if any(each and start_ns + each < tombstones.now_ns for each in periods_ns):
        return Reason.EXPIRED
    if end_ns <= before_ns:
        return Reason.SIZE_LIMIT
    requests = tombstones.within(start_ns=start_ns, end_ns=end_ns).requests
    return Reason.DELETE_REQUEST if requests else None


def _write_of(key: ObjectKey) -> tuple[str, int]:
    return key.writer, created_ns_of(key.ulid)
