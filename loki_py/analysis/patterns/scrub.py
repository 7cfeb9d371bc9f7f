"""Remove the text of deleted and expired lines from stored patterns.

A pattern does not say which lines it counted, so a filter cannot be applied to it. A
delete request therefore removes all patterns of its streams in its time range.

Blocking; called on a pool thread.
"""

import hashlib
from collections.abc import Iterator
from dataclasses import dataclass, replace
from datetime import date

from loki_py.analysis.patterns.store import (
    PatternFile,
    decode_pattern_file,
    encode_pattern_file,
)
from loki_py.base.encoding.ulid import ULID_RANDOM_BYTES, created_ns_of, ulid_of
from loki_py.base.runtime.lru import Lru
from loki_py.base.time_units import DAY_NS
from loki_py.errors import CorruptData, ObjectNotFound, UnknownVersion
from loki_py.model.object_keys import ObjectKey, parts_of_key, prefix_of
from loki_py.model.pattern_rows import texts_count, untouched_rows
from loki_py.model.tombstones import Tombstones
from loki_py.storage.abc import ObjectStore
from loki_py.storage.removal import Reason, remove_object

CLEAN_DAYS_MAX = 100_000
"""Maximum number of days remembered as having nothing to scrub, so that their files are
not read again."""

_EPOCH = date(1970, 1, 1)


@dataclass(frozen=True, slots=True)
class _Replacement:
    """An object to remove, and the rows to retain from it, if any."""

    key: ObjectKey
    reason: Reason
    rest: PatternFile | None = None


class PatternScrubber:
    """Rewrites and removes pattern objects."""

    def __init__(self, store: ObjectStore) -> None:
        self._store = store
        self._clean = Lru[bytes](CLEAN_DAYS_MAX)

    def scrub(self, tenant: str, tombstones: Tombstones, *, before_ns: int = 0) -> None:
        """Remove every pattern that may have counted a removed line.

        Retention removes patterns only from days that have expired completely.

        Args:
            before_ns: days that end by this time are removed to meet a size limit.

        Raises: Unavailable; UnknownVersion, after all other files were scrubbed.
        """
        for change in self._changes(tenant, tombstones, before_ns):
            if change.rest is not None:
                data = encode_pattern_file(change.rest)
                self._store.put(_successor_of(change.key, data), data)
            remove_object(self._store, change.key.text, change.reason)

    def plan(
        self, tenant: str, tombstones: Tombstones, *, before_ns: int = 0
    ) -> list[tuple[str, Reason]]:
        """Return the objects that `scrub` would remove or rewrite; changes nothing."""
        changes = self._changes(tenant, tombstones, before_ns)
        return [(change.key.text, change.reason) for change in changes]

    def _changes(
        self, tenant: str, tombstones: Tombstones, before_ns: int
    ) -> Iterator[_Replacement]:
        if not (tombstones or before_ns):
            return
        unknown: list[str] = []
        days = self._days(tenant)
        # One write stores a file per day. In files from earlier releases, each of these
        # files also contains the pattern texts of the others. So if a delete request
        # affects one file, all files of the same write must be scrubbed.
        writes = {
            _write_of(key)
            for start_ns, keys in days.items()
            if _of_day(tombstones, start_ns).requests
            for key in keys
        }
        for start_ns, keys in days.items():
            end_ns = start_ns + DAY_NS
            if end_ns <= tombstones.retained_from_ns:
                yield from (_Replacement(key, Reason.EXPIRED) for key in keys)
            elif end_ns <= before_ns:
                yield from (_Replacement(key, Reason.SIZE_LIMIT) for key in keys)
            elif of_day := _of_day(tombstones, start_ns):
                yield from self._changes_of_day(keys, of_day, unknown)
            elif related := [key for key in keys if _write_of(key) in writes]:
                yield from self._changes_of_day(related, of_day, unknown)
        if unknown:
            raise UnknownVersion(unknown[0])

    def _changes_of_day(
        self, keys: list[ObjectKey], tombstones: Tombstones, unknown: list[str]
    ) -> Iterator[_Replacement]:
        day = keys[0].tenant, keys[0].day
        state = hashlib.sha256(repr((keys, tombstones)).encode()).digest()
        if self._clean.get(day) == state:
            return
        is_clean = True
        for key in keys:
            try:
                change = self._change_of(key, tombstones)
            except UnknownVersion as error:
                unknown.append(f"{key.text}: {error}")
                is_clean = False
                continue
            if change is not None:
                is_clean = False
                yield change
        if is_clean:
            self._clean.put(day, state)

    def _change_of(self, key: ObjectKey, tombstones: Tombstones) -> _Replacement | None:
        reason = (
            Reason.EXPIRED
            if tombstones and not tombstones.requests
            else Reason.DELETE_REQUEST
        )
        try:
            file = decode_pattern_file(self._store.get(key.text))
            rows = untouched_rows(file.rows, tombstones)
        except ObjectNotFound:
            return None
        except UnknownVersion:
            raise
        except CorruptData:
            # Queries cannot use the file, and it may contain deleted text.
            return _Replacement(key, reason)
        if len(rows) == len(file.rows) and texts_count(rows) == texts_count(file.rows):
            return None
        return _Replacement(
            key, reason, replace(file, rows=rows) if len(rows) else None
        )

    def _days(self, tenant: str) -> dict[int, list[ObjectKey]]:
        """Return the keys of pattern files by start of day; other files are ignored."""
        days: dict[int, list[ObjectKey]] = {}
        for text in self._store.list(prefix_of(tenant, "patterns")):
            key = parts_of_key(text)
            if key is None:
                continue
            try:
                start_ns = (date.fromisoformat(key.day) - _EPOCH).days * DAY_NS
            except ValueError:
                continue
            days.setdefault(start_ns, []).append(key)
        return days


def _of_day(tombstones: Tombstones, start_ns: int) -> Tombstones:
    """Return the tombstones that apply to one day.

    The result changes only when more of the day's data is to be removed, not whenever
    the clock advances. The scrubber relies on that to skip days that it found clean.
    """
    end_ns, retention = start_ns + DAY_NS, tombstones.retention
    periods_ns = [retention.period_ns, *(rule.period_ns for rule in retention.streams)]
    expired = [
        each for each in periods_ns if each and end_ns + each <= tombstones.now_ns
    ]
    requests = tombstones.within(start_ns=start_ns, end_ns=end_ns).requests
    if not expired:
        return Tombstones(requests)
    return Tombstones(requests, retention, end_ns + max(expired))


def _write_of(key: ObjectKey) -> tuple[str, int]:
    return key.writer, created_ns_of(key.ulid)


def _successor_of(key: ObjectKey, data: bytes) -> str:
    """Return the key for a rewritten file; a retry after a crash gets the same key."""
    digest = hashlib.sha256(key.text.encode() + data).digest()
    ulid = ulid_of(created_ns_of(key.ulid), digest[:ULID_RANDOM_BYTES])
    return replace(key, ulid=ulid).text
