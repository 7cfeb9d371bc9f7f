"""The bulk literal search never drops a line that the pipeline would keep."""

import numpy as np
import pyarrow as pa
import pytest
from fakes.searches import prefilter_with, search_for
from hypothesis import given, settings
from hypothesis import strategies as st

from loki_py.logql.exec.log_leaf import filtering, surviving
from loki_py.logql.exec.stream_table import StreamTable
from loki_py.logql.parser import parse
from loki_py.logql.prefilter import prefilter_of
from loki_py.logql.stages import search
from loki_py.logql.stages.search import LiteralSearch
from loki_py.model.batch import EntryBatch
from loki_py.model.labels import LabelSet
from loki_py.scan.line_search import SEARCHED_ROWS_MIN
from loki_py.scan.prefilter import Prefilter

STRINGS = st.lists(st.sampled_from([*'abé"\\\ufffd', "a" * 40]), max_size=5).map(
    "".join
)


def batch_of(lines, labels=(), **metadata):
    """A batch of the lines, after enough empty lines to trigger the bulk search."""
    column = pa.array(
        ["cut off", *[""] * 2 * SEARCHED_ROWS_MIN, *lines], pa.large_string()
    )
    rows = np.arange(len(column) - 1)
    columns = {name: pa.array([text] * len(rows)) for name, text in metadata.items()}
    stream = np.zeros(len(rows), np.uint32)
    return EntryBatch([LabelSet(labels)], stream, rows, column[1:], columns)


@settings(max_examples=300)
@given(
    st.lists(STRINGS, max_size=8), STRINGS.filter(len), st.sampled_from([3, 70, 9999])
)
def test_lines_with_the_literal_are_found_for_any_slice_size(lines, text, slice_bytes):
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(search, "SLICE_BYTES", slice_bytes)
        literal = search_for(text).matching(batch_of(lines))
        value = LiteralSearch(Prefilter(parsed=(("a", text),))).matching(
            batch_of(lines)
        )

    found = literal.line.to_pylist()
    assert [x for x in found if text in x] == [x for x in lines if text in x]
    assert all(literal.found in line for line in found)
    assert literal.found == text or len(text.encode()) > search.NEEDLE_BYTES_MAX
    may_have_it = {x for x in lines if text in x or "\\" in x or "\ufffd" in x}
    assert may_have_it <= set(value.line.to_pylist())
    assert len(value) <= len(lines)


@settings(max_examples=200)
@given(
    st.lists(st.text("aAbB@`é", max_size=90), max_size=8),
    st.lists(st.text("abB@é", min_size=3, max_size=4), min_size=1, max_size=3),
)
def test_lines_with_any_of_several_strings_are_found_ignoring_case(lines, clause):
    found = LiteralSearch(prefilter_with(tuple(clause))).matching(batch_of(lines))

    def folded(text):
        return bytes(byte | search.CASE_BIT for byte in text.encode())

    expected = [x for x in lines if any(folded(each) in folded(x) for each in clause)]
    assert (found.line.to_pylist(), found.found) == (expected, "")


@pytest.mark.parametrize("has", [{"labels": (("level", "error"),)}, {"level": "error"}])
def test_value_is_not_searched_in_lines_if_a_label_or_metadata_may_supply_it(has):
    batch = batch_of(["a=1"], **has)

    assert (
        LiteralSearch(Prefilter(parsed=(("level", "error"),))).matching(batch) is batch
    )


def test_tenant_id_filter_is_not_searched_for_in_lines():
    query = parse('{a="b"} | json | __tenant_id__="one" | user="two"')

    assert prefilter_of(query.stages).parsed == (("user", "two"),)


@pytest.mark.parametrize(
    ("pipeline", "is_searched"),
    [
        ('json | logfmt | drop __error__, __error_details__ | user="ann"', True),
        ('json user="who.name" | user="ann"', True),
        ('pattern "<_>=<user>" | keep user | user="ann"', True),
        ('unpack | logfmt | user="ann"', True),
        ('logfmt | n > 0 |= "ann"', True),
        ('label_format user="a{{print `nn`}}" | logfmt | user="ann"', False),
        ('line_format "user=a{{print `nn`}}" | logfmt | user="ann"', False),
        ('decolorize | logfmt | user="ann"', False),
        ('logfmt |~ "(?i)USER=A|nowhere"', True),
        ('logfmt |= "ann" or "nowhere"', True),
        ('logfmt |> "<_>=ann"', True),
        ('logfmt |~ "ann|n"', False),
        ('logfmt |~ "ann|bob|cid|dan"', False),
        ('logfmt !~ "bob"', False),
        ('unpack |~ "ann"', False),
        ('unpack |= "ann"', False),
        ('logfmt | user="ann" or n=1', False),
    ],
)
def test_search_keeps_every_line_that_passes_the_pipeline(pipeline, is_searched):
    """The bulk search also uses the strings of filters that follow other stages.

    It cannot do so after a stage that generates text, such as `line_format`.
    """
    lines = [
        *("user=ann", "user=bob n=1", "n=1 user=ann", "user=a\x1b[0mnn", '{"n":1}'),
        *('{"user":"\\u0061nn"}', '{"who":{"name":"ann"}}', '{"who":{"name":"bob"}}'),
        '{"_entry":"user=\\u0061nn"}',
    ]
    batch = batch_of(lines)
    query = parse('{a="b"} | ' + pipeline)
    stages, prefilter = filtering(query.stages), prefilter_of(query.stages)

    def passing(batch):
        return batch.take(surviving(stages, batch, StreamTable(batch.streams))).line

    assert prefilter.is_searchable == is_searched
    assert len(passing(batch)) > 0
    if is_searched:
        found = LiteralSearch(prefilter).matching(batch)
        assert len(found) < len(lines)
        assert passing(found) == passing(batch)
