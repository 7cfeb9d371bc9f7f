"""An entry is stored the same however many metadata names the rest of its push has."""

from dataclasses import replace

import numpy as np
import pyarrow as pa
import pytest
from fakes.entry_batches import batch_of, rows_of

from loki_py.chunks.sorting import sort_and_deduplicate
from loki_py.config.limits import Limits
from loki_py.distributor.preparation import Preparation
from loki_py.model.batch import METADATA_COLUMNS_MAX, concat
from loki_py.model.joined_batch import JoinedBatch
from loki_py.wire.metadata import metadata_columns
from loki_py.wire.payloads import decode_batch, encode_batch

APP = {"app": "a"}
NOW = 1_700_000_000 * 10**9
COUNTS = [0, METADATA_COLUMNS_MAX - 1, METADATA_COLUMNS_MAX, METADATA_COLUMNS_MAX + 9]


def wide(count):
    return [(f"name{number}", "v") for number in range(count)]


def pushed(count, pairs):
    """Return a decoded push of two entries.

    The first has `count` metadata names, and the second has the metadata `pairs`.
    """
    every = wide(count) + pairs
    rows = np.array([0] * count + [1] * len(pairs))
    names, values = (
        pa.array(each, pa.large_string()) for each in zip(*every, strict=True)
    )
    columns, rest = metadata_columns(rows, names, values, count=2)
    batch = batch_of([(APP, NOW, "wide"), (APP, NOW + 1, "id=7")])
    return replace(batch, metadata=columns, metadata_rest=rest)


def stored(batch, **limits):
    limits, preparation = Limits.from_mapping(limits), Preparation()
    [prepared] = preparation.prepare(JoinedBatch.of(batch), ["t"], limits, NOW)
    return prepared.joined.batch


def pairs_of(batch, row):
    """Return the metadata pairs of a row, including duplicate names."""
    rest = batch.metadata_rest and batch.metadata_rest[row].as_py()
    return sorted([*rows_of(batch)[row][3].items(), *(rest or ())])


@pytest.mark.parametrize("count", COUNTS)
@pytest.mark.parametrize(
    ("pairs", "expected"),
    [
        ([("detected_level", "ERROR")], {"detected_level": "error"}),
        ([("level", "warning")], {"detected_level": "warn", "level": "warning"}),
        (
            [("severity_number", "5")],
            {"detected_level": "debug", "severity_number": "5"},
        ),
        ([("a", "1"), ("a", "2")], {"detected_level": "unknown", "a": "2"}),
        ([("a.b", "1"), ("a_b", "1")], {"detected_level": "unknown", "a_b": "1"}),
        (
            [("a.b", "1"), ("a_b", "2"), ("a-b", "3")],
            {
                "detected_level": "unknown",
                "a_b": "1",
                "a_b_extracted": "2",
                "a_b_extracted_extracted": "3",
            },
        ),
    ],
)
def test_levels_and_repeated_names_resolve_alike_for_any_count_of_metadata_names(
    count, pairs, expected
):
    batch = stored(pushed(count, pairs))

    assert pairs_of(batch, 1) == sorted(expected.items())
    assert pairs_of(batch, 0) == sorted([*wide(count), ("detected_level", "unknown")])
    assert len(batch.metadata) <= METADATA_COLUMNS_MAX
    assert batch.metadata["detected_level"].null_count == 0
    part = stored(pushed(count, pairs).slice(1, 2))  # as if a large push was split
    assert pairs_of(part, 0) == sorted(expected.items())


@pytest.mark.parametrize("count", COUNTS)
def test_generic_fields_come_from_metadata_before_the_line(count):
    fields = {"fields": {"given": ["id"], "copied": ["source", "id"], "new": ["id"]}}
    pairs = [("given", "1"), ("source", "2")]

    batch = stored(
        pushed(count, pairs), discover_generic_fields=fields, discover_log_levels=False
    )

    assert pairs_of(batch, 1) == sorted([*pairs, ("copied", "2"), ("new", "7")])
    assert len(batch.metadata) <= METADATA_COLUMNS_MAX


@pytest.mark.parametrize("count", COUNTS)
def test_a_level_does_not_count_toward_the_metadata_size_limit(count):
    batch = pushed(count, [("detected_level", "x" * 2_000)])

    assert len(stored(batch, max_structured_metadata_size="1KB")) == 2


def test_duplicate_is_dropped_whether_its_metadata_is_in_a_column_or_the_map():
    entry = APP, NOW, "line"
    streams = batch_of([entry]).streams
    in_column = batch_of([(*entry, {"user": "1"})], streams=streams)
    in_map = batch_of([(*entry, {}, {"user": "1"})], streams=streams)

    unique, _ = sort_and_deduplicate(concat([in_column, in_map]))

    assert len(unique) == 1


def test_levels_keep_their_column_when_concat_exceeds_the_column_limit():
    first = batch_of([(APP, NOW, "a", dict(wide(METADATA_COLUMNS_MAX)))])
    second = batch_of([(APP, NOW, "b", {"detected_level": "x"})], streams=first.streams)

    assert concat([first, second]).metadata["detected_level"].to_pylist() == [None, "x"]


def test_a_batch_with_too_many_columns_can_be_sent_to_another_process():
    """The WAL of an earlier release may hold such a batch."""
    batch = batch_of([(APP, NOW, "a", dict(wide(METADATA_COLUMNS_MAX + 1)))])

    shape, payload = encode_batch(batch, batch.stream)

    received = decode_batch(memoryview(payload), shape, batch.streams)
    assert pairs_of(received, 0) == pairs_of(batch, 0)
