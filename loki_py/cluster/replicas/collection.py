"""Collect the responses of one read, until it is complete or cannot become so.

A read that gets its responses in time makes no other call. Otherwise it looks up the
claims of the holders that it lacks, while the calls go on. Used on one event loop.
"""

import asyncio
from collections.abc import Awaitable, Callable, Collection, Iterable, Mapping, Sequence
from dataclasses import KW_ONLY, dataclass, field, replace
from typing import Any, Protocol

from loki_py.errors import EntriesMissing, LokiError, RequestRejected
from loki_py.holders.affected import Affected, affected_by
from loki_py.holders.claims.desc import Claims
from loki_py.holders.desc import Key, Tenure
from loki_py.holders.read_quorum import ReadOutcome, ReadSet, ReadTracker
from loki_py.ring.desc import InstanceDesc

SPARE_S = 0.05
"""How long to wait before calling the ingesters that were not needed at first."""

REFRESH_SPARE_S = 0.25
"""The same for a refresh. An ingester that it has not read before cannot tell what has
changed, so the whole query would be evaluated, just when members are busy."""

OVERDUE_S = 1.0
"""After this long without any response, the claims of silent ingesters are looked up.

Calls to a machine without power fail only at their deadline.
"""


class ClaimSource(Protocol):
    """The claims of all holders."""

    async def claims_of(
        self, known: ReadSet, wanted: Collection[Key]
    ) -> Mapping[Tenure, Claims]:
        """Return the claims of some holders, as they are after the call began.

        A holder that claims everything is left out. All are, if the claims cannot be
        read, or if there are holders that `known` does not describe.
        """
        ...


@dataclass(slots=True)
class Collector[T]:
    """The calls of one read; their outcome is in `tracker`.

    Attributes:
        losses_in: returns what a response says that its ingester has lost, or "".
        tenant, end_ns: the read needs that tenant's entries before this timestamp.
        accepts_loss: whether to wait for all responses of a read that is lost.
        spare_s: how long to wait for a slow ingester that the read can do without.
    """

    tracker: ReadTracker
    call: Callable[[InstanceDesc], Awaitable[T]]
    _: KW_ONLY
    claims: ClaimSource
    losses_in: Callable[[T], str]
    tenant: str
    end_ns: int
    accepts_loss: bool
    spare_s: float
    _running: dict[asyncio.Future[T], str] = field(default_factory=dict)
    _found: dict[str, T] = field(default_factory=dict)
    _lookup: asyncio.Future[Mapping[Tenure, Claims]] | None = None
    _looked_up: set[Tenure] = field(default_factory=set)
    _known: dict[Tenure, Claims] = field(default_factory=dict)

    async def collect(
        self, spare: Sequence[InstanceDesc], *, wait_for_all: bool
    ) -> dict[str, T]:
        """Return the responses, by instance.

        Args:
            spare: the instances to call only if others fail or are slow.
            wait_for_all: whether a complete read waits briefly for further responses.

        Raises: RequestRejected if an instance refuses the request.
        """
        running = self._running
        found = self._found
        try:
            self._begin(each for each in self.tracker.pending() if each not in spare)
            await self._wait(spare)
            is_complete = self.tracker.outcome is ReadOutcome.COMPLETE
            if wait_for_all and running and is_complete:
                done, _ = await asyncio.wait(running, timeout=self.spare_s)
                found |= {running[t]: t.result() for t in done if not t.exception()}
            return found
        finally:
            unfinished = self._unfinished()
            for task in unfinished:
                task.cancel()
            await asyncio.gather(*unfinished, return_exceptions=True)

    def affected(self) -> Affected | None:
        """Return from when on the failures so far affect the tenant, if they do."""
        tracker = self.tracker
        tenant = self.tenant
        pending = {each.instance_id for each in tracker.pending()}
        own = {
            tenure: {tenant: claims[tenant]} if tenant in claims else {}
            for tenure, claims in self._known.items()
        }
        found = affected_by(
            replace(tracker, responded=tracker.responded | pending), own
        )
        return found if found and found.absent else None

    async def _wait(self, spare: Sequence[InstanceDesc]) -> None:
        """Each round ends a call or a lookup, or is one of two that time out."""
        is_overdue = False
        while (outcome := self.tracker.outcome) is not ReadOutcome.COMPLETE:
            is_lost = outcome is ReadOutcome.LOST
            if self._lookup is None and (is_lost or is_overdue):
                self._look_up(with_silent=is_overdue and self._are_few_silent())
            is_futile = is_lost and not self.accepts_loss
            if self._lookup is None and (is_futile or not self._running):
                return
            timeout_s = None if is_overdue else OVERDUE_S
            done, _ = await asyncio.wait(
                self._unfinished(),
                timeout=self.spare_s if spare else timeout_s,
                return_when=asyncio.FIRST_COMPLETED,
            )
            is_overdue |= not done and not spare
            failures_count = len(self.tracker.failed)
            for task in done:
                self._record(task)
            if not done or len(self.tracker.failed) > failures_count:
                self._begin(spare)
                spare = ()

    def _unfinished(self) -> list[asyncio.Future[Any]]:
        return [*self._running, *([self._lookup] if self._lookup else ())]

    def _begin(self, instances: Iterable[InstanceDesc]) -> None:
        for each in instances:
            self._running[asyncio.ensure_future(self.call(each))] = each.instance_id

    def _are_few_silent(self) -> bool:
        """If most are, we are probably overloaded, and a lookup only adds to that."""
        return len(self._running) <= len(self._found) + 1

    def _look_up(self, *, with_silent: bool) -> None:
        absent = self.tracker.absent(with_silent=with_silent)
        if wanted := [key for key in absent if key.tenure not in self._looked_up]:
            self._looked_up.update(key.tenure for key in wanted)
            lookup = self.claims.claims_of(self.tracker.instances, wanted)
            self._lookup = asyncio.ensure_future(lookup)

    def _record(self, task: asyncio.Future[Any]) -> None:
        if task is self._lookup:
            self._lookup = None
            self._known |= task.result()
            self.tracker.clear(task.result(), self.tenant, self.end_ns)
            return
        name = self._running.pop(task)
        try:
            self._found[name] = task.result()
        except RequestRejected:
            raise
        except LokiError as error:
            self.tracker.fail(name, error)
        else:
            if losses := self.losses_in(self._found[name]):
                self.tracker.fail(name, EntriesMissing(losses))
            else:
                self.tracker.succeed(name)
