"""The kernel decodes columns of strings as pyarrow does, or defers to it."""

import random

import numpy as np
import pyarrow as pa
import pyarrow.parquet as pq
import pytest

from loki_py.base.encoding.writer_options import PARQUET_OPTIONS
from loki_py.chunks.pack import pages
from loki_py.chunks.pack.pages import UnsupportedPages, coded_of
from loki_py.chunks.pack.parquet_footer import ParquetFooter


def written(columns, *, nullable=True, **options):
    """Return the footer and the bytes of a file with these columns of strings."""
    schema = pa.schema([pa.field(n, pa.large_string(), nullable) for n in columns])
    sink = pa.BufferOutputStream()
    pq.write_table(pa.table(columns, schema), sink, **PARQUET_OPTIONS | options)
    data = sink.getvalue()
    return ParquetFooter(data[-8 - int.from_bytes(data[-8:-4], "little") :]), data


def decoded(footer, data, groups=(0,), names=None):
    excerpt = footer.excerpt(np.array(groups), names or footer.column_names)
    found = coded_of(excerpt, [data.slice(*each) for each in excerpt.ranges()])
    for column in found.values():
        column.dictionary.view(pa.large_binary()).validate(full=True)
    return {
        name: column.cast(pa.large_string()).view(pa.large_binary()).to_pylist()
        for name, column in found.items()
    }


def random_column(rng, count):
    """Return values in runs; few or many of them differ, and few or all are null."""
    distinct = rng.choice([1, 2, 17, 300, 10**9])
    null_share = rng.choice([0, 0, 0.02, 0.5, 1])
    run_max = rng.choice([1, 1, 9, 400])
    values = []
    while len(values) < count:
        number = rng.randrange(distinct)
        value = (f"é\0{number}" * (number % 7)).encode()
        values += [None if rng.random() < null_share else value] * rng.randint(
            1, run_max
        )
    return values[:count]


@pytest.mark.parametrize("seed", range(60))
def test_columns_have_the_values_that_were_written(seed):
    rng = random.Random(seed)
    count = rng.choice([1, 8, 9, 500, 3_000])
    columns = {f"c{n}": random_column(rng, count) for n in range(rng.randint(1, 5))}
    group_rows = rng.choice([count, count // 3 + 1, count // 20 + 1])
    footer, data = written(
        columns,
        row_group_size=group_rows,
        use_dictionary=[name for name in columns if rng.random() < 0.8],
        dictionary_pagesize_limit=rng.choice([100, 32 << 10]),
        data_page_size=rng.choice([60, 1 << 20]),
        write_batch_size=rng.choice([7, 1_024]),
        write_statistics=rng.random() < 0.5,
    )
    groups = [n for n in range(len(footer.rows)) if rng.random() < 0.7] or [0]
    names = rng.sample([*columns], rng.randint(1, len(columns)))

    assert decoded(footer, data, groups, names) == {
        name: [v for row, v in enumerate(columns[name]) if row // group_rows in groups]
        for name in names
    }


def test_codes_of_more_than_two_bytes_are_decoded():
    values = [b"%d" % (number % 70_000) for number in range(80_000)]
    values += values[69_999:70_000] * 100

    footer, data = written({"a": values}, dictionary_pagesize_limit=8 << 20)

    assert decoded(footer, data) == {"a": values}


@pytest.mark.parametrize(
    "options",
    [
        {"compression": "snappy"},
        {"compression": "none"},
        {"data_page_version": "2.0"},
        {"version": "1.0"},
        {"use_dictionary": False, "column_encoding": "DELTA_BYTE_ARRAY"},
        {"nullable": False},
    ],
)
def test_other_codecs_and_encodings_are_left_to_pyarrow(options):
    with pytest.raises(UnsupportedPages):
        decoded(*written({"a": ["some", "other"] * 50}, **options))


def test_large_columns_are_left_to_pyarrow(monkeypatch):
    monkeypatch.setattr(pages, "CODED_BYTES_MAX", 1_000)

    assert decoded(*written({"a": ["x" * 900]})) == {"a": [b"x" * 900]}
    with pytest.raises(UnsupportedPages):
        decoded(*written({"a": ["x" * 1_000]}))


@pytest.mark.parametrize("use_dictionary", [False, True])
def test_corrupt_pages_are_decoded_or_declined_without_a_crash(use_dictionary):
    """The test pages are too short to be compressed, so a change can hit any field."""
    rng = random.Random(0)
    values = [rng.choice([None, "a", rng.randbytes(3).hex()]) for _ in range(12)]
    footer, data = written(
        {"a": values}, use_dictionary=use_dictionary, write_statistics=False
    )
    [(offset, length)] = footer.excerpt(np.array([0]), ["a"]).ranges()
    outcomes = set()

    for _ in range(2_000):
        changed = bytearray(data)
        changed[offset + rng.randrange(length)] = rng.choice(
            [0, 255, rng.randrange(256)]
        )
        try:
            outcomes.add(len(decoded(footer, pa.py_buffer(changed))["a"]))
        except UnsupportedPages:
            outcomes.add(None)

    assert outcomes == {None, 12}
