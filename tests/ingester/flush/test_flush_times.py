"""A tenant's age and idle time count from its pushes, whenever the cut comes."""

import pytest
from fakes.ingester_rig import SECOND, IngesterRig
from fakes.ingesters import group_of
from fakes.rigs.ingester_rows import THREE, entries_flushed


@pytest.mark.parametrize("head_age_s", [40, 3_600])
@pytest.mark.parametrize("period", ["chunk_idle_ns", "chunk_age_ns_max"])
async def test_tenant_is_flushed_when_its_period_has_passed(
    tmp_path, period, head_age_s
):
    rig = IngesterRig(
        tmp_path, head_age_ns_max=head_age_s * SECOND, **{period: 60 * SECOND}
    )
    async with rig.ingester() as ingester:
        await ingester.push(group_of("t", rig.batch(*THREE)))
        flushed = []
        for seconds in (45, 16):
            rig.clock.advance(seconds * SECOND)
            ingester._tick()
            await ingester._cutter.drained()
            await ingester._flushes.flush_due()
            flushed.append(entries_flushed(rig))

    assert flushed == [0, len(THREE)]


async def test_short_idle_period_does_not_cut_the_head_of_a_busy_tenant(tmp_path):
    rig = IngesterRig(tmp_path, chunk_idle_ns=10 * SECOND)
    async with rig.ingester() as ingester:
        for second in range(5):
            await ingester.push(group_of("t", rig.batch((0, second, "busy"))))
            rig.clock.advance(5 * SECOND)
            ingester._tick()
        await ingester._cutter.drained()

        assert list(tmp_path.glob("blocks/*.blocks")) == []
