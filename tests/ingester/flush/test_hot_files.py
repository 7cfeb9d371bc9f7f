"""Flushed block files: how many are retained, and how they are used after a restart."""

import os

import pytest
from fakes.ingester_rig import SECOND, A, B, IngesterRig
from fakes.ingesters import following, group_of
from fakes.rigs.ingester_rows import ALL, THREE, entries_flushed, expected, rows_of

from loki_py.errors import DataUnreadable
from loki_py.ingester.flush import hot_tier
from loki_py.ingester.flush.scheduler import FlushReason
from loki_py.model.matchers import Matcher, MatchType


async def test_hot_tier_limits_the_number_of_small_block_files(tmp_path, monkeypatch):
    """Small files would never reach the hot tier's byte limit."""
    monkeypatch.setattr(hot_tier, "HOT_FILES_MIN", 5)
    rig = IngesterRig(tmp_path, hot_tier_bytes_max=1 << 20)
    async with rig.ingester() as ingester:
        for second in range(12):
            await ingester.push(group_of("t", rig.batch((0, 0, f"line {second}"))))
            await ingester.flush()
            rig.clock.advance(SECOND)

        assert len(list((tmp_path / "blocks").glob("*.blocks"))) == 5
        assert len(list((tmp_path / "blocks").glob("*.flushed"))) == 5
        newest = [(0, second - 12, f"line {second}") for second in range(7, 12)]
        assert await rows_of(ingester) == expected(rig, *newest)


async def test_entries_dropped_from_the_hot_tier_are_not_flushed_again_after_a_restart(
    tmp_path,
):
    """The block file is retained because it also holds another tenant's entries."""
    rig = IngesterRig(tmp_path, hot_tier_bytes_max=0)
    async with rig.ingester() as ingester:
        await ingester.push(group_of("other", rig.batch(*THREE)))
        await ingester.push(group_of("t", rig.batch(*THREE)))
    for second in range(3):
        async with rig.ingester() as ingester:
            await ingester._flushes.flush("t", FlushReason.FULL)
            await ingester._flushes._enforce_limits()
            assert entries_flushed(rig) == 3 + second
            assert len(list((tmp_path / "blocks").glob("*.blocks"))) == 1
            await ingester.push(group_of("t", rig.batch((0, second, "more"))))
    async with rig.ingester() as ingester:
        await ingester.flush()

        assert entries_flushed(rig) == 3 + 3 + len(THREE)
        assert list(tmp_path.glob("blocks/[!.]*")) == []


@pytest.mark.parametrize("left_bytes", [100, -100])
async def test_block_file_truncated_while_mapped_fails_its_queries(
    tmp_path, left_bytes
):
    """The error names the file; the process and other tenants are unaffected."""
    rig = IngesterRig(tmp_path)
    long = [(0, second, f"{second}" * 50_000) for second in range(10)]
    async with rig.ingester() as ingester:
        await ingester.push(group_of("t", rig.batch(*long)))
    async with rig.ingester() as ingester:
        await ingester.push(group_of("other", rig.batch(*THREE)))
        (path,) = (tmp_path / "blocks").glob("*.blocks")
        os.truncate(path, left_bytes % path.stat().st_size // 4096 * 4096)

        with pytest.raises(DataUnreadable, match=f"{path.name}.*was truncated from"):
            await rows_of(ingester, ALL)
        assert await rows_of(ingester, tenant="other") == expected(rig, *THREE)


async def test_tenant_without_streams_is_forgotten_until_it_pushes_again(tmp_path):
    """Departed tenants use no memory, but their tails keep working."""
    rig = IngesterRig(tmp_path, hot_tier_bytes_max=0)
    async with rig.ingester() as ingester:
        tail = following(ingester, (Matcher("app", MatchType.EQUAL, A.get("app")),))
        await ingester.push(group_of("t", rig.batch((0, 0, "old"))))
        await tail.poll()
        await ingester.flush()
        await ingester._count_streams()
        assert shown_tenants(ingester) == {"t"}

        rig.clock.advance(rig.config.chunk_idle_ns + SECOND)
        await ingester.flush()
        await ingester._count_streams()
        assert shown_tenants(ingester) == set()
        assert ingester._state.tables == ingester._state.appended_ns == {}

        await ingester.push(group_of("t", rig.batch((0, 0, "of b"), streams=(B,))))
        await ingester.push(group_of("t", rig.batch((0, 0, "new"))))
        [batch] = (await tail.poll()).batches
        assert batch.line.to_pylist() == ["new"]
        assert expected(rig, (0, 0, "new"))[0] in await rows_of(ingester)


def shown_tenants(ingester):
    return {
        sample.labels["tenant"]
        for metric in (ingester._metrics.streams, ingester._metrics.streams_created)
        for sample in metric.collect()[0].samples
    }
