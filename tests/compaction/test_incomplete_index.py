"""An index that cannot be read completely hides no line, and deletes nothing."""

from contextlib import closing

import pytest
from fakes.compactors import DELAY, World
from fakes.flushes import ALL
from fakes.memory_store import MemoryStore

from loki_py.compaction.verify import findings_of, rebuild_index
from loki_py.errors import ObjectNotFound, Unavailable
from loki_py.querier.sources.packs import StoreReader


class InconsistentStore(MemoryStore):
    denied = unlisted = lost = "no key"

    def put(self, key, source):
        if self.lost not in key:
            super().put(key, source)

    def get(self, key):
        if self.denied in key:
            raise ObjectNotFound(key)
        return super().get(key)

    def list(self, prefix):
        return (key for key in super().list(prefix) if self.unlisted not in key)


@pytest.fixture
def world(tmp_path):
    return World(tmp_path, InconsistentStore())


async def test_query_fails_only_while_a_listed_index_file_is_missing(world):
    world.flush(0)
    world.store.denied = key = world.flush(1)
    with closing(StoreReader(world.store, world.clock)) as reader:
        for _ in range(2):
            with pytest.raises(Unavailable, match=f"lists {key}"):
                await reader.select("t", ALL)

        del world.store.denied

        assert (await reader.select("t", ALL)).chunks_matched == 6


async def test_missing_index_file_that_a_merge_has_replaced_fails_no_query(world):
    key, _ = world.flush(0), world.flush(1)
    await world.run()
    world.store.denied = key

    assert len(await world.rows()) == 30


async def test_sources_are_read_while_a_file_of_their_merge_is_not_listed(world):
    world.flush(-24, 0)
    await world.run()
    [sibling] = [file for file in world.live() if not file.replaces]
    world.store.unlisted = sibling.key

    assert len(await world.rows()) == 30


async def test_compactor_deletes_nothing_while_a_listed_file_is_missing(world):
    world.flush(0)
    world.flush(1)
    await world.run()
    world.store.denied = key = world.flush(2)
    before = world.objects()

    [report] = await world.run(after=DELAY)

    assert f"lists {key}" in report.problem
    assert world.objects() == before


async def test_merge_stays_open_while_the_copy_of_its_index_file_is_lost(world):
    world.flush(0)
    world.flush(1)
    await world.run()
    world.store.lost = "/index/"

    reports = await world.run(after=DELAY)

    assert any("acknowledged" in each.problem for each in reports)
    assert len(await world.rows()) == 30


def test_delete_request_that_the_store_drops_is_refused(world):
    world.store.lost = "/deletes/"

    with pytest.raises(Unavailable, match="acknowledged"):
        world.delete('{app="a"}')


async def test_listed_but_missing_index_file_is_reported_and_rebuilt(world):
    world.store.denied = key = world.flush(0)

    problems = [each.problem for each in findings_of(world.store, "t", lambda *_: None)]
    list(rebuild_index(world.space, "t"))

    assert f"index file {key} is missing" in problems
    assert len(await world.rows()) == 15


async def test_rebuild_keeps_a_pack_that_only_the_listing_lacks(world):
    world.flush(0)
    world.store.unlisted = "/packs/"

    assert [day.lost for day in rebuild_index(world.space, "t")] == [[]]
    assert len(await world.rows()) == 15
