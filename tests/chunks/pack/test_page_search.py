"""The search in raw Parquet pages finds the right lines or defers to pyarrow."""

import random

import numpy as np
import pyarrow as pa
import pyarrow.parquet as pq
import pytest
from fakes.searches import search_for

from loki_py.base.encoding.writer_options import PARQUET_OPTIONS
from loki_py.chunks.pack.page_search import searched_pages
from loki_py.chunks.pack.parquet_footer import ParquetFooter

TERMS = search_for("é7").needle_for([], None).terms


def written(lines, *, nullable=False, **options):
    """Return the footer and the bytes of a file with one column."""
    schema = pa.schema([pa.field("line", pa.large_string(), nullable)])
    sink, options = pa.BufferOutputStream(), {"use_dictionary": False} | options
    pq.write_table(pa.table([lines], schema=schema), sink, **PARQUET_OPTIONS | options)
    data = sink.getvalue()
    return ParquetFooter(data[-8 - int.from_bytes(data[-8:-4], "little") :]), data


def searched(footer, data, groups, rows):
    excerpt = footer.excerpt(np.array(groups), ["line"])
    parts = [data.slice(*each) for each in excerpt.ranges()]
    return searched_pages(excerpt, parts, np.array(rows, np.int64), TERMS)


@pytest.mark.parametrize("seed", range(40))
def test_search_finds_exactly_the_selected_lines_that_contain_the_string(seed):
    rng = random.Random(seed)
    count, length_max = rng.choice([1, 9, 500, 3_000]), rng.choice([0, 13, 600])
    lines = [
        f"é{rng.randrange(10)}\0".ljust(length_max, "x")[: rng.randint(0, length_max)]
        for _ in range(count)
    ]
    group_rows = rng.choice([count, count // 3 + 1, count // 20 + 1])
    footer, data = written(
        lines,
        nullable=rng.random() < 0.5,
        row_group_size=group_rows,
        data_page_size=rng.choice([60, 3_000, 1 << 20]),
        write_batch_size=rng.choice([7, 1_024]),
        write_statistics=rng.random() < 0.5,
        write_page_checksum=True,
    )

    for share in (0, 0.05, 1):
        groups = [n for n in range(len(footer.rows)) if rng.random() < 0.7] or [0]
        stored = [line for row, line in enumerate(lines) if row // group_rows in groups]
        rows = [at for at in range(len(stored)) if rng.random() < share]
        wanted = [stored[at] for at in rows]

        hits = searched(footer, data, groups, rows)

        assert hits.rows.tolist() == [i for i, x in enumerate(wanted) if "é7" in x]
        assert hits.lines.to_pylist() == [x for x in wanted if "é7" in x]
        assert hits.line_bytes.tolist() == [len(x.encode()) for x in wanted]


@pytest.mark.parametrize(
    "options",
    [
        {"compression": "snappy"},
        {"compression": "none"},
        {"data_page_version": "2.0"},
        {"use_dictionary": True},
        {"column_encoding": "DELTA_BYTE_ARRAY"},
    ],
)
def test_pages_with_an_unsupported_codec_or_encoding_are_left_to_pyarrow(options):
    assert searched(*written(["some", "é7"] * 50, **options), [0], [1]) is None


def test_pages_with_nulls_are_left_to_pyarrow():
    assert searched(*written(["é7", None], nullable=True), [0], [0]) is None


def test_corrupt_pages_are_searched_or_declined_without_a_crash():
    """The test page is too short to be compressed, so a change can hit any field."""
    rng = random.Random(0)
    lines = [rng.choice(["é7", rng.randbytes(4).hex()]) for _ in range(8)]
    footer, data = written(lines, write_statistics=False)
    [(offset, length)] = footer.excerpt(np.array([0]), ["line"]).ranges()
    outcomes = set()

    for _ in range(2_000):
        changed = bytearray(data)
        changed[offset + rng.randrange(length)] = rng.choice(
            [0, 255, rng.randrange(256)]
        )
        hits = searched(footer, pa.py_buffer(changed), [0], range(8))
        outcomes.add(hits and len(hits.line_bytes))

    assert outcomes == {None, 8}
