"""Push to an ingester, stop or crash it, and read what is left."""

import shutil

import pyarrow as pa
from fakes.ingesters import group_of

from loki_py.chunks.pack.reader import Pack, row_read
from loki_py.chunks.pack.selection import PackSelection
from loki_py.scan.spec import Columns


async def push(rig, ingester, line, tenant="t"):
    rig.clock.advance(10**9)
    assert (
        await ingester.push(group_of(tenant, rig.batch((0, 0, line))))
    ).rejected == {}


async def stopped_after(rig, *lines, tenant="t"):
    async with rig.ingester() as ingester:
        for line in lines:
            await push(rig, ingester, line, tenant)


async def crashed_after(rig, *lines):
    """Push lines and simulate a crash, by restoring the files from before shutdown."""
    image = rig.folder / "image"
    async with rig.ingester() as ingester:
        for line in lines:
            await push(rig, ingester, line)
        for part in ("wal", "blocks"):
            shutil.copytree(rig.folder / part, image / part)
    for part in ("wal", "blocks"):
        shutil.rmtree(rig.folder / part)
        (image / part).rename(rig.folder / part)


async def stored_lines(rig, tenant="t"):
    """Start an ingester, flush it, and return the lines in the tenant's packs."""
    async with rig.ingester() as ingester:
        await ingester.flush()
    lines = set()
    for key in rig.store.list(f"{tenant}/packs/"):
        pack = Pack.open(pa.py_buffer(rig.store.get(key)))
        batch = pack.run(row_read(PackSelection.whole(pack.footer), Columns()))
        lines.update(batch.line.to_pylist())
    return lines
