"""The reference evaluator: one entry, one stage and one timestamp at a time."""

from dataclasses import dataclass

from naive.metrics import Evaluation, QueryFailed, selected
from naive.rows import Row
from naive.stages import passes
from naive.stream_hash import stream_hash

from loki_py.logql import ast
from loki_py.model.labels import LabelSet

__all__ = ["QueryCase", "QueryFailed", "naive_result"]


@dataclass(frozen=True)
class QueryCase:
    """A parsed query and the request's parameters, times in nanoseconds."""

    expr: object
    start_ns: int
    end_ns: int
    step_ns: int = 1_000_000_000
    limit: int = 100
    forward: bool = False
    interval_ns: int = 0
    instant: bool = False


def naive_result(case, entries):
    """Return the result of a query.

    For a log query: {labels: [(timestamp_ns, line)]}; for a metric query over a
    range: {labels: {timestamp_ns: value}}; for an instant query: {labels: value} in
    result order, or a number. `entries` are in order of arrival.

    Raises: QueryFailed.
    """
    if isinstance(case.expr, ast.LogQuery):
        return log_result(case, entries)
    evaluation = Evaluation(entries, instant=case.instant)
    if case.instant:
        found = evaluation.at(case.expr, case.end_ns)
        if isinstance(found, float) or sorts(case.expr):
            return found
        return dict(sorted(found.items()))
    series = {}
    for when in times_of(case):
        found = evaluation.at(case.expr, when)
        found = {(): found} if isinstance(found, float) else found
        for labels, value in found.items():
            points = series.setdefault(tuple(labels), {})
            if when in points:
                raise QueryFailed("the same labels twice")
            points[when] = value
    return dict(sorted(series.items()))


def times_of(case):
    """Return the evaluation timestamps: multiples of the step that span the range."""
    step = case.step_ns
    first = case.start_ns // step
    last = -(-case.end_ns // step)
    return [count * step for count in range(first, last + 1)]


def sorts(node):
    """Return whether some part of an expression sorts."""
    function = getattr(node, "function", None)
    if getattr(function, "is_sort", False):
        return True
    parts = (getattr(node, name, None) for name in ("left", "right", "operand"))
    return any(sorts(part) for part in parts if part is not None)


def log_result(case, entries):
    found = []
    for arrival, entry in enumerate(entries):
        end_ns = max(case.end_ns, case.start_ns + 1)
        inside = case.start_ns <= entry.timestamp_ns < end_ns
        if not inside or not selected(case.expr.matchers, entry):
            continue
        row = Row(entry)
        if passes(row, case.expr.stages):
            labels = tuple(sorted(row.labels().items()))
            stream_order = stream_hash(LabelSet.of(entry.stream)), LabelSet(labels).text
            found.append((entry.timestamp_ns, stream_order, arrival, labels, row.line))
    return by_stream(spaced(ordered(found, case), case.interval_ns))


def ordered(found, case):
    """Return the first `limit` rows, ordered by timestamp, stream and arrival."""
    if case.forward:
        found.sort()
    else:
        found.sort(key=lambda row: (-row[0], row[1], -row[2]))
    return found[: case.limit]


def spaced(rows, interval_ns):
    """Keep the first row, then each row at least `interval_ns` from the last kept."""
    kept = []
    for row in rows:
        if not kept or abs(row[0] - kept[-1][0]) >= interval_ns:
            kept.append(row)
    return kept


def by_stream(rows):
    streams = {}
    for timestamp_ns, _, _, labels, line in rows:
        streams.setdefault(labels, []).append((timestamp_ns, line))
    return dict(sorted(streams.items()))
