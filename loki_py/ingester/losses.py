"""The known losses of an ingester: damaged or vanished files, and missing folders.

A damaged file stays for the operator to examine. An empty file `<name>.accepted` beside
it records that its loss was accepted. Thread-safe.
"""

import threading
from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path

from loki_py.base.runtime.logs import logger_of
from loki_py.base.system.durable_files import write_durably
from loki_py.base.system.file_errors import explained
from loki_py.errors import CorruptData, DurabilityFailed
from loki_py.ingester.blocks.store import DAMAGED_SUFFIX, open_file
from loki_py.ingester.expected_files import ExpectedFiles
from loki_py.ingester.wal.replay import MISSING_ENDING, QUARANTINE_FOLDER
from loki_py.model.losses import ANY_TIME, Loss, Span, warnings_about

ACCEPTED_SUFFIX = ".accepted"

_WAY_BACK = "stop the store, restore {} from a backup, and move {} away"
COPY_BACK = "stop the store, copy it back, and start"

log = logger_of("ingester")


def is_accepted(path: Path) -> bool:
    return _marker_of(path).exists()


@dataclass(slots=True)
class LocalLosses:
    """The losses that nobody has accepted.

    Attributes:
        ahead_ns: returns how far ahead of the clock any tenant's entries may be.
    """

    ahead_ns: Callable[[], int]
    _known: tuple[Loss, ...] = ()
    _acceptances: dict[str, Callable[[], object]] = field(default_factory=dict)
    _lock: threading.Lock = field(default_factory=threading.Lock)

    def known(self) -> Sequence[Loss]:
        """Return the losses; the same object until they change."""
        return self._known

    def warnings_of(self, tenant: str, start_ns: int, end_ns: int) -> tuple[str, ...]:
        return warnings_about(
            each for each in self._known if each.touches(tenant, start_ns, end_ns)
        )

    def pushed_before(self, time_ns: int) -> Span:
        """Return the timestamps that entries pushed before this time may have."""
        return Span(end_ns=min(time_ns + self.ahead_ns() + 1, ANY_TIME.end_ns))

    def add(self, losses: Sequence[Loss], accept: Callable[[], object]) -> None:
        """Add losses with one id; `accept` makes the next start disregard them."""
        loss_id = losses[0].id
        log.error("known loss", reason=str(losses[0]))
        with self._lock:
            others = (each for each in self._known if each.id != loss_id)
            self._known, self._acceptances[loss_id] = (*others, *losses), accept

    def add_file(self, path: Path, *, is_new: bool = False) -> None:
        """Add a damaged block file, or damaged bytes of the WAL. Blocking.

        Args:
            is_new: whether an earlier acceptance is void, as more damage was found.
        """
        if is_new:
            with suppress(OSError):
                _marker_of(path).unlink()
        elif is_accepted(path):
            return
        cause = f"unreadable bytes of the WAL are in {path.name}"
        original = f"wal/{path.name.partition('-')[0]}.wal"
        folder = f"wal/{QUARANTINE_FOLDER}"
        if path.name.endswith(MISSING_ENDING):
            cause = f"the end of {original} is missing"
        spans = {"": ANY_TIME}
        with suppress(OSError):
            spans = {"": self.pushed_before(path.stat().st_mtime_ns)}
        if path.suffix == DAMAGED_SUFFIX:
            cause = f"the block file {path.name} cannot be read"
            original, folder = f"blocks/{path.stem}", "blocks"
            with suppress(CorruptData, OSError):
                spans = dict(_damaged_parts_of(path)) or spans
        way_back = _WAY_BACK.format(original, f"{folder}/{path.name}")
        losses = [Loss(path.name, cause, way_back, *each) for each in spans.items()]
        self.add(losses, partial(write_durably, _marker_of(path), []))

    def add_vanished(
        self, expected: ExpectedFiles, present: Sequence[str], now_ns: int
    ) -> None:
        """Add one loss for all vanished files of a kind, at a start. Blocking.

        Args:
            present: the files that are expected from now on.

        Raises: OSError.
        """
        if vanished := expected.renew(present):
            first = expected.path_of(vanished[0])
            cause, span = f"{first} has vanished", self.pushed_before(now_ns)
            if more := len(vanished) - 1:
                cause += f", with {more} more that `loki-py verify` names"
            loss = Loss(first.name, cause, COPY_BACK, span=span)
            self.add([loss], partial(expected.discard, vanished))

    def accept(self, losses: Sequence[Loss]) -> None:
        """End losses that `known` has returned, unless they were found anew. Blocking.

        Raises: DurabilityFailed.
        """
        for loss_id in dict.fromkeys(each.id for each in losses):
            with self._lock:
                own = [each for each in self._known if each.id == loss_id]
                if not (own and any(each is own[0] for each in losses)):
                    continue
                try:
                    self._acceptances[loss_id]()
                except OSError as error:
                    why = f"the loss is not accepted: {explained(error)}"
                    raise DurabilityFailed(why) from error
                self._known = tuple(each for each in self._known if each.id != loss_id)


def _damaged_parts_of(path: Path) -> Iterator[tuple[str, Span]]:
    """Yield each tenant with a damaged block. Raises: CorruptData, OSError."""
    file = open_file(path).file
    for tenant in file.tenants:
        if not file.is_intact(tenant):
            extent = file.extent(tenant)
            yield tenant, Span(extent.min_ns, extent.max_ns + 1)


def _marker_of(path: Path) -> Path:
    return path.with_name(path.name + ACCEPTED_SUFFIX)
