"""Track a push from its arrival to its response: its parts, and their results.

A push of a group has one part, and a large push has several. Used on one event loop.
"""

import asyncio
from collections import Counter, deque
from collections.abc import Sequence
from dataclasses import replace

from loki_py.cluster.protocols import STORED, TOO_FAR_BEHIND, PushResult
from loki_py.distributor.group_work import Push
from loki_py.distributor.metrics import DistributorMetrics
from loki_py.distributor.preparation import Prepared
from loki_py.distributor.rate_limits import Charge
from loki_py.distributor.refusals import Refusals
from loki_py.distributor.sender import Sender
from loki_py.errors import RequestRejected, Unavailable
from loki_py.model.batch import EntryBatch

type PartResult = tuple[Prepared, PushResult]
"""A part and its result, whose positions refer to the label sets of its `joined`."""


class PendingPush:
    """A push whose client waits.

    Attributes:
        done: gets the results of the parts, or an error. It is cancelled if the client
            leaves. Each step skips the pushes that are done.
        unwritten: the parts that have no result yet; the first one has entries.
    """

    __slots__ = ("_results", "done", "push", "unwritten")

    def __init__(self, push: Push) -> None:
        self.push = push
        self.done: asyncio.Future[Sequence[PartResult]] = asyncio.Future()
        self.unwritten: deque[Prepared] = deque()
        self._results: list[PartResult] = []

    def note_prepared(self, parts: Sequence[Prepared]) -> None:
        """Record the parts; a push without a valid entry is then done."""
        self.unwritten += parts
        self._advance()

    def charge(self) -> Charge:
        """Return what the prepared push takes from its tenant's rate."""
        entries_count = size_bytes = 0
        for part in self.unwritten:
            entries_count += part.entries_count
            size_bytes += part.size_bytes
        source = self.push.source
        return Charge(
            self.push.sender.tenant,
            entries_count,
            size_bytes,
            streams_count=self.unwritten[0].streams_count,
            body=None if isinstance(source, EntryBatch) else source.key,
        )

    def busiest_stream(self) -> str:
        return self.unwritten[0].busiest_stream()

    def note_written(self, result: PushResult) -> None:
        """Record the result of the first unwritten part."""
        self._results.append((self.unwritten.popleft(), result))
        if result.rejected and _server_error_of(result):
            self.unwritten.clear()  # the client will send all of it again
        self._advance()

    def fail(self, error: Exception) -> None:
        if not self.done.done():
            self.done.set_exception(error)

    def _advance(self) -> None:
        while self.unwritten and not self.unwritten[0].entries_count:
            self._results.append((self.unwritten.popleft(), STORED))
        if not self.unwritten and not self.done.done():
            self.done.set_result(self._results)


def unanswered(pushes: Sequence[PendingPush]) -> list[PendingPush]:
    return [pending for pending in pushes if not pending.done.done()]


def check_results(
    results: Sequence[PartResult], sender: Sender, metrics: DistributorMetrics
) -> None:
    """Count what was stored and discarded, and raise the push's error, if any.

    A server error takes precedence over refusals, because the client can retry it.
    """
    is_refused, stored_bytes = False, 0
    for part, result in results:
        stored_bytes += part.size_bytes
        if part.refusals or result.rejected:
            is_refused = True
        if result.rejected:
            streams = part.joined.batch.streams
            discards = [
                (replace(each, example=streams[each.stream].text), "")
                for each in result.discards
            ]
            metrics.discarded(sender, discards)
            if error := _server_error_of(result):
                raise error
            stored_bytes -= min(sum(e.bytes for e in result.discards), part.size_bytes)
    metrics.accepted(sender.tenant, stored_bytes)
    if is_refused and (refusal := _refusal_of(results)):
        raise refusal


def _server_error_of(result: PushResult) -> Unavailable | None:
    for error in result.rejected.values():
        if not isinstance(error, RequestRejected):
            return error if isinstance(error, Unavailable) else Unavailable(str(error))
    return None


def _refusal_of(results: Sequence[PartResult]) -> RequestRejected | None:
    """Return the error for what we and the ingesters refused of a push.

    The ingesters' messages take precedence, and among them an exceeded limit (429).
    """
    own = Refusals()
    theirs = Refusals()
    late = Counter[str]()
    rejected = [error for _, result in results for error in result.rejected.values()]
    status = max(
        (e.status for e in rejected if isinstance(e, RequestRejected)), default=0
    )
    for each in rejected:
        theirs.say(str(each), status=status)
    for part, result in results:
        own.add(part.refusals or Refusals())
        for discard in result.discards:
            theirs.discards.append((discard, ""))
            if discard.reason == TOO_FAR_BEHIND:
                labels = part.joined.batch.streams[discard.stream]
                late[labels.text] += discard.entries_count
    if error := theirs.error() or own.error():
        sent_count = sum(part.entries_count for part, _ in results)
        error.entries_refused = own.entries_count + theirs.entries_count
        error.entries_stored = max(sent_count - theirs.entries_count, 0)
        error.reasons = frozenset(d.reason for d, _ in own.discards + theirs.discards)
        error.late_streams = tuple(late.items())
    return error
