"""Excerpts of Parquet files, compared with pyarrow's reading of the whole file."""

import random

import numpy as np
import pyarrow as pa
import pyarrow.parquet as pq
import pytest

from loki_py.chunks.pack.parquet_footer import ParquetFooter
from loki_py.errors import Undecodable

ROWS = 400


def table_of(seed, text_columns):
    rng = random.Random(seed)
    pairs = [[(f"k{n}", str(row)) for n in range(row % 3)] for row in range(ROWS)]
    columns = {
        "time": pa.array(range(ROWS), pa.timestamp("ns", tz="UTC")),
        "map": pa.array(pairs, pa.map_(pa.string(), pa.string())),
        "map.key_value": pa.array([rng.random() < 0.5 for _ in range(ROWS)]),
        "nested": pa.array([{"a": row, "b": [0.5] * (row % 2)} for row in range(ROWS)]),
        "null": pa.nulls(ROWS, pa.string()),
    }
    for number in range(text_columns):
        values = [None, *(f"é{rng.random()}" for _ in range(4**number % 500))]
        columns[f"täxt {number}"] = pa.array(rng.choices(values, k=ROWS), pa.string())
    return pa.table(columns, metadata={"note": "ü" * 200})


def file_of(table, **options):
    sink = pa.BufferOutputStream()
    pq.write_table(table, sink, **options)
    data = sink.getvalue()
    return data, data[-8 - int.from_bytes(data[-8:-4], "little") :]


@pytest.mark.parametrize("seed", range(12))
def test_an_excerpt_has_the_rows_of_its_row_groups_and_columns(seed):
    rng = random.Random(seed)
    table = table_of(seed, rng.choice([1, 8, 30]))
    data, end = file_of(
        table,
        row_group_size=rng.choice([7, 27, ROWS]),
        compression=rng.choice(["zstd", "none"]),
        use_dictionary=seed % 3 > 0,
        dictionary_pagesize_limit=100,
        data_page_size=rng.choice([100, 1 << 20]),
        write_batch_size=10,
        write_page_index=seed % 2 == 0,
    )
    whole, footer = pq.ParquetFile(pa.BufferReader(data)), ParquetFooter(end)

    assert footer.column_names == table.column_names
    assert footer.values["note"] == "ü" * 200
    assert footer.rows.sum() == ROWS
    assert footer.parsed().equals(whole.metadata)
    for share in (0.1, 0.5, 1):
        groups = [n for n in range(len(footer.rows)) if rng.random() < share] or [0]
        names = [name for name in table.column_names if rng.random() < share]
        excerpt = footer.excerpt(np.array(groups), names[::-1])

        file = excerpt.file_of(data.slice(*each) for each in excerpt.ranges())

        expected = whole.read_row_groups(groups).select(names)
        assert pq.ParquetFile(file).read().to_pydict() == expected.to_pydict()


def test_adjacent_column_chunks_form_one_range():
    data, end = file_of(table_of(0, 2), row_group_size=100)
    footer = ParquetFooter(end)
    groups = map(pq.ParquetFile(data).metadata.row_group, range(4))
    firsts = [group.column(0) for group in groups]
    starts = [each.dictionary_page_offset or each.data_page_offset for each in firsts]
    starts.append(len(data) - len(end))

    ranges = footer.excerpt(np.array([0, 1, 3]), footer.column_names).ranges()

    assert ranges == [(4, starts[2] - 4), (starts[3], starts[4] - starts[3])]


def test_truncated_footer_is_refused():
    _, end = file_of(table_of(0, 1), row_group_size=200, store_schema=False)

    for size in range(len(end) - 8):
        with pytest.raises(Undecodable):
            ParquetFooter(pa.py_buffer(bytes(end[:size]) + bytes(end[-8:])))


def test_corrupt_footer_is_parsed_or_refused():
    """Checksums are verified first, so only a buggy writer yields such a footer."""
    rng = random.Random(0)
    _, end = file_of(table_of(0, 1), row_group_size=200, store_schema=False)
    refused = 0

    for _ in range(2_000):
        changed = bytearray(end)
        for _ in range(rng.choice([1, 1, 5])):
            changed[rng.randrange(len(end) - 8)] = rng.choice([0xFF, *rng.randbytes(3)])
        try:
            ParquetFooter(pa.py_buffer(bytes(changed)))
        except Undecodable:
            refused += 1

    assert 200 < refused < 1_900


@pytest.mark.parametrize("text", [b"\x1c" * 100_000, b"\x19" * 100_000, b"\xff" * 999])
def test_deep_nesting_and_endless_varints_are_refused(text):
    with pytest.raises(Undecodable):
        ParquetFooter(pa.py_buffer(text + bytes(8)))
