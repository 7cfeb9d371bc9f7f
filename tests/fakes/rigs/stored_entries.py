"""Entries for a bucket, and scans that read them back."""

from dataclasses import replace

import numpy as np
import pyarrow as pa
from fakes.scans import ALL, batches_of

from loki_py.model.batch import EntryBatch
from loki_py.model.labels import LabelSet
from loki_py.model.matchers import Matcher, MatchType
from loki_py.scan.spec import Columns, Scan

S = 1_000_000_000
NOW = 1_700_000_000 * S
STREAMS = tuple(LabelSet.of({"app": f"app{i}"}) for i in range(4))
ANY = (Matcher("app", MatchType.REGEXP, ".+"),)


def entries(rows, *, start=0, streams=STREAMS):
    """`rows` entries of each stream, one a second."""
    count = rows * len(streams)
    times = np.tile(np.arange(start, start + rows), len(streams)) * S + NOW
    return EntryBatch(
        streams,
        np.repeat(np.arange(len(streams), dtype=np.uint32), rows),
        times.astype(np.int64),
        pa.array([f"line {i} of many" for i in range(count)], pa.large_string()),
        {"trace": pa.array([f"t{i}" for i in range(count)], pa.large_string())},
    )


def scan(matchers=ANY, start=0, end=10_000, **more):
    return Scan(matchers, NOW + start * S, NOW + end * S, **more)


def lines_of(fragments, columns=Columns(), stats=None):  # noqa: B008
    """Read each fragment alone, so that no duplicate is dropped."""
    wanted = replace(ALL, columns=columns)
    batches = [b for each in fragments for b in batches_of([each], wanted, stats)]
    return sorted(line for batch in batches for line in batch.line.to_pylist())
