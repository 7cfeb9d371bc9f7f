"""Remote reads of one tenant leave threads and scheduler slots for other tenants."""

import asyncio
import threading
from dataclasses import dataclass, field

import numpy as np
import pyarrow as pa
from fakes.served import served_leaves

from loki_py.cluster.replicas.serving import READS_MAX, ReadCalls, Session
from loki_py.model.batch import EntryBatch
from loki_py.model.labels import LabelSet
from loki_py.scan.fragments import BatchFragment
from loki_py.scan.spec import Scan
from loki_py.wire import messages as wire
from loki_py.wire.messages import decode_message

STREAMS = [LabelSet.of({"app": "a"})]
LINE = pa.array(["line"], pa.large_string())
BATCH = EntryBatch(STREAMS, np.zeros(1, np.uint32), np.zeros(1, np.int64), LINE)


@dataclass(frozen=True, slots=True)
class Slow(BatchFragment):
    """A fragment whose read blocks until `may_end` is set."""

    may_end: threading.Event = field(default_factory=threading.Event)

    def read(self, columns, stats):
        self.may_end.wait(30)
        return BatchFragment.read(self, columns, stats)


async def test_slow_reads_of_one_tenant_do_not_delay_another_tenant():
    calls = ReadCalls(None, leaves=served_leaves())
    slow = Slow(BATCH)

    async def count_rows(tenant, fragment):
        session = calls.open(Session(tenant, Scan((), 0, 9), [fragment], STREAMS))
        request = wire.DigestsRequest(tenant, session, 0)
        response, _ = decode_message(
            await calls.digests(request, None), wire.DigestsResponse
        )
        return response.rows

    many = [asyncio.create_task(count_rows("a", slow)) for _ in range(2 * READS_MAX)]
    await asyncio.sleep(0)

    assert await asyncio.wait_for(count_rows("b", BatchFragment(BATCH)), 10) == 1
    assert not any(task.done() for task in many)
    slow.may_end.set()
    assert await asyncio.gather(*many) == [1] * len(many)
    calls.close()
