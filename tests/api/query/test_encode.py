"""JSON encoding of responses: every result type, escaping, numbers and stats."""

import gc
import json

import numpy as np
import pyarrow as pa
import pytest

from loki_py.api.query.encode import (
    encode_json,
    encode_names,
    encode_result,
    encode_series,
)
from loki_py.api.query.numbers import seconds_of, strings_of
from loki_py.api.query.stats import stats_of
from loki_py.model.labels import LabelSet
from loki_py.model.results import (
    Categories,
    Matrix,
    Scalar,
    Streams,
    Vector,
)
from loki_py.model.stream_list import StreamList
from loki_py.querier.requests import QueryCost
from loki_py.scan.spec import ReadStats, Skipped

S = 1_000_000_000


def streams(lines, labels=((("app", "a"),),), offsets=None, categories=None):
    return Streams(
        labels=labels,
        offsets=np.array([0, len(lines)] if offsets is None else offsets),
        timestamp_ns=np.arange(len(lines)) + 1_767_225_600 * S,
        line=pa.array(lines, pa.large_string()),
        categories=categories,
    )


def test_streams_are_grouped_with_their_values():
    data = streams(
        ["one", "two", "three"],
        labels=((("app", "a"),), (("app", "b"), ("x", ""))),
        offsets=[0, 2, 3],
    )

    body = encode_result(data, {})

    assert body == (
        b'{"status":"success","data":{"resultType":"streams","result":['
        b'{"stream":{"app":"a"},"values":[["1767225600000000000","one"],'
        b'["1767225600000000001","two"]]},'
        b'{"stream":{"app":"b","x":""},"values":[["1767225600000000002","three"]]}'
        b'],"stats":{}}}\n'
    )


def test_categorized_labels_are_the_third_element_of_each_entry():
    categories = Categories(
        structured_metadata=((("trace", "x"),), ()),
        structured_metadata_index=np.array([0, 1]),
        parsed=((), (("k", "v"),)),
        parsed_index=np.array([0, 0]),
    )

    decoded = json.loads(encode_result(streams(["a", "b"], categories=categories), {}))

    assert decoded["data"]["encodingFlags"] == ["categorize-labels"]
    assert [value[2] for value in decoded["data"]["result"][0]["values"]] == [
        {"structuredMetadata": {"trace": "x"}},
        {},
    ]


def test_empty_result_is_an_empty_list():
    body = encode_result(streams([], labels=(), offsets=[0]), {})

    assert b'"result":[]' in body


def test_markup_and_line_separators_are_escaped():
    body = encode_json({"<a>": "b & c\u2028\u2029"})

    assert body == b'{"\\u003ca\\u003e":"b \\u0026 c\\u2028\\u2029"}'


def test_matrix_leaves_absent_points_out():
    matrix = Matrix.of_grid(
        labels=[(), (("a", "b"),)],
        timestamp_ns=np.array([1 * S, 2 * S, 3 * S]),
        values=np.array([[1.0, 2.5, 3.0], [4.0, 5.0, 6.0]]),
        present=np.array([[True, True, False], [False, False, True]]),
    )

    decoded = json.loads(encode_result(matrix, {}))

    assert decoded["data"]["result"] == [
        {"metric": {}, "values": [[1, "1"], [2, "2.5"]]},
        {"metric": {"a": "b"}, "values": [[3, "6"]]},
    ]


@pytest.mark.parametrize(
    "result",
    [
        streams(["one"]),
        Matrix.of_grid([()], np.array([S]), np.array([[1.0]]), np.array([[True]])),
        Vector([(("a", "b"),)], S, np.array([2.0])),
        Scalar(S, 2.0),
    ],
    ids=lambda result: type(result).__name__,
)
def test_encoding_leaves_no_objects_behind(result):
    def objects_after(count):
        for _ in range(count):
            encode_result(result, {})
        return len(gc.get_objects(generation=0))

    gc.disable()
    try:
        before = objects_after(10)
        after = objects_after(500)
    finally:
        gc.enable()

    assert after - before < 250


def test_vector_and_scalar_timestamps_are_seconds_with_millisecond_fraction():
    vector = Vector([(("a", "b"),)], 1_767_227_399_999 * 1_000_000, np.array([2.0]))
    scalar = Scalar(1_767_227_400 * S, 2.0)

    assert b'"value":[1767227399.999,"2"]' in encode_result(vector, {})
    assert b'"result":[1767227400,"2"]' in encode_result(scalar, {})


def test_warnings_are_a_top_level_field():
    body = encode_result(streams(["a"]), {}, ("careful",))

    assert json.loads(body)["warnings"] == ["careful"]


@pytest.mark.parametrize(
    ("value", "text"),
    [
        (60.0, "60"),
        (0.5, "0.5"),
        (-0.0, "-0"),
        (1e21, "1000000000000000000000"),
        (16400152899115245000000000000.0, "16400152899115245000000000000"),
        (1e-7, "0.0000001"),
        (1e15 + 0.125, "1000000000000000.1"),
        (9007199254740993.0, "9007199254740992"),
        (float("nan"), "NaN"),
        (float("inf"), "+Inf"),
        (float("-inf"), "-Inf"),
    ],
)
def test_numbers_have_no_exponent_and_the_fewest_digits(value, text):
    assert strings_of(np.array([value])) == [text]
    assert strings_of(np.array([value, 0.1])) == [text, "0.1"]
    assert strings_of(np.array([value, 0.1, -0.0] * 700)) == [text, "0.1", "-0"] * 700


def test_whole_seconds_are_encoded_as_integers():
    assert seconds_of(np.array([S, 2 * S])) == [1, 2]
    assert seconds_of(np.array([S, 1_500_000_000])) == [1, 1.5]


def test_empty_name_list_omits_the_data_field():
    assert encode_names([]) == b'{"status":"success"}\n'
    assert encode_names(["a"]) == b'{"status":"success","data":["a"]}\n'


def test_series_are_encoded_as_a_list_of_label_sets():
    body = encode_series(StreamList.of([LabelSet.of({"a": "1"})]))

    assert body == b'{"status":"success","data":[{"a":"1"}]}\n'
    assert encode_series(StreamList.of([])) == b'{"status":"success","data":[]}\n'


def test_stats_report_lines_and_bytes_read():
    read = ReadStats(head_rows=3, head_bytes=30, block_rows=7, block_bytes=70)
    cost = QueryCost(read=read, exec_ns=S // 2, rows_matched=4, rows_returned=2)

    stats = stats_of(cost)

    assert stats["summary"]["totalLinesProcessed"] == 10
    assert stats["summary"]["totalBytesProcessed"] == 100
    assert stats["summary"]["linesProcessedPerSecond"] == 20
    assert stats["summary"]["totalEntriesReturned"] == 2
    assert stats["summary"]["totalPostFilterLines"] == 4
    assert stats["ingester"]["store"]["chunk"]["headChunkLines"] == 3
    assert stats["querier"]["store"]["chunk"]["decompressedLines"] == 7
    loki_keys = {"summary", "querier", "ingester", "cache", "index"}
    assert set(stats) == loki_keys | {"skipped"}


def test_stats_report_skipped_data_by_reason():
    read = ReadStats(
        units_read=1,
        units_timed=2,
        units_repeated=3,
        units_unneeded=4,
        blocks_searched=9,
        blocks_without=8,
        groups_without=10,
        rows_without=11,
        rows_summed=12,
        rows_promoted=13,
        rows_filtered=14,
    )
    skipped = Skipped(outside_time=5, other_streams=6, held_locally=7, other_replicas=8)

    stats = stats_of(QueryCost(read=read, skipped=skipped))

    assert stats["skipped"] == {
        "chunks": {
            "outsideTime": 5,
            "otherStreams": 6,
            "heldLocally": 7,
            "otherReplicas": 8,
        },
        "units": {"read": 1, "timesOnly": 2, "repeated": 3, "limitReached": 4},
        "blocks": {"searched": 9, "withoutText": 8},
        "rowGroups": {"withoutText": 10},
        "lines": {
            "withoutText": 11,
            "summedUp": 12,
            "promoted": 13,
            "otherMetadata": 14,
        },
    }


def test_series_are_valid_json_whatever_their_values_look_like():
    edges = ["", "=", ", ", '"', "\\", "{", "}", "\n", "\x7f", "é", "<", "\u2028"]
    values = [f"{a}{b}" for a in edges for b in edges if a or b]
    streams = [{}, *({"a": v, "b": "x"} for v in values), *({"z": v} for v in values)]
    listed = sorted(map(LabelSet.of, streams), key=str)

    found = encode_series(StreamList.of(listed[::-1]))

    assert json.loads(found)["data"] == [each.as_dict for each in listed]
    assert b"<" not in found
