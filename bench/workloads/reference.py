"""The expected result of a query, computed from the events of the mixed workload.

For every route, a result is a flat mapping. It maps (timestamp, line) to a count for
log queries, (labels, timestamp) to a value for metric queries, and each name to 1 for
lists of names.
"""

import collections
import json
import math
from collections.abc import Hashable, Mapping
from dataclasses import dataclass, field
from functools import partial

import polars as pl

from bench.workloads.mixed_logs import NS_PER_S

Result = Mapping[Hashable, float]
TIMESTAMP = pl.col("timestamp_ns")
ESTIMATE_ERROR_MAX = 0.25


@dataclass(frozen=True)
class Lines:
    """A log query's result: the newest `limit` lines, formatted by `line`."""

    limit: int = 1_000
    line: pl.Expr = field(default_factory=lambda: pl.col("line"))

    def reduced(self, rows: pl.DataFrame) -> pl.DataFrame:
        return rows.tail(self.limit).select(TIMESTAMP, self.line)

    def expected(self, rows: pl.DataFrame) -> Result:
        return collections.Counter(rows.tail(self.limit).iter_rows())

    def parsed(self, body: bytes) -> Result:
        streams = json.loads(body)["data"]["result"]
        return collections.Counter(
            (int(entry[0]), entry[1]) for each in streams for entry in each["values"]
        )


@dataclass(frozen=True)
class Samples:
    """A metric query's result: a value for each group of entries and each step.

    The query's range, such as `[5m]`, must equal its step.

    Attributes:
        by: maps each label of the result to a column of the events.
        value: aggregates the rows of a group; by default it counts them.
        summed_over: result labels that cannot be derived from the events. Series that
            differ only in these labels are summed before the comparison.
    """

    step_s: int
    by: Mapping[str, str] = field(default_factory=dict)
    value: pl.Expr = field(default_factory=pl.len)
    summed_over: tuple[str, ...] = ()

    def reduced(self, rows: pl.DataFrame) -> pl.DataFrame:
        end_s = -(-TIMESTAMP // (self.step_s * NS_PER_S)) * self.step_s
        columns = {*self.by.values(), *self.value.meta.root_names()}
        return rows.select(*sorted(columns), end_s=end_s)

    def expected(self, rows: pl.DataFrame) -> Result:
        groups = rows.group_by("end_s", *self.by.values()).agg(value=self.value)
        result = {}
        for end_s, *values, value in groups.iter_rows():
            pairs = zip(self.by, values, strict=True)
            labels = sorted((name, str(v)) for name, v in pairs if v is not None)
            result[tuple(labels), end_s] = value
        return result

    def parsed(self, body: bytes) -> Result:
        result = collections.Counter()
        for series in json.loads(body)["data"]["result"]:
            pairs = series["metric"].items()
            labels = sorted(p for p in pairs if p[1] and p[0] not in self.summed_over)
            for end_s, value in series.get("values") or [series["value"]]:
                result[tuple(labels), round(end_s)] += float(value)
        return result


@dataclass(frozen=True)
class Names:
    """The values of one label, from the label values, series or volume endpoint."""

    label: str

    def reduced(self, rows: pl.DataFrame) -> pl.DataFrame:
        return rows.select(self.label).unique()

    def expected(self, rows: pl.DataFrame) -> Result:
        return dict.fromkeys(rows[self.label], 1)

    def parsed(self, body: bytes) -> Result:
        data = json.loads(body)["data"]
        if isinstance(data, dict):
            data = [series["metric"] for series in data["result"]]
        return {each if isinstance(each, str) else each[self.label]: 1 for each in data}


@dataclass(frozen=True)
class Entries:
    """The number of entries, as `index/stats` reports it."""

    def reduced(self, rows: pl.DataFrame) -> pl.DataFrame:
        return rows.select(pl.len())

    def expected(self, rows: pl.DataFrame) -> Result:
        return {"entries": rows["len"].sum()}

    def parsed(self, body: bytes) -> Result:
        return {"entries": json.loads(body)["entries"]}


@dataclass(frozen=True)
class Estimate(Entries):
    """The number of entries, as an insight estimates it from a sample."""

    def parsed(self, body: bytes) -> Result:
        data = json.loads(body)["data"]
        if isinstance(data, list):  # patterns
            return {"entries": sum(n for each in data for _, n in each["samples"])}
        return {"entries": data.get("selection", data)["lines"]}


Reference = Lines | Samples | Names | Entries


def difference(found: Result, expected: Result, *, is_estimate: bool = False) -> str:
    """Describe how two results differ; "" if they agree."""
    close = partial(math.isclose, rel_tol=ESTIMATE_ERROR_MAX if is_estimate else 1e-9)
    wrong = [
        key
        for key in found.keys() | expected.keys()
        if not close(found.get(key, math.nan), expected.get(key, math.nan))
    ]
    if not wrong:
        return ""
    key = min(wrong)
    return (
        f"{len(wrong)} values differ, {len(expected)} expected; "
        f"{key!r:.200} is {found.get(key)}, not {expected.get(key)}"
    )
