"""Answer the surveys of `api.topics` for this process and its workers."""

import asyncio
from collections import defaultdict
from collections.abc import Awaitable, Callable, Iterator
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from heapq import nsmallest
from operator import attrgetter

from loki_py.api import topics
from loki_py.app.base import Base
from loki_py.app.ingester import Ingesters
from loki_py.cluster.status.surveys import Surveys
from loki_py.compaction.service import Compactor
from loki_py.errors import Unavailable
from loki_py.model.query_records import QueryScope
from loki_py.model.tenant_loads import ProcessLoads, TenantLoad
from loki_py.querier.running import RunningQueries

WORKER_S_MAX = 1.5
"""A worker that has not responded by then is left out."""


def serve_surveys(
    surveys: Surveys, base: Base, ingesters: Ingesters, compactor: Compactor | None
) -> None:
    answers = _Answers(base, ingesters)
    surveys.serve(topics.QUERIES, answers.queries)
    surveys.serve(topics.CANCEL, answers.cancel)
    surveys.serve(topics.LOADS, answers.loads)
    if ingesters.own is not None:
        surveys.serve(topics.FLUSH, answers.flush)
    if compactor is not None:
        surveys.serve(topics.COMPACT, partial(topics.compacted, compactor))


@dataclass(frozen=True, slots=True)
class _Answers:
    base: Base
    ingesters: Ingesters

    async def queries(self, scope: QueryScope) -> topics.QueryList:
        running = await self._from_all(lambda each: each.listed(scope))
        return topics.QueryList(
            nsmallest(topics.LISTED_MAX, running, key=attrgetter("began_ns")),
            len(running),
            self.base.history.costliest(scope, topics.LISTED_MAX),
        )

    async def cancel(self, asked: topics.Cancellation) -> list[str]:
        return await self._from_all(lambda each: each.cancel(*asked))

    async def flush(self, _: object) -> str:
        own = self.ingesters.own
        if own is None or not own.is_running:
            raise Unavailable("it is starting or stopping")
        await own.flush()
        return self.base.instance_id

    async def loads(self, asked: topics.LoadsRequest) -> ProcessLoads:
        base, own = self.base, self.ingesters.own
        times = {"start_ns": asked.start_ns, "end_ns": asked.end_ns}
        found = defaultdict[str, TenantLoad](TenantLoad)
        for tenant, rate in self.ingesters.rates.current().items():
            found[tenant].rate_bytes, found[tenant].rate_ratio = rate
        for tenant, sums in base.refusals.amounts.totals(**times).items():
            found[tenant].refused_lines, found[tenant].refused_bytes = sums
        for tenant, sums in base.history.costs.totals(**times).items():
            load = found[tenant]
            load.queries, load.query_ns, load.query_bytes = sums
        if own is not None and own.is_running:
            for tenant in [asked.tenant] if asked.tenant else own.tenants():
                load = found[tenant]
                load.streams, load.streams_ratio = own.stream_count(tenant)
                load.label, load.label_values = own.widest_label(tenant)
                await asyncio.sleep(0)  # pushes need the event loop too
        return ProcessLoads(
            max(base.refusals.amounts.since_ns, base.history.costs.since_ns),
            {n: each for n, each in found.items() if n and asked.tenant in {None, n}},
        )

    async def _from_all[T](
        self, call: Callable[[RunningQueries], Awaitable[list[T]]]
    ) -> list[T]:
        async def from_one(queries: RunningQueries) -> list[T]:
            with suppress(Unavailable, TimeoutError):
                return await asyncio.wait_for(call(queries), WORKER_S_MAX)
            return []

        lists = await asyncio.gather(*map(from_one, self._processes()))
        return [each for one in lists for each in one]

    def _processes(self) -> Iterator[RunningQueries]:
        yield self.base.queries
        for link in self.base.workers.links() if self.base.workers else ():
            yield link.proxy(RunningQueries)
