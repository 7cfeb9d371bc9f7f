"""Query patterns: those that ingesters are counting, and those already stored.

One ingester's counts are spread over its memory and several files. Each line is counted
in only one of these places, so the counts are summed. Replicas count the same lines, so
the highest count among the ingesters is taken. But if a stream was spread over more
ingesters than it has replicas, no ingester saw all its lines. Then the sum over all
ingesters, divided by the replication factor, is higher and is used instead.

Ingesters are queried first and the store is listed after. Counts stored in between
appear in both, so each ingester names the files that its response covers, and those
files are skipped.
"""

import asyncio
import math
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field

import numpy as np
import numpy.typing as npt
import pyarrow as pa

from loki_py.analysis.patterns.store import PatternStore
from loki_py.analysis.patterns.tokens import WILDCARD
from loki_py.base.runtime.scheduler import FairSemaphore
from loki_py.cluster.protocols import (
    PatternsInMemory,
    PatternSource,
    PatternSources,
    WithWarnings,
)
from loki_py.deletion.active import ActiveTombstones
from loki_py.logql import ast
from loki_py.logql.parser import parse_log_query
from loki_py.model.batch import EntryBatch
from loki_py.model.label_policy import UNRESTRICTED, LabelPolicy, restricted
from loki_py.model.labels import LabelSet, labels_of_canonical
from loki_py.model.matchers import Conditions, selects
from loki_py.model.pattern_rows import SPAN_NS, PatternRows, live_rows
from loki_py.model.tombstones import Tombstone, Tombstones

QUERIES_MAX = 4
"""Maximum concurrent pattern queries; others wait."""

PATTERNS_MAX = 5_000
"""Maximum patterns in a result; those with the fewest lines are left out."""

_KEY = ["stream", "level", "pattern", "time"]


@dataclass(frozen=True, slots=True)
class Pattern:
    """One pattern of the lines of one level.

    Attributes:
        samples: pairs of (start of the step in ns, line count), in time order.
    """

    pattern: str
    level: str
    samples: Sequence[tuple[int, int]]


@dataclass(frozen=True, slots=True)
class PatternResult:
    """The result of a pattern query, sorted by descending line count.

    Attributes:
        missing: warnings about lost entries, and stored patterns that cannot be read.
    """

    patterns: Sequence[Pattern]
    missing: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True)
class OneInstance:
    """Gives a single process the interface of a cluster."""

    source: PatternSource
    warnings: Callable[[], Sequence[str]] = tuple

    async def patterns(
        self, tenant: str, matchers: Conditions, *, start_ns: int, end_ns: int
    ) -> WithWarnings[Sequence[PatternsInMemory]]:
        in_memory = await self.source.patterns(
            tenant, matchers, start_ns=start_ns, end_ns=end_ns
        )
        return WithWarnings((in_memory,), self.warnings())


@dataclass(frozen=True, slots=True)
class PatternQuerier:
    """Serves all tenants' pattern queries; hides what tombstones or the policy hide."""

    sources: PatternSources
    store: PatternStore
    tombstones: ActiveTombstones | None = None
    replication_factor: float = math.inf
    policy: LabelPolicy = field(default_factory=lambda: UNRESTRICTED)
    _slots: FairSemaphore = field(default_factory=lambda: FairSemaphore(QUERIES_MAX))

    async def select(
        self,
        tenant: str,
        matchers: Conditions,
        *,
        start_ns: int,
        end_ns: int,
        step_ns: int,
    ) -> PatternResult:
        """Return the patterns of matching streams in [start, end).

        Raises: RequestRejected if the range is too large; Unavailable.
        """
        matchers = restricted(matchers, tenant, self.policy)
        async with self._slots.slot(tenant):
            in_memory, warnings = await self.sources.patterns(
                tenant, matchers, start_ns=start_ns, end_ns=end_ns
            )
            stored, missing = await asyncio.to_thread(
                self.store.read,
                tenant,
                matchers,
                start_ns=start_ns,
                end_ns=end_ns,
                skip={key for each in in_memory for key in each.covered},
            )
            parts = [*((each.writer, each.rows) for each in in_memory), *stored]
            if self.tombstones is not None:
                await self.tombstones.prepare(tenant)
                tombstones = self.tombstones.of(tenant)
                tombstones = tombstones.within(start_ns=start_ns, end_ns=end_ns)
                parts = await asyncio.to_thread(_live_parts, parts, tombstones)
            found = await asyncio.to_thread(
                merged_patterns,
                parts,
                step_ns=step_ns,
                replication_factor=self.replication_factor,
            )
            return PatternResult(found, (*warnings, *missing))


def _live_parts(
    parts: Sequence[tuple[str, PatternRows]], tombstones: Tombstones
) -> list[tuple[str, PatternRows]]:
    return [(writer, without_deleted(rows, tombstones)) for writer, rows in parts]


def merged_patterns(
    parts: Sequence[tuple[str, PatternRows]],
    *,
    step_ns: int,
    replication_factor: float = math.inf,
) -> list[Pattern]:
    """Merge the ingesters' counts into patterns, sorted by descending line count.

    Args:
        parts: pairs of an ingester's name and rows that it counted.
        replication_factor: how many ingesters count each line, at most.
    """
    filled = [(writer, rows) for writer, rows in parts if len(rows)]
    if not filled:
        return []
    table = pa.concat_tables([_plain(writer, rows) for writer, rows in filled])
    by_writer = table.group_by([*_KEY, "writer"]).aggregate([("lines", "sum")])
    by_stream = by_writer.group_by(_KEY).aggregate(
        [("lines_sum", "max"), ("lines_sum", "sum")]
    )
    spread = by_stream["lines_sum_sum"].to_numpy() / replication_factor
    step_ns = max(step_ns, SPAN_NS)
    times = by_stream["time"].to_numpy()
    steps = pa.table(
        {
            "pattern": by_stream["pattern"],
            "level": by_stream["level"],
            "time": times - times % step_ns,
            "lines": np.maximum(by_stream["lines_sum_max"].to_numpy(), spread),
        }
    )
    total = steps.group_by(["pattern", "level", "time"]).aggregate([("lines", "sum")])
    return _patterns_of(total.sort_by("time"))


def _plain(writer: str, rows: PatternRows) -> "pa.Table":
    columns = {name: rows[name].cast(pa.string()) for name in _KEY[:3]}
    columns["time"] = rows["time"].cast(pa.int64())
    columns["lines"] = rows["lines"]
    columns["writer"] = pa.repeat(writer, len(rows)).cast(pa.string())
    return pa.table(columns)


def _patterns_of(total: "pa.Table") -> list[Pattern]:
    found: dict[tuple[str, str], list[tuple[int, int]]] = {}
    lines = np.rint(total["lines_sum"].to_numpy()).astype(np.int64)
    for pattern, level, time_ns, count in zip(
        total["pattern"].to_pylist(),
        total["level"].to_pylist(),
        total["time"].to_pylist(),
        lines.tolist(),
        strict=True,
    ):
        found.setdefault((pattern, level), []).append((time_ns, count))
    patterns = [Pattern(text, level, s) for (text, level), s in found.items()]
    patterns.sort(key=lambda p: (-sum(n for _, n in p.samples), p.pattern, p.level))
    return patterns[:PATTERNS_MAX]


_ANYTHING = "\ue000"
"""The stand-in for a wildcard when a pattern is tested against a line filter. No
filter's text contains this character, but `.` matches it."""


def without_deleted(rows: PatternRows, tombstones: Tombstones) -> PatternRows:
    """Drop the rows whose lines are all known to be deleted or expired.

    We have only the patterns, not the lines. So a delete request's filter hides a
    pattern if the pattern's fixed text passes the filter. Patterns that only might
    match are removed later, when the request is processed; see `scrub`.

    Raises: CorruptData if the labels of a stream are invalid.
    """
    rows = live_rows(rows, tombstones)
    for removal in tombstones.requests:
        if removal.filter and len(rows):
            rows = rows.filter(pa.array(~_deleted(rows, removal)))
    return rows


def _deleted(rows: PatternRows, removal: Tombstone) -> npt.NDArray[np.bool_]:
    """Return for each row whether its lines pass the tombstone's filter."""
    times_ns = rows["time"].cast(pa.int64()).to_numpy()
    found: npt.NDArray[np.bool_] = times_ns < removal.end_ns
    found &= times_ns + SPAN_NS > removal.start_ns
    stages = parse_log_query(removal.filter, allows_any=True).stages
    filters = [stage for stage in stages if isinstance(stage, ast.LineFilter)]
    streams, stream = _dictionary_encoded(rows, "stream")
    found &= np.array(
        [selects(removal.matchers, labels_of_canonical(text)) for text in streams]
    )[stream]
    texts, text = _dictionary_encoded(rows, "pattern")
    lines = [each.replace(WILDCARD, _ANYTHING) for each in texts]
    zeros = np.zeros(len(lines), np.int64)
    batch = EntryBatch(
        (LabelSet.of({}),),
        zeros.astype(np.uint32),
        zeros,
        pa.array(lines, pa.large_string()),
    )
    assert removal.passes is not None
    passes = removal.passes(batch)
    if any(stage.op.is_negative for stage in filters):
        passes &= np.array([WILDCARD not in each for each in texts])
    found &= passes[text]
    return found


def _dictionary_encoded(
    rows: PatternRows, name: str
) -> tuple[list[str], npt.NDArray[np.int32]]:
    """Return the distinct strings of a column, and each row's index into them."""
    codes = rows[name].cast(pa.string()).combine_chunks().dictionary_encode()
    return codes.dictionary.to_pylist(), codes.indices.to_numpy()
