"""Queries return every row exactly once while packs are merged and deleted."""

import pytest
from fakes.compactors import DELAY
from fakes.flushes import ALL
from fakes.scans import opened

from loki_py.errors import PackGone
from loki_py.querier.sources.catalog import Sources
from loki_py.querier.sources.packs import StoreReader
from loki_py.scan.spec import Columns, ReadStats


async def test_pack_that_vanishes_during_a_query_is_read_from_its_successor(world):
    world.flush(0)
    world.flush(1)
    reader = StoreReader(world.store, world.clock)
    sources = Sources([], reader)
    failures = []

    async def count_rows():
        selected = await sources.select("t", ALL)
        if not failures:
            await world.settle()
            world.clock.time_ns -= DELAY  # the reader's cached listing is still fresh
        try:
            return sum(
                len(opened(fragment).read(Columns(), ReadStats()))
                for fragment in selected.tenants[0].packs
            )
        except PackGone as error:
            failures.append(error)
            raise

    assert await sources.retrying("t", count_rows) == 30
    assert len(failures) == 1

    for key in list(world.store.list("t/packs/")):
        world.store.delete(key)
    new_reader = StoreReader(world.store, world.clock)
    sources = Sources([], new_reader)
    with pytest.raises(PackGone, match="t/packs/"):
        await sources.retrying("t", count_rows)
    reader.close()
    new_reader.close()


async def count_of(reader):
    reader.index.refresh_listing()
    return (await reader.select("t", ALL)).chunks_matched


async def test_running_reader_sees_the_source_packs_again_after_a_merge_is_undone(
    world,
):
    world.flush(-72)
    world.flush(0)
    reader = StoreReader(world.store, world.clock)
    assert await count_of(reader) == 6

    world.set_limits(retention_period="48h")
    await world.run()
    assert await count_of(reader) == 3
    world.set_limits()
    await world.run()
    assert await count_of(reader) == 6
    reader.close()


async def test_index_listing_is_repeated_if_it_misses_an_output_file_of_a_merge(
    world, monkeypatch
):
    """This happens if a day's folder is listed just before the merge writes to it."""
    world.flush(-24, 0)
    before = await world.rows()
    await world.run()
    listing, missed = world.store.list, [world.live()[0].key]

    def list_once_without(prefix):
        without = missed.pop() if missed else None
        return (key for key in listing(prefix) if key != without)

    monkeypatch.setattr(world.store, "list", list_once_without)

    assert await world.rows() == before
