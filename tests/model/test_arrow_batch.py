"""Rows that are taken from Arrow batches keep their values, and nothing of others."""

import random

import numpy as np
import pyarrow as pa
import pytest

from loki_py.model.arrow_batch import ArrowBatch, own_rows_of
from loki_py.model.batch import METADATA_COLUMNS_MAX, EntryBatch
from loki_py.model.labels import LabelSet

STREAMS = [LabelSet.of({"app": "a"})]


def arrow_batch_of(rows):
    """Return a batch of (timestamp, line, metadata) rows."""
    times, lines, pairs = zip(*rows, strict=True)
    metadata = {
        name: pa.array([each.get(name) for each in pairs], pa.large_string())
        for name in dict.fromkeys(name for each in pairs for name in each)
    }
    stream, line = np.zeros(len(rows), np.uint32), pa.array(lines, pa.large_string())
    return ArrowBatch.of(EntryBatch(STREAMS, stream, np.array(times), line, metadata))


def rows_of(batch):
    rest = batch.metadata_rest
    rests = [()] * len(batch) if rest is None else rest.to_pylist()
    pairs = [dict(each or ()) for each in rests]
    for name, values in batch.metadata.items():
        for own, value in zip(pairs, values.to_pylist(), strict=True):
            own.update({} if value is None else {name: value})
    columns = batch.timestamp_ns.tolist(), batch.line.to_pylist(), pairs
    return [*zip(*columns, strict=True)]


def random_rows(rng, count, text, names_count):
    def pairs():
        names = rng.sample(range(names_count), rng.randint(0, min(names_count, 30)))
        return {rng.choice((text, "shared")) + str(n): text for n in names}

    return [(rng.getrandbits(40), f"{text} {n}", pairs()) for n in range(count)]


@pytest.mark.parametrize("names_count", [0, 1, 4, 3 * METADATA_COLUMNS_MAX])
@pytest.mark.parametrize("batches_count", [1, 2, 9])
@pytest.mark.parametrize("others_max", [0, 3])
def test_own_rows_are_in_order_and_have_nothing_of_other_tenants(
    names_count, batches_count, others_max
):
    rng, ranges, expected = random.Random(names_count + batches_count), [], []
    for _ in range(batches_count):
        own = random_rows(rng, rng.randint(1, 8), "own", names_count)
        before, after = (
            random_rows(rng, rng.randint(0, others_max), "secret", names_count)
            for _ in range(2)
        )
        batch = arrow_batch_of(before + own + after)
        ranges.append((batch, len(before), len(before) + len(own)))
        expected += own

    found = own_rows_of(ranges, np.zeros(len(expected), np.uint32))

    assert rows_of(found) == expected
    assert len(found.metadata) <= METADATA_COLUMNS_MAX
    assert not any("secret" in name for name in found.metadata)
    columns = filter(None, [found.line, *found.metadata.values(), found.metadata_rest])
    buffers = [each for column in columns for each in column.buffers() if each]
    assert not any(b"secret" in each.to_pybytes() for each in buffers)


@pytest.mark.parametrize("taken", [[], [3], [2, 3, 4], [0, 2, 5], range(6)])
def test_taken_rows_get_the_new_stream_numbers(taken):
    rows = random_rows(random.Random(1), 6, "own", 3 * METADATA_COLUMNS_MAX)
    stream = np.arange(len(taken), dtype=np.uint32)

    found = arrow_batch_of(rows).take(np.array(taken, np.int64), STREAMS * 6, stream)

    assert rows_of(found.entries()) == [rows[n] for n in taken]
    assert found.columns["stream"].to_pylist() == stream.tolist()
    assert found.shape.rows == len(taken)
