"""What the compactor removes from the object store for good.

Queries omit expired entries as soon as the clock says so, and show them again if the
clock was wrong. Removal cannot be undone, so here a clock that jumps ahead is ignored.

Blocking.
"""

import os
from collections import Counter
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from itertools import pairwise
from pathlib import Path
from shutil import disk_usage
from typing import TypeAlias
from urllib.parse import unquote

import polars as pl

from loki_py.config.limits import Overrides
from loki_py.config.units import DAY_NS
from loki_py.deletion.requests import DeleteRequest, RequestState
from loki_py.deletion.retention import retention_of
from loki_py.deletion.store import DeleteStore
from loki_py.errors import CorruptData, ObjectNotFound
from loki_py.index.files import decode_index_file
from loki_py.model.object_keys import prefix_of
from loki_py.model.removals import FOR_EVER, Retention
from loki_py.runtime.clock import Clock
from loki_py.runtime.logs import logger_of
from loki_py.storage.abc import ObjectStore

Held: TypeAlias = Mapping[int, int]
"""Bytes of packs by the day of their newest entry, counted from 1970."""

_log = logger_of("deletion")


@dataclass(frozen=True, slots=True)
class DiskShare:
    """The share of its disk that a single process may use.

    Attributes:
        most: the share, above 0 and up to 1.
        folder: where everything is.
        packs: the folder of the object store.
    """

    most: float
    folder: Path
    packs: Path

    def packs_bytes_max(self) -> int:
        """Return what is left for packs beside everything else in the folder."""
        other = 0
        for parent, _, names in os.walk(self.folder):
            for name in () if Path(parent).is_relative_to(self.packs) else names:
                with suppress(FileNotFoundError):  # deleted since it was listed
                    other += Path(parent, name).stat().st_size
        return max(int(disk_usage(self.folder).total * self.most) - other, 0)


def first_day_kept(held: Held, bytes_max: int) -> int | None:
    """Return the first day that may stay, None if all may.

    The newest day stays whatever it holds.
    """
    left, first = sum(held.values()), None
    for day, following in pairwise(sorted(held)):
        if left <= bytes_max:
            break
        left -= held[day]
        first = following
    return first


@dataclass(slots=True)
class Quotas:
    """Keeps tenants and the disk below their limits by deleting the oldest whole days.

    It makes ordinary delete requests, so that all processes omit the same entries. A
    processed request is cancelled after a day, so that old lines can be pushed again.

    Attributes:
        share: None for no limit.
        on_removed: called with the name of the limit whenever days are deleted.
    """

    store: ObjectStore
    requests: DeleteStore
    overrides: Overrides
    clock: Clock
    share: DiskShare | None
    on_removed: Callable[[str], None]
    _files: dict[str, tuple[tuple[str, ...], Held]] = field(default_factory=dict)
    _first: int | None = None
    _asked: set[str] = field(default_factory=set)

    def enforce(self, tenant: str) -> None:
        """Delete the oldest days of the tenant if there is too much.

        The disk is measured once per round of all tenants.

        Raises: DataUnreadable, Unavailable.
        """
        limit = self.overrides.limits_of(tenant).retention_bytes
        if limit:
            self._remove(
                tenant, first_day_kept(self._held(tenant), limit), "retention_bytes"
            )
        if self.share is None:
            return
        if not self._asked or tenant in self._asked:
            self._asked.clear()
            self._first = first_day_kept(
                self._held_by_all(), self.share.packs_bytes_max()
            )
        self._asked.add(tenant)
        if self._first and any(day < self._first for day in self._held(tenant)):
            self._remove(tenant, self._first, "disk_share_max")

    def _remove(self, tenant: str, first: int | None, why: str) -> None:
        if first is None:
            return
        self.requests.create(
            tenant,
            "{}",
            start_ns=0,
            end_ns=first * DAY_NS,
            now_ns=self.clock.now_ns(),
            by=why,
        )
        self.on_removed(why)
        _log.warning("oldest days are removed", tenant=tenant, limit=why)

    def _gone_before(self, tenant: str) -> int:
        """Return the first day that is not being deleted; cancel finished requests."""
        found = 0
        for each in self.requests.list(tenant):
            request, now_ns = each.request, self.clock.now_ns()
            if not request.by:
                continue
            found = max(found, request.end_ns // DAY_NS)
            is_over = now_ns - request.created_ns > DAY_NS
            if each.state is RequestState.PROCESSED and is_over:
                self.requests.mark(tenant, request.id, RequestState.CANCELLED)
        return found

    def _held_by_all(self) -> Held:
        total: Counter[int] = Counter()
        for folder in self.store.folders(""):
            total.update(self._held(unquote(folder)))
        return total

    def _held(self, tenant: str) -> Held:
        """Return the tenant's bytes by day, without days that are being deleted."""
        prefix = prefix_of(tenant, "index")
        files = {
            key: self._files.get(key) or self._read(key)
            for key in self.store.list(prefix)
        }
        for key in [key for key in self._files if key.startswith(prefix)]:
            del self._files[key]
        self._files |= files
        replaced = {old for replaces, _ in files.values() for old in replaces}
        total: Counter[int] = Counter()
        for key, (_, held) in files.items():
            if key not in replaced:
                total.update(held)
        gone = self._gone_before(tenant)
        return {day: size for day, size in total.items() if day >= gone}

    def _read(self, key: str) -> tuple[tuple[str, ...], Held]:
        try:
            file = decode_index_file(self.store.get(key))
        except (CorruptData, ObjectNotFound):
            return (), {}
        newest = dict(file.chunks.group_by("pack").agg(pl.col("through").max()).rows())
        held: Counter[int] = Counter()
        for number, pack in enumerate(file.packs):
            held[newest.get(number, 0) // DAY_NS] += pack.object_bytes
        return file.replaces, held


REMOVES = "filter-and-delete"
"""The only deletion mode in which requests remove anything from the store."""

JUMP_NS_MAX = 3_600_000_000_000
"""How far the wall clock may jump ahead of the monotonic clock and still be trusted."""


@dataclass(frozen=True, slots=True)
class Due:
    """What is due of one tenant.

    Attributes:
        requests: those that can not be cancelled any more, the oldest first.
        through_ns: until when they were made.
        retention, now_ns: entries that are expired at this moment go too.
    """

    requests: tuple[DeleteRequest, ...] = ()
    through_ns: int = 0
    retention: Retention = FOR_EVER
    now_ns: int = 0


@dataclass(slots=True)
class DueRemovals:
    """Answers for all tenants; a request is due when it is older than `cancel_ns`."""

    store: DeleteStore
    overrides: Overrides
    clock: Clock
    cancel_ns: int
    quotas: Quotas
    _ahead_ns: int = 0

    def __post_init__(self) -> None:
        self._ahead_ns = self.clock.now_ns() - self.clock.monotonic_ns() + JUMP_NS_MAX

    def of(self, tenant: str, at_ns: int) -> Due:
        """Return what is due; what expires after `at_ns` can wait.

        Raises: DataUnreadable, Unavailable.
        """
        limits = self.overrides.limits_of(tenant)
        now_ns = min(self.clock.now_ns(), self.clock.monotonic_ns() + self._ahead_ns)
        self.quotas.enforce(tenant)
        removes = limits.deletion_mode == REMOVES
        through_ns = now_ns - self.cancel_ns
        due = tuple(
            each.request
            for each in self.store.list(tenant)
            if each.request.by or (removes and each.request.created_ns <= through_ns)
        )
        retention = retention_of(limits)
        expired_ns = 0 if retention == FOR_EVER else min(at_ns, now_ns)
        return Due(due, through_ns if removes else 0, retention, expired_ns)

    def carried_out(self, tenant: str, request_ids: Sequence[str]) -> None:
        """Mark requests as processed."""
        states = {each.request.id: each.state for each in self.store.list(tenant)}
        for request_id in request_ids:
            if states.get(request_id) is RequestState.RECEIVED:
                self.store.mark(tenant, request_id, RequestState.PROCESSED)
