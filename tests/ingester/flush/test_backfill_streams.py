"""The limit on imported streams is enforced, but never blocks an import permanently."""

import os

import pytest
from fakes.ingester_rig import SECOND, IngesterRig
from fakes.ingesters import group_of

from loki_py.errors import Overloaded
from loki_py.ingester.flush import idle_streams
from loki_py.model.group_batch import PushKind
from loki_py.model.labels import LabelSet

STREAMS_MAX = 10


@pytest.fixture(autouse=True)
def _low_limit(monkeypatch):
    monkeypatch.setattr(idle_streams, "BACKFILL_STREAMS_MAX", STREAMS_MAX)


def full_batch(rig, name):
    streams = [LabelSet.of({"app": f"{name}-{n}"}) for n in range(STREAMS_MAX)]
    return rig.batch(*((n, 0, "line") for n in range(STREAMS_MAX)), streams=streams)


def packs_count(rig):
    return len(list(rig.store.list("t/packs/")))


@pytest.mark.parametrize("is_flushed", [False, True])
async def test_backfill_at_the_stream_limit_frees_old_streams_and_continues(
    tmp_path, is_flushed
):
    rig = IngesterRig(tmp_path)
    async with rig.ingester() as ingester:
        for part in range(3):
            await ingester.push(group_of("t", full_batch(rig, part), PushKind.BACKFILL))
            if is_flushed:
                await ingester.flush()

        assert len(ingester._state.tables["t"]) == STREAMS_MAX
        assert packs_count(rig) == 2 + is_flushed


async def test_backfill_retries_do_not_flush_again_while_queriers_catch_up(tmp_path):
    rig = IngesterRig(tmp_path)
    rig.settings["index_lag_ns"] = 30 * SECOND
    async with rig.ingester() as ingester:
        await ingester.push(group_of("t", full_batch(rig, "first"), PushKind.BACKFILL))
        for retry in range(3):
            await ingester.push(group_of("t", rig.batch((0, retry, "live"))))
            with pytest.raises(Overloaded, match="10 imported or idle streams"):
                await ingester.push(
                    group_of("t", full_batch(rig, "second"), PushKind.BACKFILL)
                )
        rig.clock.advance(30 * SECOND)

        response = await ingester.push(
            group_of("t", full_batch(rig, "second"), PushKind.BACKFILL)
        )

        assert (response.rejected, packs_count(rig)) == ({}, 1)


async def test_live_streams_do_not_count_toward_the_backfill_stream_limit(tmp_path):
    rig = IngesterRig(tmp_path)
    async with rig.ingester() as ingester:
        await ingester.push(group_of("t", full_batch(rig, "live")))

        response = await ingester.push(
            group_of("t", full_batch(rig, "old"), PushKind.BACKFILL)
        )

        assert (response.rejected, packs_count(rig)) == ({}, 0)


async def test_imported_streams_are_not_active_after_a_restart(tmp_path):
    rig = IngesterRig(tmp_path)
    async with rig.ingester() as ingester:
        await ingester.push(
            group_of("t", rig.batch((0, -86_400, "imported")), PushKind.BACKFILL)
        )
        await ingester.push(group_of("t", rig.batch((1, 0, "live"))))
    [file] = tmp_path.glob("blocks/*.blocks")
    os.utime(file, ns=(rig.clock.now_ns(),) * 2)

    async with rig.ingester() as ingester:
        since = {"appended_since_ns": rig.clock.now_ns() - 1_800 * SECOND}
        table = ingester._state.tables["t"]
        assert table.active(**since).sum() == 1

        rig.clock.advance(SECOND)
        await ingester.push(
            group_of("t", rig.batch((0, -86_400, "late, but pushed now")))
        )
        assert table.active(**since).sum() == 2
