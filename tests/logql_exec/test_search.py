"""The search in many lines at once leaves out no line that a pipeline would keep."""

import numpy as np
import pyarrow as pa
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from loki_py.logql.parser import parse
from loki_py.logql.stages import search
from loki_py.logql.stages.pipeline import label_needles
from loki_py.logql.stages.search import LiteralSearch
from loki_py.model.batch import EntryBatch
from loki_py.model.labels import LabelSet
from loki_py.model.line_search import SEARCHED_ROWS_MIN

TEXTS = st.lists(st.sampled_from([*'abé"\\\ufffd', "a" * 40]), max_size=5).map("".join)


def batch_of(lines, labels=(), **metadata):
    """The lines, behind so many empty ones that they are searched."""
    column = pa.array(
        ["cut off", *[""] * 2 * SEARCHED_ROWS_MIN, *lines], pa.large_string()
    )
    rows = np.arange(len(column) - 1)
    columns = {name: pa.array([text] * len(rows)) for name, text in metadata.items()}
    stream = np.zeros(len(rows), np.uint32)
    return EntryBatch([LabelSet(labels)], stream, rows, column[1:], columns)


@settings(max_examples=300)
@given(st.lists(TEXTS, max_size=8), TEXTS.filter(len), st.sampled_from([3, 70, 9999]))
def test_lines_with_the_text_are_found_wherever_pieces_end(lines, text, piece_bytes):
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(search, "PIECE_BYTES", piece_bytes)
        literal = LiteralSearch([text]).matching(batch_of(lines))
        value = LiteralSearch([], (("a", text),)).matching(batch_of(lines))

    found = literal.line.to_pylist()
    assert [x for x in found if text in x] == [x for x in lines if text in x]
    assert all(literal.found in line for line in found)
    assert literal.found == text or len(text.encode()) > search.SOUGHT_BYTES_MAX
    may_have_it = {x for x in lines if text in x or "\\" in x or "\ufffd" in x}
    assert may_have_it <= set(value.line.to_pylist())
    assert len(value) <= len(lines)


@pytest.mark.parametrize("has", [{"labels": (("level", "error"),)}, {"level": "error"}])
def test_value_that_may_come_from_outside_the_line_is_not_sought(has):
    batch = batch_of(["a=1"], **has)

    assert LiteralSearch([], (("level", "error"),)).matching(batch) is batch


def test_tenant_of_a_federated_query_is_not_sought_in_lines():
    query = parse('{a="b"} | json | __tenant_id__="one" | user="two"')

    assert label_needles(query.stages) == (("user", "two"),)
