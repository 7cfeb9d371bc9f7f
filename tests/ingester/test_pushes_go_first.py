"""Cuts and flushes leave the event loop to pushes, and cuts keep up with them."""

import asyncio
import threading

import pytest
from fakes.ingester_rig import IngesterRig
from fakes.ingesters import group_of

from loki_py.base.runtime.checkpoints import checkpoint
from loki_py.base.runtime.scheduler import SCHEDULER


@pytest.mark.parametrize(("later_count", "has_priority"), [(1, False), (50, True)])
async def test_cut_goes_before_queries_while_the_next_generation_fills(
    tmp_path, later_count, has_priority
):
    rig, may_write, found = IngesterRig(tmp_path), threading.Event(), []
    rows = [(0, n, f"line {n}") for n in range(100)]
    async with rig.ingester() as ingester:
        write = ingester._blocks.write

        def write_later(*args):
            assert may_write.wait(30)
            checkpoint()
            found.append(any(not job.tenant for job in SCHEDULER._priority_until_s))
            return write(*args)

        ingester._blocks.write = write_later
        await ingester.push(group_of("t", rig.batch(*rows)))
        ingester._cutter.seal()
        await ingester.push(group_of("t", rig.batch(*rows[:later_count])))
        may_write.set()
        await ingester._cutter.drained()

        assert found == [has_priority]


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
