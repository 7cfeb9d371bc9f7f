"""Run a range query in the worker that has its cached results; both ends.

Rendezvous hashing chooses that worker, whichever connection the query came on. The
worker that got the request still checks the caller, and encodes the response.
"""

import asyncio
from collections import Counter
from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import cast

import mmh3

from loki_py.base.runtime.clock import Clock
from loki_py.base.runtime.tasks import supervise
from loki_py.errors import LokiError
from loki_py.model.label_policy import LabelPolicy
from loki_py.querier.meter import Meter, Reading, current_meter
from loki_py.querier.requests import QueryResponse, RangeRequest
from loki_py.querier.service import Querier
from loki_py.querier.sources.catalog import Sources
from loki_py.workers.link import Link, LinkLost
from loki_py.workers.reads import MainSource, View

FORWARDED_MAX = 4
"""While a worker runs this many of our queries, the next one in rank is chosen."""

REPORT_S = 0.25
"""How often the caller learns what a running query has used."""

LIMIT_MAX = 10_000
"""A query for more lines is not forwarded; its result is too large for the cache."""


@dataclass(slots=True)
class PanelRouter:
    """The caller's end; `forward` is a `querier.service.Forward`.

    Attributes:
        links: to the other workers, by their number.
    """

    own_number: int
    links: Mapping[int, Link]
    clock: Clock
    _running: Counter[int] = field(default_factory=Counter)

    async def forward(
        self, tenant: str, request: RangeRequest, sources: Sources
    ) -> QueryResponse | None:
        if request.afresh or request.limit > LIMIT_MAX:
            return None
        key = ascii((tenant, request.query)).encode()
        free = (each for each in self.links if self._running[each] < FORWARDED_MAX)
        number = max((self.own_number, *free), key=lambda each: mmh3.hash(key, each))
        if number == self.own_number:
            return None
        view = cast("MainSource", sources.ingesters[0]).view
        link, meter = self.links[number], current_meter.get() or Meter(self.clock)
        self._running[number] += 1
        try:
            with link.lending(meter) as handle:
                found, reading = await link.proxy(PanelCalls).query_range(
                    tenant, request, sources.policy, view, handle
                )
        except LinkLost:
            return None
        else:
            meter.note_remote(reading)
            return found
        finally:
            self._running[number] -= 1
            meter.end_remote()


@dataclass(frozen=True, slots=True)
class PanelCalls:
    """The other end; its queriers do not forward."""

    link: Link
    queriers: Mapping[View, Querier]
    clock: Clock

    async def query_range(
        self,
        tenant: str,
        request: RangeRequest,
        policy: LabelPolicy,
        view: View,
        meter_handle: int,
    ) -> tuple[QueryResponse, Reading]:
        """Run a query, and keep the caller's meter up to date meanwhile."""
        querier = self.queriers[view].restricted_to(policy)
        current_meter.set(meter := Meter(self.clock))

        remote = self.link.proxy(Meter, meter_handle)

        async def report_forever() -> None:
            while True:
                await asyncio.sleep(REPORT_S)
                remote.note_remote(meter.reading())

        reporting = supervise(report_forever, "query-meter", is_essential=False)
        try:
            return await querier.query_range(tenant, request), meter.reading()
        except LokiError:
            remote.note_remote(meter.reading())
            raise
        finally:
            reporting.cancel()
