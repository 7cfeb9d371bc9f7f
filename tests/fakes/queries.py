"""A fake querier that records its requests."""

import asyncio

import numpy as np
import pyarrow as pa

from loki_py.cluster.protocols import WithWarnings
from loki_py.model.labels import LabelSet
from loki_py.model.results import Result, Streams
from loki_py.model.stream_list import StreamList
from loki_py.querier.requests import QueryCost, QueryResponse


class FakeQueries:
    """Returns a fixed stream, or raises `error` if it is set."""

    def __init__(self):
        self.requests = []
        self.error = None
        self.lines = ["one <line>"]
        self.waits = False
        self.cancelled = False

    async def query_range(self, tenant, request):
        self.requests.append((tenant, request))
        if self.waits:
            try:
                await asyncio.Event().wait()
            except asyncio.CancelledError:
                self.cancelled = True
                raise
        if self.error is not None:
            raise self.error
        data = Streams(
            labels=[(("a", "b"),)],
            offsets=np.array([0, len(self.lines)]),
            timestamp_ns=np.arange(len(self.lines)),
            line=pa.array(self.lines, pa.large_string()),
        )
        return QueryResponse(Result(data), QueryCost())

    async def query(self, tenant, request):
        return await self.query_range(tenant, request)

    async def labels(self, tenant, request):
        self.requests.append((tenant, request))
        return WithWarnings(["a"])

    async def label_values(self, tenant, name, request):
        self.requests.append((tenant, request))
        return WithWarnings([name])

    async def series(self, tenant, request):
        self.requests.append((tenant, request))
        return WithWarnings(StreamList.of([LabelSet.of({"a": "b"})]))
