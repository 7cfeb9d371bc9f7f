"""Fields listed in `discover_generic_fields` are copied into structured metadata."""

import numpy as np
import pyarrow as pa
import pytest

from loki_py.config.limits import Limits
from loki_py.distributor.enrich.generic_fields import GenericFields
from loki_py.model.batch import EntryBatch
from loki_py.model.labels import LabelSet

PLAIN = LabelSet.of({"app": "a"})
TRACED = LabelSet.of({"app": "b", "trace_id": "of the labels"})


def batch_of(*lines, streams=(PLAIN,), stream=None, metadata=()):
    columns = {name: pa.array(v, pa.large_string()) for name, v in metadata}
    return EntryBatch(
        streams,
        np.array([0] * len(lines) if stream is None else stream, np.uint32),
        np.arange(len(lines)),
        pa.array(lines, pa.large_string()),
        columns,
    )


def found(batch, **wanted):
    """Return the metadata after adding the wanted fields."""
    result = GenericFields().with_fields(batch, wanted)
    return {name: values.to_pylist() for name, values in result.metadata.items()}


def test_values_are_extracted_from_json_and_logfmt_lines():
    batch = batch_of('{"id":7,"o":{"id":"x"}}', "id=8 o=9", "neither", "")

    assert found(batch, f=["id"]) == {"f": ["7", "8", None, None]}
    assert found(batch, f=["o.id"]) == {"f": ["x", None, None, None]}


def test_first_configured_source_field_with_a_value_is_used():
    batch = batch_of('{"b":"2"}', '{"b":"2","a":"1"}', "b=2 a=1", "a= b=2")

    assert found(batch, f=["a", "b"]) == {"f": ["2", "1", "1", "2"]}


def test_field_is_taken_from_labels_then_metadata_then_the_line():
    batch = batch_of(
        *["trace_id=line"] * 3,
        streams=(PLAIN, TRACED),
        stream=[1, 0, 0],
        metadata=[("trace_id", ["m", "m", None])],
    )

    assert found(batch, trace=["trace_id"])["trace"] == ["of the labels", "m", "line"]


def test_existing_metadata_is_not_overwritten():
    batch = batch_of("id=1", "id=1", metadata=[("f", ["mine", None])])

    assert found(batch, f=["id"]) == {"f": ["mine", "1"]}


def test_fields_that_no_entry_has_add_no_column():
    assert found(batch_of("x=1", "{}"), f=["y"], g=[]) == {}


@pytest.mark.parametrize("source", ["user-id", "a b", "[", ""])
def test_source_field_that_is_not_a_valid_json_path_is_used_as_a_literal_key(source):
    assert found(batch_of(f'{{"{source}":1}}'), f=[source]) == {"f": ["1"]}


def test_source_field_with_a_double_quote_in_its_name_is_not_found():
    assert found(batch_of('{"q\\"":1}'), f=['q"']) == {}


def test_generic_fields_setting_is_parsed_and_printed_in_lokis_format():
    written = {"discover_generic_fields": {"fields": {"trace": ["trace_id", "t.id"]}}}
    limits = Limits.from_mapping(written)

    assert limits.discover_generic_fields == {"trace": ("trace_id", "t.id")}
    assert limits.to_mapping()["discover_generic_fields"] == {
        "fields": {"trace": ["trace_id", "t.id"]}
    }
    assert Limits().to_mapping()["discover_generic_fields"] == {}


@pytest.mark.parametrize("wrong", [{"x": 1}, {"fields": {"a-b": []}}, {"fields": 3}])
def test_invalid_generic_fields_setting_is_rejected(wrong):
    with pytest.raises(ValueError, match="discover_generic_fields"):
        Limits.from_mapping({"discover_generic_fields": wrong})
