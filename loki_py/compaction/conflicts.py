"""Find the index files that may share an entry, as a stream overlaps in them.

The lake's table can have only one file of such a pair, so the pair is due for merging.
Both use the test in this module, so that the compactor merges what the lake leaves out.
"""

from collections.abc import Iterable, Sequence
from itertools import combinations

import polars as pl

from loki_py.compaction.catalog import FileSummary
from loki_py.compaction.workspace import Superseded, Workspace

SPAN_COLUMNS = {"fingerprint": pl.UInt64, "from": pl.Int64, "through": pl.Int64}


def spans_of(chunks: Iterable[pl.DataFrame]) -> pl.DataFrame:
    """Return the oldest and the newest time of each stream, as SPAN_COLUMNS."""
    joined = pl.concat(chunks)
    return joined.group_by("fingerprint").agg(pl.min("from"), pl.max("through"))


def first_overlap_ns(some: pl.DataFrame, others: pl.DataFrame) -> int | None:
    """Return the first time that a stream's spans have in common; None if none has."""
    start = pl.max_horizontal("from", "from_right")
    end = pl.min_horizontal("through", "through_right")
    shared = some.join(others, on="fingerprint").filter(start <= end)
    first_ns: int | None = shared.select(start.min()).item()
    return first_ns


def find_conflicts(space: Workspace, files: Sequence[FileSummary]) -> dict[str, int]:
    """Return, by key, when each file that conflicts with another first overlaps one.

    Blocking; runs in the merge process. The result is empty if a file has become
    unreadable since it was listed.

    Raises: Unavailable.
    """
    spans = {}
    for file in files:
        try:
            index = space.read_index(file.key)
        except Superseded:
            return {}
        fingerprint = pl.Series(index.fingerprints[index.chunks["series"].to_numpy()])
        spans[file.key] = spans_of([index.chunks.with_columns(fingerprint=fingerprint)])
    found: dict[str, int] = {}
    for one, other in combinations(files, 2):
        if one.overlaps(other):
            at_ns = first_overlap_ns(spans[one.key], spans[other.key])
            if at_ns is not None:
                found |= {
                    f.key: min(at_ns, found.get(f.key, at_ns)) for f in (one, other)
                }
    return found
