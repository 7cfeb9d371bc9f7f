"""Send a tenant's pushes of one group to the ingesters as one batch.

Owns the tasks that wait for the ingesters. Used on one event loop.
"""

import asyncio
from bisect import bisect
from collections.abc import Sequence
from typing import NamedTuple

from loki_py.base.runtime.tasks import Tasks, settle
from loki_py.cluster.protocols import Discard, EntrySink, PushResult
from loki_py.distributor.preparation import Prepared
from loki_py.errors import LokiError
from loki_py.model.labels import LabelSet


class IngesterRefusals(NamedTuple):
    """The ingesters' errors and discards for one push; discards refer to `streams`."""

    errors: list[LokiError]
    discards: list[Discard]
    streams: Sequence[LabelSet]


class _Write(NamedTuple):
    push: Prepared
    done: "asyncio.Future[IngesterRefusals]"


class GroupedWrites:
    """Joins the pushes that are submitted during one iteration of the event loop."""

    def __init__(self, sink: EntrySink) -> None:
        self._sink = sink
        self._runs: dict[str, list[list[_Write]]] = {}
        self._tasks = Tasks()

    def store(self, tenant: str, push: Prepared) -> "asyncio.Future[IngesterRefusals]":
        """Store a non-empty push; the future completes once its entries are durable.

        Awaiting it raises what the sink raises.
        """
        loop = asyncio.get_running_loop()
        if not self._runs:
            loop.call_soon(self._send_all)
        write = _Write(push, loop.create_future())
        runs = self._runs.setdefault(tenant, [])
        if runs and push.follows(runs[-1][-1].push):
            runs[-1].append(write)
        else:
            runs.append([write])
        return write.done

    def _send_all(self) -> None:
        waiting, self._runs = self._runs, {}
        for tenant, runs in waiting.items():
            for run in runs:
                self._tasks.start(self._send(tenant, run))

    async def _send(self, tenant: str, run: Sequence[_Write]) -> None:
        pushes = [write.push for write in run]
        try:
            batch = pushes[0].joined.batch_of(
                pushes[0].position, pushes[-1].position + 1
            )
            response = await self._sink.push(tenant, batch)
            results = _refused_of(response, pushes, batch.streams)
        except Exception as error:  # noqa: BLE001  # re-raised by the waiting pushes
            for write in run:
                settle(write.done, error)
            return
        for write, refused in zip(run, results, strict=True):
            settle(write.done, refused)


def _refused_of(
    response: PushResult, pushes: Sequence[Prepared], streams: Sequence[LabelSet]
) -> list[IngesterRefusals]:
    """Assign each error and discard of a response to the push that has its stream."""
    edges = pushes[0].joined.stream_edges
    starts = [edges[push.position] - edges[pushes[0].position] for push in pushes]
    results = [IngesterRefusals([], [], streams) for _ in pushes]
    for stream, error in response.rejected.items():
        results[bisect(starts, stream) - 1].errors.append(error)
    for discard in response.discards:
        results[bisect(starts, max(discard.stream, 0)) - 1].discards.append(discard)
    return results
