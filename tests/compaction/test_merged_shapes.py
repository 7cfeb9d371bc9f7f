"""A merge makes new shapes from the lines that remain."""

import pytest
from fakes.compactors import DAY, NOON
from fakes.flushes import flush
from fakes.rigs.pack_files import opened

from loki_py.compaction.tenant import UPGRADES_MAX
from loki_py.shapes.encoding import decode_block


def text_in_shapes(world):
    """Return the shapes and the stored values of all packs, also of hidden ones."""
    found = b""
    for data in map(world.store.get, world.objects("packs")):
        for ref in opened(data).footer.shapes:
            block = decode_block(data[ref.offset :][: ref.length])
            found += b"".join(s.decode()[0] for s in (block.texts, block.values))
    return found


def rows_of(app, line, start_ns=NOON):
    return [({"app": app}, start_ns + n, f"{line}{n % 3}") for n in range(300)]


@pytest.mark.parametrize("is_deleted", [True, False])
async def test_deleted_or_expired_text_leaves_the_shapes(world, is_deleted):
    rows = rows_of("a", "secret code=4711", NOON - 10**12) + rows_of(
        "a", "kept code=20", NOON + 10**13
    )
    flush(world.store, rows, now_ns=NOON, is_merged=True)
    words = b"secret", b"4711", b"kept"
    assert all(word in text_in_shapes(world) for word in words)
    if is_deleted:
        world.delete('{app="a"} |= "secret"')
    else:
        world.set_limits(retention_period="24h")

    await world.settle()

    assert [word for word in words if word in text_in_shapes(world)] == [b"kept"]


async def test_upgrade_rewrites_all_packs_without_shapes_once(world, monkeypatch):
    monkeypatch.setattr("loki_py.compaction.tenant.PASSES_MAX", 1)
    for day in range(1, UPGRADES_MAX + 2):
        rows = rows_of("a", "old ", NOON - day * DAY)
        flush(world.store, rows, now_ns=NOON - day * DAY, shaper=None)
    flush(world.store, rows_of("a", "new "), now_ns=NOON)
    *old, new = world.objects("packs")
    before = await world.rows()
    assert await world.settle() == []

    planned, _ = await world.compactor.preview(upgrades=True)
    await world.compactor.run(upgrades=True)
    await world.settle()

    assert [each.key for each in planned if "/packs/" in each.key] == old
    assert {*world.objects("packs")} & {*old, new} == {new}
    assert text_in_shapes(world).count(b"old ") == len(old)
    assert await world.rows() == before
    assert await world.compactor.run(upgrades=True) == []
