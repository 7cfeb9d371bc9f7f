"""Two stores with the same entries: one with shapes, and an oracle without."""

from contextlib import ExitStack
from dataclasses import replace

from fakes.flushes import flush
from fakes.memory_store import MemoryStore
from fakes.sums import points_of

from loki_py.base.runtime.clock import ManualClock
from loki_py.config.limits import Limits, StaticOverrides
from loki_py.errors import QueryInvalid
from loki_py.model.results import Streams
from loki_py.querier.exec.executor import QueryExecutor
from loki_py.querier.requests import RangeRequest
from loki_py.querier.service import Querier
from loki_py.querier.sources.catalog import Sources
from loki_py.querier.sources.packs import StoreReader
from loki_py.scan.spec import ReadStats

S = 10**9
START = 472_220 * 3_600 * S


class Stores(ExitStack):
    def __init__(self):
        super().__init__()
        self.shaped, self.plain = MemoryStore(), MemoryStore()
        self.queriers = [*map(self._querier, (self.shaped, self.plain))]

    def _querier(self, store):
        clock = ManualClock(START + 3_600 * S)
        reader = StoreReader(store, clock)
        executor = QueryExecutor(threads_count=2, concurrent_max=1, outstanding_max=1)
        self.callback(reader.close)
        self.callback(executor.close)
        return Querier(Sources([], reader), executor, StaticOverrides(Limits()), clock)

    def flush(self, rows, **how):
        flush(self.shaped, rows, now_ns=START, **how)
        flush(self.plain, rows, now_ns=START, shaper=None, **how)

    def flush_lines(self, lines, **how):
        numbered = enumerate(lines, START + 1)
        self.flush([({"app": "a"}, *each) for each in numbered], **how)

    async def compare(self, query, **options):
        """Assert that both stores give the same result; return the cost with shapes."""
        request = RangeRequest(query, START, START + 60 * S, 30 * S, 100)
        request = replace(request, **options)
        (found, read), (expected, _) = [
            await outcome_of(q, request) for q in self.queriers
        ]
        assert found == expected, request
        return read


async def outcome_of(querier, request):
    try:
        response = await querier.query_range("t", request)
    except QueryInvalid as error:
        # Which failing line is named depends on how the rows are divided into tasks.
        return str(error).partition(":")[0], ReadStats()
    data, read = response.result.data, response.cost.read
    if isinstance(data, Streams):
        columns = data.offsets, data.timestamp_ns, data.line
        return ([*data.labels], [each.tolist() for each in columns]), read
    return repr(points_of(data)), read  # as text, so that NaN equals NaN
