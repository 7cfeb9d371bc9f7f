"""A query loads only the index files of the days that can affect it."""

import pytest
from fakes.buckets import Bucket
from fakes.memory_store import MemoryStore
from fakes.rigs.stored_entries import NOW, STREAMS, S, entries, lines_of, scan

from loki_py.base.encoding.ulid import ulid_of
from loki_py.base.runtime.clock import ManualClock
from loki_py.base.time_units import DAY_NS
from loki_py.errors import NotReady
from loki_py.model.object_keys import index_key
from loki_py.querier.sources import index as reader_module
from loki_py.querier.sources.packs import StoreReader

DAYS = 60
DAY_S = DAY_NS // S


class CountedStore(MemoryStore):
    """Records which index files are fetched."""

    def __init__(self):
        super().__init__()
        self.fetched = []

    def get(self, key):
        self.fetched += [key] if "/index/" in key else []
        return super().get(key)


@pytest.fixture
def bucket():
    """A bucket with one entry per day up to today, each flushed on its own day."""
    bucket = Bucket()
    bucket.store = CountedStore()
    for day in range(1 - DAYS, 1):
        flush(bucket, entries(1, start=day * DAY_S, streams=STREAMS[:1]), day)
    bucket.store.fetched.clear()
    return bucket


def flush(bucket, batch, day):
    """Flush the batch, and date its index file `day` days from today."""
    key, data = bucket.flush(batch)
    bucket.store.delete(key)
    written_ns = NOW + day * DAY_NS
    ulid = ulid_of(written_ns, bucket.serial.to_bytes(10, "big"))
    key = index_key("t", now_ns=written_ns, ulid=ulid, writer="i-0")
    bucket.store.put(key, data)


@pytest.fixture
def reader(bucket):
    reader = StoreReader(bucket.store, ManualClock(NOW))
    yield reader
    reader.close()


async def test_read_of_the_last_hour_fetches_the_index_files_of_only_two_days(
    bucket, reader
):
    found = await reader.select("t", scan(start=-3600))

    assert len(found.fragments) == 1
    assert len(bucket.store.fetched) == 2


@pytest.mark.parametrize("days", [2, 20, DAYS])
async def test_longer_read_after_a_short_one_finds_all_entries(bucket, reader, days):
    await reader.select("t", scan(start=-3600))

    found = await reader.select("t", scan(start=-(days - 1) * DAY_S))

    assert len(lines_of(found.fragments)) == days
    assert len(bucket.store.fetched) == min(days + 1, DAYS)


async def test_entries_with_late_or_future_timestamps_are_found(bucket, reader):
    """Late entries may be in the index files of any later day.

    Entries with a future timestamp may be in the index files of the day before.
    """
    one = STREAMS[1:2]
    flush(bucket, entries(1, start=-30 * DAY_S, streams=one), 0)
    flush(bucket, entries(1, start=0, streams=one), -1)

    late = await reader.select("t", scan(start=-30 * DAY_S - 9, end=-30 * DAY_S + 9))
    early = await reader.select("t", scan(start=0))

    assert (late.streams_matched, early.streams_matched) == (2, 2)


async def test_far_future_entries_are_found_if_the_tenant_may_send_them(bucket):
    flush(bucket, entries(1, start=0, streams=STREAMS[1:2]), -9)
    reader = StoreReader(bucket.store, ManualClock(NOW), ahead_ns=lambda _: 9 * DAY_NS)

    assert (await reader.select("t", scan(start=0))).streams_matched == 2
    reader.close()


async def test_damaged_recent_index_file_is_rebuilt_from_its_pack(bucket, reader):
    """The pack to rebuild from is the only one that no other index file lists."""
    bucket.damage(bucket.keys("index")[-1], 40)

    found = await reader.select("t", scan(start=-3600))

    assert len(lines_of(found.fragments)) == 1
    assert found.missing == ()


async def test_unused_old_index_files_are_evicted(reader, monkeypatch):
    monkeypatch.setattr(reader_module, "INDEX_FILES_SPARE_MAX", DAYS // 2)
    await reader.select("t", scan(start=-DAYS * DAY_S))
    assert len(reader.index._tenants.get("t").table.keys) == DAYS
    reader.index._clock.advance(reader_module.INDEX_IN_USE_NS + 1)

    await reader.select("t", scan())
    found = await reader.select("t", scan())

    assert len(found.fragments) == 1
    assert len(reader.index._tenants.get("t").table.keys) == 2


async def test_select_after_close_raises_not_ready(reader):
    reader.close()

    with pytest.raises(NotReady, match="stopping"):
        await reader.select("t", scan(start=-3600))
