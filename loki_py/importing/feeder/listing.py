"""List the sources periodically, and import objects that events missed. Owns a task."""

import asyncio
from collections import Counter
from collections.abc import Callable
from dataclasses import dataclass, field
from functools import partial
from itertools import islice

import numpy as np

from loki_py.base.runtime.clock import Clock
from loki_py.base.runtime.logs import logger_of
from loki_py.base.runtime.tasks import TaskService, in_own_thread
from loki_py.base.time_units import NS_PER_S
from loki_py.errors import LokiError
from loki_py.importing.feeder.events import ObjectRef
from loki_py.importing.feeder.ledger import DIGEST_CHARS, Ledger, receipt_of
from loki_py.importing.feeder.reader import ObjectOutcome
from loki_py.importing.feeder.routing import Prefix
from loki_py.importing.feeder.service import Feeder

RECEIPTS_MAX = 1_000_000
"""Maximum receipts held in memory during a listing (32 MB); each further receipt is
looked up with extra requests."""

RETRY_NS = 60 * NS_PER_S
"""A listing with a failure is repeated after this time at the latest."""

TICK_S = 1.0

_log = logger_of("feeder")


@dataclass(slots=True)
class PrefixListing:
    """The running or last listing of a prefix.

    Attributes:
        listed: the number of listed objects that match a configured source.
        outcomes: counts of import outcomes, for the listed objects that had no receipt.
    """

    started_ns: int
    is_running: bool = True
    listed: int = 0
    outcomes: Counter[ObjectOutcome] = field(default_factory=Counter)
    error: str = ""


class _Receipts:
    """A prefix's receipts at the start of a listing, each marked once it is seen."""

    def __init__(self, ledger: Ledger, prefix: Prefix) -> None:
        self._ledger, self._prefix = ledger, prefix
        first = islice(ledger.receipts(prefix), RECEIPTS_MAX)
        self._sorted = np.sort(np.fromiter(first, f"S{DIGEST_CHARS}"))
        self._is_seen = np.zeros(len(self._sorted), np.bool_)

    def mark_seen(self, ref: ObjectRef, etag: str) -> bool:
        """Return whether this version has a receipt, and mark it as seen."""
        receipt = receipt_of(ref, etag).encode()
        at = int(self._sorted.searchsorted(receipt))
        if at == len(self._sorted) or self._sorted[at] != receipt:
            return False
        self._is_seen[at] = True
        return True

    def remove_unseen(self) -> None:
        """After a full listing, remove the receipts of deleted or replaced objects."""
        for at in np.flatnonzero(~self._is_seen):
            self._ledger.remove_receipt(self._prefix, self._sorted[at].decode())


class Lister(TaskService):
    """Lists each prefix at the start, and then every `interval_ns`; 0 is never.

    Args:
        owns: returns whether this process, rather than another feeder of the cluster,
            lists a prefix. A listing ends with the page in which that has changed.
    """

    is_essential = False

    def __init__(
        self,
        feeder: Feeder,
        clock: Clock,
        interval_ns: int,
        owns: Callable[[str], bool] = lambda _: True,
    ) -> None:
        self._feeder, self._clock = feeder, clock
        self._interval_ns, self._owns = interval_ns, owns
        self.listings: dict[Prefix, PrefixListing] = {}

    async def _run(self) -> None:
        due_ns = dict.fromkeys(self._feeder.router.prefixes, 0)
        while self._interval_ns:
            for prefix, at_ns in due_ns.items():
                if at_ns <= self._clock.monotonic_ns() and self._owns(str(prefix)):
                    listing, pause_ns = await self.run_once(prefix), self._interval_ns
                    if listing.error or listing.outcomes[ObjectOutcome.FAILED]:
                        pause_ns = min(pause_ns, RETRY_NS)
                    if self._owns(str(prefix)):  # otherwise it may be unfinished
                        due_ns[prefix] = self._clock.monotonic_ns() + pause_ns
            await asyncio.sleep(TICK_S)

    async def run_once(self, prefix: Prefix) -> PrefixListing:
        """Import the objects of a prefix that have no receipt."""
        listing = self.listings[prefix] = PrefixListing(self._clock.now_ns())
        try:
            await self._list(prefix, listing)
            await self._feeder.count_quarantined()
        except Exception as error:  # noqa: BLE001  # the next listing may succeed
            listing.error = str(error)
            self._feeder.metrics.errors.labels("list").inc()
            report = _log.warning if isinstance(error, LokiError) else _log.exception
            report("listing failed", prefix=str(prefix), error=listing.error)
        listing.is_running = False
        return listing

    async def _list(self, prefix: Prefix, listing: PrefixListing) -> None:
        feeder, name = self._feeder, "feeder-list"
        load = partial(_Receipts, feeder.ledger, prefix)
        receipts = await in_own_thread(load, name=name)

        pages = feeder.buckets[prefix.bucket].pages_of(prefix.prefix)

        def new_objects() -> list[ObjectRef] | None:
            """Return those of the next page; None after the last page."""
            if (page := next(pages, None)) is None:
                return None
            etags = {ObjectRef(prefix.bucket, each.key): each.etag for each in page}
            routes = {ref: feeder.router.route_of(ref) for ref in etags}
            own = [ref for ref, r in routes.items() if r and r.prefix == prefix]
            listing.listed += len(own)
            return [ref for ref in own if not receipts.mark_seen(ref, etags[ref])]

        while (refs := await in_own_thread(new_objects, name=name)) is not None:
            listing.outcomes += await feeder.feed(refs)
            if not self._owns(str(prefix)):
                _log.info("listing is left to another feeder", prefix=str(prefix))
                return
        if gone := listing.outcomes[ObjectOutcome.GONE]:
            _log.warning(
                "listed objects were not found: they were deleted meanwhile, or on "
                "Azure or GCS their names start or end with a slash",
                prefix=str(prefix),
                count=gone,
            )
        await in_own_thread(receipts.remove_unseen, name=name)
