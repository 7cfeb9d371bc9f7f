"""Queries over the lines of `uniform_logs.py`."""

import json
from dataclasses import dataclass

from bench.workloads.uniform_logs import Workload

ALL = '{env=~"prod|dev"}'
QUARTER = '{region="eu-west"}'


@dataclass(frozen=True)
class Query:
    """One range query.

    Attributes:
        name: identifies the query in the output.
        logql: the query; TRACE is replaced by a trace id from the workload.
        limit: the maximum number of lines; None for metric queries.
        step_s: the step of metric queries.
    """

    name: str
    logql: str
    limit: int | None = None
    step_s: int = 60

    def path(self) -> str:
        return "/loki/api/v1/query_range"

    def params(self, workload: Workload) -> dict[str, str]:
        found = {
            "query": self.logql.replace("TRACE", workload.needle()),
            "start": str(workload.start_ns),
            "end": str(workload.end_ns),
        }
        if self.limit is None:
            return {**found, "step": str(self.step_s)}
        return {**found, "limit": str(self.limit)}


@dataclass
class Summary:
    """The size of a result, and the sum of its values."""

    lines: int = 0
    series: int = 0
    total: float = 0.0


def summary_of(body: bytes) -> Summary:
    """Return the line count, series count and sum of values of a query response."""
    data = json.loads(body)["data"]
    summary = Summary(series=len(data["result"]))
    for series in data["result"]:
        if data["resultType"] == "streams":
            summary.lines += len(series["values"])
        else:
            values = series.get("values") or [series["value"]]
            summary.total += sum(float(value) for _, value in values)
    summary.total = round(summary.total, 3)
    return summary


LOGFMT = (
    Query("needle", f'{ALL} |= "TRACE"', limit=100),
    Query("newest", '{app="app7"}', limit=1000),
    Query("filter_limit", '{env="prod"} |= "status=500"', limit=1000),
    Query("rate_by_app", 'sum by (app) (rate({env="prod"}[1m]))'),
    Query(
        "errors_by_app",
        'sum by (app) (count_over_time({env="prod"} |= "level=error" [1m]))',
    ),
    Query(
        "regex_count",
        f'sum(count_over_time({ALL} |~ "path=/api/v[12]/[co].* status=5" [1m]))',
    ),
    Query("by_status", f"sum by (status) (count_over_time({QUARTER} | logfmt [1m]))"),
    Query(
        "quantile",
        f"quantile_over_time(0.99, {QUARTER} | logfmt"
        " | unwrap duration_seconds(duration) [1m]) by (app)",
    ),
    Query(
        "top_paths",
        'topk(3, sum by (path) (rate({app="app7"} | logfmt | level="error" [5m])))',
    ),
)

JSON = (
    Query(
        "json_by_status", f"sum by (status) (count_over_time({QUARTER} | json [1m]))"
    ),
    Query(
        "json_quantile",
        f"quantile_over_time(0.99, {QUARTER} | json"
        " | unwrap duration_seconds(duration) [1m]) by (app)",
    ),
    Query(
        "json_top_paths",
        'topk(3, sum by (path) (rate({app="app7"} | json | level="error" [5m])))',
    ),
)
