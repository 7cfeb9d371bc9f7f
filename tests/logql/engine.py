"""Helpers that build small batches and run queries on them with the engine."""

import numpy as np
import pyarrow as pa
from fakes.logql_engine import fragment_source_of

from loki_py.logql.parser import parse
from loki_py.logql.plan import plan_of, run
from loki_py.model.batch import EntryBatch
from loki_py.model.labels import LabelSet

SECOND_NS = 1_000_000_000


def batch(rows):
    """Return rows (labels, seconds, line, metadata={}) as one batch."""
    rows = [(*row, {})[:4] for row in rows]
    streams = list(dict.fromkeys(LabelSet.of(row[0]) for row in rows))
    names = dict.fromkeys(name for row in rows for name in row[3])
    return EntryBatch(
        streams,
        np.array([streams.index(LabelSet.of(row[0])) for row in rows], np.uint32),
        np.array([int(row[1] * SECOND_NS) for row in rows], np.int64),
        pa.array([row[2] for row in rows], pa.large_string()),
        {
            name: pa.array([row[3].get(name) for row in rows], pa.large_string())
            for name in names
        },
    )


def run_query(text, *batches, start=0, end=100, step=1, **options):
    """Run a query on the batches and return its data; times are in seconds."""
    plan = plan_of(
        parse(text),
        start_ns=int(start * SECOND_NS),
        end_ns=int(end * SECOND_NS),
        step_ns=int(step * SECOND_NS),
        **options,
    )
    return run(plan, fragment_source_of(batches)).data


def points(matrix):
    """Return a matrix result as {labels: {seconds: value}}."""
    return {
        labels: {
            int(when) // SECOND_NS: float(value)
            for when, value, is_present in zip(
                matrix.timestamp_ns, matrix.values[i], matrix.present[i], strict=True
            )
            if is_present
        }
        for i, labels in enumerate(matrix.labels)
    }


def lines(streams):
    """Return a log result as {labels: [(seconds, line)]}."""
    return {
        labels: [
            (streams.timestamp_ns[row] / SECOND_NS, streams.line[row].as_py())
            for row in range(streams.offsets[i], streams.offsets[i + 1])
        ]
        for i, labels in enumerate(streams.labels)
    }
