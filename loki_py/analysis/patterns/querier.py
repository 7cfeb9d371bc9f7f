"""The patterns of Loki's API: each has a level and a curve, and works with `|>`."""

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from functools import partial

import numpy as np
import polars as pl

from loki_py.analysis.patterns.counting import counted
from loki_py.analysis.patterns.counts import Counts, Steps, whole_counts
from loki_py.analysis.patterns.line_patterns import line_patterns_of
from loki_py.analysis.patterns.texts import FramedMessages
from loki_py.analysis.scans import Scans
from loki_py.base.time_units import NS_PER_S
from loki_py.logql import ast
from loki_py.model.batch import Rows
from loki_py.model.matchers import Matcher
from loki_py.querier.service import Querier
from loki_py.scan.spec import TIMES_ONLY, Scan

STEP_NS_MIN = 10 * NS_PER_S

PATTERNS_MAX = 5_000
"""Maximum patterns in a result; those with the fewest lines are left out."""

SHAPED_BYTES_MAX = 16 << 30
"""With more bytes of lines, even their shapes take too long, and a sample is read."""

_KEY = ("pattern", "level")


@dataclass(frozen=True, slots=True)
class Pattern:
    """One pattern of the lines of one level.

    Attributes:
        samples: int64[n, 2]; a step's start in ns and its lines, in time order.
    """

    pattern: str
    level: str
    samples: Rows


@dataclass(frozen=True, slots=True)
class PatternResult:
    """Patterns by descending line count, and warnings about missing entries."""

    patterns: Sequence[Pattern]
    missing: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True)
class PatternQuerier:
    """Serves the pattern queries of all tenants.

    Attributes:
        left_out: called with the lines of the patterns that a result has no room for.
    """

    querier: Querier
    left_out: Callable[[int], None]

    async def select(
        self,
        tenant: str,
        matchers: Sequence[Matcher],
        *,
        start_ns: int,
        end_ns: int,
        step_ns: int,
    ) -> PatternResult:
        """Return the patterns of matching streams in [start, end).

        Raises: RequestRejected, Unavailable.
        """
        if start_ns == end_ns:
            return PatternResult(())
        scans = Scans(self.querier, tenant)
        texts = FramedMessages(ast.LogQuery(tuple(matchers), ()))
        scan = Scan(tuple(matchers), start_ns, end_ns, TIMES_ONLY)
        steps = Steps(0, max(step_ns, STEP_NS_MIN))
        async with self.querier.deadline(tenant):
            extent = await scans.extent_of(scan)
            uses_shapes = extent.line_bytes <= SHAPED_BYTES_MAX
            counts = await counted(scans, texts, extent, steps, uses_shapes=uses_shapes)
            rank = partial(self._ranked, counts, steps.step_ns)
            patterns = await self.querier.executor.call(rank, tenant=tenant)
        return PatternResult(patterns, tuple(scans.warnings))

    def _ranked(self, counts: Counts, step_ns: int) -> list[Pattern]:
        messages = counts.messages.filter(pl.col("text") != "|")  # of empty lines
        patterns = messages.select("id", pattern=line_patterns_of(messages["text"]))
        patterns = patterns.with_columns(number=pl.col("pattern").rank("dense"))
        levels = pl.Enum(counts.lines["level"].unique().sort())
        level = pl.col("level").to_physical()
        cell = (pl.col("step") - pl.min("step")) * len(levels.categories) + level
        points = (
            counts.lines.lazy()
            .join(patterns.lazy().drop("pattern"), "id")
            .group_by("step", pl.col("level").cast(levels), "number")
            .agg(pl.sum("weight"))
            .sort(cell * len(patterns) + pl.col("number"))
            .collect()
        )
        step = points["step"].to_numpy()
        lines = whole_counts(points["weight"].to_numpy(), step)
        curves = (
            points.with_columns(lines=lines)
            .with_row_index()
            .group_by("number", "level")
            .agg("index", total=pl.sum("lines"))
            .join(patterns.unique("number"), "number")
            .sort(-pl.col("total"), *_KEY)
        )
        self.left_out(int(curves["total"][PATTERNS_MAX:].sum()))
        samples = np.column_stack([step * step_ns, lines])
        shown = curves.head(PATTERNS_MAX)
        return [
            Pattern(text, level, samples[index.to_numpy()])
            for text, level, index in zip(*shown[[*_KEY, "index"]], strict=True)
        ]
