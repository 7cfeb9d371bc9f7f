"""Write block files in memory."""

from fakes.entry_batches import batch_of

from loki_py.chunks.block.format import BlockFileHeader
from loki_py.chunks.block.writer import encode_block_file
from loki_py.chunks.sorting import sort_and_deduplicate

HEADER = BlockFileHeader("ingester-0", generation=7, segment_max=42)
A, B = {"app": "a"}, {"app": "b"}


def encoded(batches, **options):
    ordered = [(tenant, sort_and_deduplicate(b)[0]) for tenant, b in batches]
    return b"".join(bytes(b) for b in encode_block_file(HEADER, ordered, **options))


def small_file():
    rows = [(labels, t, f"{t} {labels}", {"trace": str(t)}) for labels in (A, B)
            for t in range(6)]  # fmt: skip
    return encoded([("t1", batch_of(rows)), ("t2", batch_of(rows[:2]))], block_bytes=80)


SMALL = small_file()
