"""Write packs in memory, and read them back."""

import io

import pyarrow as pa
from fakes.entry_batches import batch_of, rows_of
from fakes.packs import selection_of

from loki_py.chunks.pack.reader import Pack, row_read
from loki_py.chunks.pack.writer import PackWriter
from loki_py.chunks.sorting import sort_and_deduplicate
from loki_py.scan.spec import Columns
from loki_py.shaping.shaper import masked_lines_of

A, B = {"app": "a"}, {"app": "b"}


def written(*batches, names=None, **options):
    """Return the bytes and the summary of a pack of these batches."""
    sink = io.BytesIO()
    every = dict.fromkeys(name for batch in batches for name in batch.metadata)
    options.setdefault("has_rest", any(b.metadata_rest is not None for b in batches))
    options.setdefault("shaper", masked_lines_of)
    writer = PackWriter(
        sink,
        tenant="t",
        writer="ingester-0",
        metadata_names=list(every) if names is None else names,
        **options,
    )
    for batch in batches:
        writer.append(batch)
    summary = writer.close()
    return sink.getvalue(), summary


def opened(data):
    return Pack.open(pa.py_buffer(data))


def rows_read(pack, columns=Columns(), chunks=None, **time):  # noqa: B008
    return rows_of(pack.run(row_read(selection_of(pack, chunks, **time), columns)))


def sorted_batch(rows):
    return sort_and_deduplicate(batch_of(rows))[0]


def small_pack():
    rows = [(labels, t, f"{t} {labels}", {"trace": str(t)}) for labels in (A, B)
            for t in range(8)]  # fmt: skip
    return written(sorted_batch(rows), row_group_bytes=100)


SMALL, SMALL_SUMMARY = small_pack()
