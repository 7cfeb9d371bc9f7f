"""Large selections of streams are one object, which workers receive only once."""

import pytest
from fakes.ingester_rig import IngesterRig
from fakes.ingesters import batch_of, group_of
from fakes.scans import ALL

from loki_py.model.stream_list import StreamList


@pytest.mark.parametrize(("length", "is_listed"), [(10, False), (2_000, True)])
async def test_length_of_labels_counts_as_their_number_does(
    tmp_path, length, is_listed
):
    rig = IngesterRig(tmp_path)
    labels = [{"app": "a", "path": f"{n:0{length}}"} for n in range(600)]
    batch = batch_of([(each, rig.clock.now_ns(), "x") for each in labels])
    async with rig.ingester() as ingester:
        await ingester.push(group_of("t", batch))

        found = [await ingester.select("t", ALL) for _ in range(2)]

    first, second = (each.fragments[0].streams for each in found)
    assert [each.as_dict for each in second] == labels
    assert (first is second and isinstance(first, StreamList)) == is_listed
