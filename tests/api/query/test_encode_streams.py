"""Encoding a response in batches gives the same bytes as encoding it at once."""

import gzip
import json
from dataclasses import replace

import numpy as np
import pyarrow as pa
import pytest
from hypothesis import given
from hypothesis import strategies as st

from loki_py.api.http.responses import EncodedResponse, compress
from loki_py.api.query.encode import encode_batches, encode_json, encode_result
from loki_py.model.results import Categories, Streams

STATS = {"summary": {"x": 1}}


def data_of(sizes, *, categorised):
    """Return a result whose streams have the given numbers of rows."""
    count = sum(sizes)
    categories = None
    if categorised:
        index = np.arange(count) % 2
        extras = ((), (("trace", "<1>"),))
        categories = Categories(extras, index, extras[::-1], index)
    return Streams(
        labels=[(("app", f"]}}{number}"),) for number in range(len(sizes))],
        offsets=np.cumsum([0, *sizes]),
        timestamp_ns=np.arange(count) + 1_767_225_600_000_000_000,
        line=pa.array([f"<{n}> ]}}" for n in range(count)], pa.large_string()),
        categories=categories,
    )


_TEXTS = st.text(st.sampled_from('\x00\x01\x02"\\\n<ÿ\u2028😀a'), max_size=6)


@given(st.lists(st.dictionaries(_TEXTS, _TEXTS, max_size=3), min_size=1, max_size=3))
def test_labels_with_any_characters_are_printed_as_they_are(label_sets):
    labels = [tuple(sorted(each.items())) for each in label_sets]
    rows = np.arange(len(labels))
    data = replace(
        data_of([1] * len(labels), categorised=False),
        labels=labels,
        categories=Categories(labels, rows, [()], rows * 0),
    )

    result = json.loads(encode_result(data, STATS))["data"]["result"]

    metadata = [each["values"][0][2].get("structuredMetadata", {}) for each in result]
    assert [each["stream"] for each in result] == metadata == label_sets


@given(
    st.lists(st.integers(1, 7), max_size=6), st.integers(1, 9), st.booleans(), st.data()
)
def test_joined_batches_equal_the_response_encoded_at_once(
    sizes, batch_rows, categorised, data
):
    result = data_of(sizes, categorised=categorised)
    warnings = data.draw(st.sampled_from([(), ("<w>",)]))

    batches = list(encode_batches(result, STATS, warnings, batch_rows=batch_rows))

    assert b"".join(batches) == encode_result(result, STATS, warnings)
    assert len(batches) == 2 + -(-len(result) // batch_rows)


@pytest.mark.parametrize("batch_rows", [1, 3, 100])
async def test_batches_are_gzipped_as_a_stream(batch_rows):
    result = data_of([4, 2], categorised=False)
    batches = encode_batches(result, STATS, batch_rows=batch_rows)

    response = EncodedResponse(batches=batches)
    await compress(response)

    assert response.headers["content-encoding"] == "gzip"
    plain = gzip.decompress(b"".join(response.batches))
    assert plain == encode_result(result, STATS)


LINES = st.text(st.sampled_from([*map(chr, range(128)), *"é€\u2027\u2028\u2029😀"]))


@given(st.lists(st.tuples(st.integers(-(2**63), 2**63 - 1), LINES), min_size=1))
def test_entries_are_encoded_as_by_the_generic_json_encoder(entries):
    times, lines = zip(*entries, strict=True)
    column = pa.array(lines, pa.large_string())
    data = Streams([()], np.array([0, len(lines)]), np.array(times), column)

    values = [[str(time), line] for time, line in entries]
    assert encode_json([{"stream": {}, "values": values}]) in encode_result(data, STATS)
