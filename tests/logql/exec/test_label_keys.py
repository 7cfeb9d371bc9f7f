"""Keys and hashes identify label sets, whatever bytes the values contain."""

import numpy as np
import polars as pl
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from logql.engine import batch, run_query
from naive.stream_hash import stream_hash, xxh64

from loki_py.api.query.encode import encode_result
from loki_py.logql.exec import series
from loki_py.logql.exec.label_keys import (
    LabelPart,
    hashes_of,
    key_of,
    labels_of,
    row_hashes,
    row_keys,
)
from loki_py.logql.exec.stream_table import StreamTable
from loki_py.model.labels import LabelSet

NAMES = ["b", "a", "ab", "a_"]
VALUES = st.text("\0\1\2a€", max_size=3) | st.text("xy", min_size=30, max_size=40)
ROWS = st.lists(st.dictionaries(st.sampled_from(NAMES), VALUES), max_size=6)


def columns_of(rows):
    joined = pl.Series([row.get(n) for n in NAMES for row in rows], dtype=pl.String)
    return len(rows), [LabelPart.of_columns(NAMES, joined)]


@settings(max_examples=100, deadline=None)
@given(ROWS)
def test_keys_sort_like_their_label_sets_and_decode_back_to_them(rows):
    label_sets = [tuple(sorted(row.items())) for row in rows]

    keys = row_keys(*columns_of(rows))

    assert keys == list(map(key_of, label_sets))
    assert list(map(labels_of, sorted(keys))) == sorted(label_sets)


def test_hashes_distinguish_empty_missing_and_swapped_values():
    rows = [{}, {"a": ""}, {"b": ""}, {"a": "1", "b": "2"}, {"a": "2", "b": "1"}]

    hashes = row_hashes(*columns_of([*rows, rows[3]])).tolist()

    assert len(set(hashes)) == len(rows)
    assert hashes[5] == hashes[3]


def test_the_kernel_computes_xxh64_for_every_length():
    strings = [np.random.default_rng(size).bytes(size) for size in range(100)]

    assert hashes_of(strings).tolist() == list(map(xxh64, strings))
    assert hashes_of([b""]).tolist() == [0xEF46DB3751D8E999]


def test_streams_are_ordered_by_the_hash_that_loki_uses():
    streams = [LabelSet.of(each) for each in ({}, {"app": "ü"}, {"a": "1", "b": "2"})]

    hashes = StreamTable(streams).hashes(np.array([2, 0, 1, 2], np.uint32))

    assert hashes.tolist() == [stream_hash(streams[i]) for i in (2, 0, 1, 2)]


@pytest.mark.parametrize("categorize", [False, True])
@pytest.mark.parametrize("stages", ["", "| logfmt | drop env", "| logfmt a, pod"])
def test_the_kernel_and_python_build_the_same_label_sets(
    stages, categorize, monkeypatch
):
    rows = batch(
        (
            {"app": "a", "pod": f"{i % 3}"} | ({"env": "e\0"} if i % 3 else {}),
            i,
            f"a={i % 2} pod=x",
            {"zone": "\1"} if i % 5 else {},
        )
        for i in range(40)
    )

    def response(python_rows_max):
        monkeypatch.setattr(series, "_PYTHON_ROWS_MAX", python_rows_max)
        found = run_query(f'{{app="a"}} {stages}', rows, categorize=categorize)
        return encode_result(found, {})

    assert response(0) == response(100)
