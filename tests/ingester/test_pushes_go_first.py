"""Cuts and flushes leave the event loop to pushes, and cuts keep up with them."""

import asyncio

import pytest
from fakes.ingester_rig import IngesterRig
from fakes.ingesters import group_of

from loki_py.base.runtime.scheduler import SCHEDULER


@pytest.mark.parametrize(("later_count", "is_urgent"), [(1, False), (50, True)])
async def test_cut_goes_before_queries_while_the_next_generation_fills(
    tmp_path, later_count, is_urgent
):
    rig, found = IngesterRig(tmp_path), []
    rows = [(0, n, f"line {n}") for n in range(100)]
    async with rig.ingester() as ingester:
        may_cut, cut = asyncio.Event(), ingester._cutter._cut

        async def cut_later(*args):
            await may_cut.wait()
            found.append(SCHEDULER._preferred[-1]())
            await cut(*args)

        ingester._cutter._cut = cut_later
        await ingester.push(group_of("t", rig.batch(*rows)))
        ingester._cutter.seal()
        await ingester.push(group_of("t", rig.batch(*rows[:later_count])))
        may_cut.set()
        await ingester._cutter.drained()

        assert found == [is_urgent]


async def test_flush_is_indexed_on_a_thread_before_it_counts_as_done(tmp_path):
    rig, found = IngesterRig(tmp_path), []
    async with rig.ingester() as ingester:

        def listener(tenant, *_):
            is_unflushed = bool(ingester._blocks.unflushed(tenant))
            found.append((asyncio._get_running_loop(), is_unflushed))

        ingester.on_flushed(listener)
        await ingester.push(group_of("t", rig.batch((0, 1, "a line"))))
        await ingester.flush()

    assert found == [(None, True)]
