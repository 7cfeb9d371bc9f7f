"""Rows taken out of Parquet's pages, held against the table that was written."""

import random

import numpy as np
import pyarrow as pa
import pyarrow.parquet as pq
import pytest

from loki_py.base.encoding.writer_options import PARQUET_OPTIONS
from loki_py.chunks.pack.parquet_footer import ParquetFooter
from loki_py.chunks.pack.parquet_pages import texts_of


def column_of(rng, rows):
    """Texts in runs of any length, so that levels and codes are packed and repeated."""
    distinct = rng.choice([1, 2, 3, 9, 300, rows])
    length_max, run_max = rng.choice([0, 13, 40, 600]), rng.choice([1, 1, 20, 700])
    null_share = rng.choice([0, 0, 0.02, 0.5, 0.98, 1])
    values = [
        f"{n}é\0{rng.random()}".ljust(length_max, "x")[: rng.randint(0, length_max)]
        for n in range(distinct)
    ]
    column = []
    while len(column) < rows:
        value = None if rng.random() < null_share else rng.choice(values)
        column += [value] * rng.randint(1, run_max)
    return column[:rows]


def written(columns, **options):
    fields = [
        pa.field(name, pa.large_string(), None in values or name.endswith("0"))
        for name, values in columns.items()
    ]
    sink = pa.BufferOutputStream()
    table = pa.table(columns, pa.schema(fields))
    pq.write_table(table, sink, **PARQUET_OPTIONS | options)
    data = sink.getvalue()
    return data, ParquetFooter(data[-8 - int.from_bytes(data[-8:-4], "little") :])


def taken(data, footer, groups, names, rows):
    excerpt = footer.excerpt(np.array(groups), names)
    parts = [data.slice(*each) for each in excerpt.ranges()]
    found = texts_of(excerpt, parts, np.array(rows, np.int64))
    if found is None:
        return None
    for column in found.values():
        column.validate()
    return {name: column.to_pylist() for name, column in found.items()}


@pytest.mark.parametrize("seed", range(60))
def test_rows_have_the_texts_that_were_written(seed):
    rng = random.Random(seed)
    count = rng.choice([1, 9, 500, 3_000])
    columns = {f"c{n}": column_of(rng, count) for n in range(rng.randint(1, 6))}
    group_rows = rng.choice([count, count // 3 + 1, count // 20 + 1])
    data, footer = written(
        columns,
        row_group_size=group_rows,
        use_dictionary=[name for name in columns if rng.random() < 0.8],
        dictionary_pagesize_limit=rng.choice([50, 2_000, 1 << 20]),
        data_page_size=rng.choice([60, 3_000, 1 << 20]),
        write_batch_size=rng.choice([7, 1_024]),
        write_statistics=rng.random() < 0.5,
        write_page_checksum=True,
        version=rng.choice(["1.0", "2.6"]),
    )

    for share in (0, 0.003, 0.05, 0.5, 1):
        groups = [n for n in range(len(footer.rows)) if rng.random() < 0.7] or [0]
        names = [name for name in columns if rng.random() < 0.7] or ["c0"]
        stored = [row for row in range(count) if row // group_rows in groups]
        rows = [at for at in range(len(stored)) if rng.random() < share]

        assert taken(data, footer, groups, names, rows) == {
            name: [columns[name][stored[at]] for at in rows] for name in names
        }


def test_codes_of_more_than_two_bytes():
    values = [str(n) for n in range(70_000)] + ["69999"] * 50 + ["7"]
    data, footer = written({"c0": values}, dictionary_pagesize_limit=1 << 24)
    rows = [0, 65_535, 65_536, 69_999, 70_030, 70_050]

    assert taken(data, footer, [0], ["c0"], rows) == {"c0": [values[n] for n in rows]}


@pytest.mark.parametrize(
    "options",
    [
        {"compression": "snappy"},
        {"compression": "none"},
        {"data_page_version": "2.0"},
        {"use_dictionary": False, "column_encoding": "DELTA_BYTE_ARRAY"},
    ],
)
def test_other_kinds_of_pages_are_left_to_pyarrow(options):
    data, footer = written({"c0": ["some", "text"] * 50}, **options)

    assert taken(data, footer, [0], ["c0"], [1]) is None


def test_a_row_beyond_the_row_groups_is_refused():
    data, footer = written({"c0": ["some", "text"]})

    assert taken(data, footer, [0], ["c0"], [1, 2]) is None


def test_changed_pages_are_read_or_refused():
    """Checksums come first. Pages this short are not compressed, so all is reached."""
    rng = random.Random(0)
    values = [rng.choice([None, rng.randbytes(4).hex(), "same"]) for _ in range(30)]
    columns = {"c0": values, "c1": [value or "" for value in values]}
    data, footer = written(columns, use_dictionary=["c0"], write_statistics=False)
    excerpt = footer.excerpt(np.array([0]), list(columns))
    [whole], read = excerpt.ranges(), 0

    for _ in range(3_000):
        changed = bytearray(data.slice(*whole))
        changed[rng.randrange(len(changed))] = rng.choice([0, 0xFF, rng.randrange(256)])
        if found := texts_of(excerpt, [pa.py_buffer(changed)], np.arange(0, 30, 3)):
            read += [*map(len, found.values())] == [10, 10]

    assert 300 < read < 2_700
