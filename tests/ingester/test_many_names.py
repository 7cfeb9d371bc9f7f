"""Short lines beside many metadata names are cut and read in bounded amounts."""

from fakes.ingester_rig import IngesterRig
from fakes.ingesters import batch_of, group_of

from loki_py.model.batch import READ_CELLS_MAX
from loki_py.scan.spec import Columns, ReadStats, Scan

NAMES, PUSH_ROWS, PUSHES = 100, 20_000, 8


async def test_rows_times_names_bound_heads_and_fragments(tmp_path):
    rig = IngesterRig(tmp_path, head_bytes_max=32 << 20)
    now_ns, named = rig.clock.now_ns(), {f"n{n}": ["v"] for n in range(NAMES)}
    async with rig.ingester() as ingester:
        first = batch_of([({"app": "a"}, now_ns, "x")], metadata=named)
        await ingester.push(group_of("t", first))
        for start in range(1, PUSHES * PUSH_ROWS, PUSH_ROWS):
            times = range(now_ns + start, now_ns + start + PUSH_ROWS)
            await ingester.push(
                group_of("t", batch_of([({"app": "a"}, ns, "x") for ns in times]))
            )
        found = await ingester.select("t", Scan((), 0, 2 * now_ns))
        batches = [each.read(Columns(), ReadStats()) for each in found.fragments]

        assert ingester._state.open.number > 1
    assert sum(map(len, batches)) == 1 + PUSHES * PUSH_ROWS
    assert max(len(e) * len(e.metadata) for e in batches) <= 2 * READ_CELLS_MAX
