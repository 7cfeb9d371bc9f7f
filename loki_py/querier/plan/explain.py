"""Describe how a leaf was scanned: what each step pruned, and the tasks that ran."""

from collections.abc import Sequence
from dataclasses import dataclass
from typing import NamedTuple

from loki_py.model.matchers import Conditions
from loki_py.scan.spec import ReadStats, Skipped

TASKS_LISTED_MAX = 200


class Pruned(NamedTuple):
    """The number of chunks, row groups, rows or tasks that a step ruled out."""

    step: str
    pruned: int
    unit: str
    reason: str


@dataclass(frozen=True, slots=True)
class LeafPlan:
    """The physical plan of one leaf, after it has run.

    Attributes:
        chunks_count: the chunks that matched the scan.
        tasks: descriptions of the first TASKS_LISTED_MAX tasks.
    """

    matchers: Conditions
    chunks_count: int
    steps: Sequence[Pruned]
    tasks: Sequence[str]
    tasks_count: int


def steps_of(skipped: Skipped, read: ReadStats) -> list[Pruned]:
    """Return the steps in the order in which they apply."""
    rows = [
        ("index", skipped.other_streams, "chunks", "of other streams"),
        ("index", skipped.outside_time, "chunks", "outside the time range"),
        ("hot tier", skipped.held_locally, "chunks", "read from an ingester instead"),
        ("replicas", skipped.other_replicas, "chunks", "read from another replica"),
        ("tombstones", read.chunks_deleted, "chunks", "deleted or expired"),
        ("shard", read.shards, "shards", "evaluated by other queriers"),
        ("prune", read.groups_without, "row groups", "ruled out by Bloom filters"),
        ("rollups", read.rows_summed, "rows", "counted without being read"),
        ("shapes", read.rows_sifted, "rows", "ruled out by their shapes"),
        ("cache", read.results_found, "tasks", "found in the result cache"),
        ("limit", read.units_unneeded, "tasks", "not needed for the limit"),
        ("filter", read.rows_filtered, "rows", "ruled out by their metadata"),
        ("fields", read.rows_promoted, "lines", "replaced by their shapes"),
        ("dedup", read.duplicates, "rows", "dropped as duplicates"),
    ]
    return [Pruned(*row) for row in rows]
