"""A sample has its share of each service and time, wherever the entries are."""

import numpy as np
import pyarrow as pa
import pytest
from fakes.buckets import Bucket
from fakes.scans import batches_of

from loki_py.base.runtime.clock import ManualClock
from loki_py.model.batch import EntryBatch
from loki_py.model.labels import LabelSet
from loki_py.querier.plan.sampling import Sampling
from loki_py.querier.sources.packs import StoreReader
from loki_py.scan.spec import ReadStats, Scan

HOUR = 3_600_000_000_000
START = 472_224 * HOUR
COUNTS = {"large": 60_000, "small": 4_000}
SHARE = 0.1


def entries(span_ns):
    streams = tuple(LabelSet.of({"service_name": name}) for name in COUNTS)
    times = [np.arange(count) * (span_ns // count) for count in COUNTS.values()]
    return EntryBatch(
        streams,
        np.repeat(np.arange(2, dtype=np.uint32), [*COUNTS.values()]),
        START + np.concatenate(times),
        pa.array(np.arange(sum(COUNTS.values()))).cast(pa.large_string()),
        {},
    )


@pytest.mark.parametrize(("hours", "copies"), [(4, 1), (4, 2), (24 * 30, 1)])
async def test_each_service_and_quarter_has_its_share_and_no_entry_is_repeated(
    hours, copies
):
    bucket, span_ns, stats = Bucket(), hours * HOUR, ReadStats()
    for copy in range(copies):
        bucket.flush(entries(span_ns), row_group_bytes=(2 + copy) << 12)
    reader = StoreReader(bucket.store, ManualClock(START))
    scan = Scan((), START, START + span_ns)
    packs = (await reader.select("t", scan)).fragments

    sampling = Sampling(scan.start_ns, scan.end_ns, SHARE, 4)
    batches = batches_of(packs, scan, stats, sampling=sampling)
    reader.close()

    numbers = np.concatenate([each.line.cast(pa.int64()) for each in batches])
    assert len(np.unique(numbers)) == len(numbers)
    edges = np.append(np.arange(4) * 15_000, 60_000 + np.arange(5) * 1_000)
    shares = np.histogram(numbers, edges)[0] / np.diff(edges)
    assert shares == pytest.approx([SHARE] * 8, rel=0.25)
    assert stats.block_rows < 4 * SHARE * copies * sum(COUNTS.values())
