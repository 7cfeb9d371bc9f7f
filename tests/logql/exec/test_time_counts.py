"""Counting from timestamp runs alone gives the same results as counting full rows."""

import numpy as np
import pytest
from hypothesis import given, note, settings
from hypothesis import strategies as st
from naive.cases import STREAMS as LABELS
from naive.cases import some
from naive.compare import are_equal
from naive.evaluate import QueryCase, naive_result
from naive.rows import Entry

from loki_py.logql.parser import parse
from loki_py.logql.plan import plan_of
from loki_py.model.batch import EntryBatch
from loki_py.model.labels import LabelSet
from loki_py.model.runs import TimeRuns

S = 1_000_000_000
STREAMS = tuple(
    LabelSet((("app", f"app{i % 3}"), ("pod", f"pod{i}"))) for i in range(7)
)


def runs_of(streams, times, unused=0):
    """Return one run of timestamps per stream, with the streams numbered in reverse."""
    numbers = np.append(np.arange(len(streams))[::-1], np.full(unused, -1))
    numbers, rows = numbers.astype(np.uint32), np.array(list(map(len, times)))
    arrays = [np.array(each, np.int64) for each in times]
    return TimeRuns(streams, numbers, numbers[: len(streams)], rows, arrays)


def plan(query, step_s):
    return plan_of(parse(query), start_ns=0, end_ns=600 * S, step_ns=step_s * S)


def series_of(plan):
    data = plan.finish().data
    return {
        labels: dict(
            zip(
                np.flatnonzero(data.present[i]).tolist(),
                data.values[i][data.present[i]].tolist(),
                strict=True,
            )
        )
        for i, labels in enumerate(data.labels)
    }


@pytest.mark.parametrize("rows_max", [1, 12, 4_000])
@pytest.mark.parametrize("unused", [0, 500])
@pytest.mark.parametrize("step_s", [1, 60])
@pytest.mark.parametrize(
    "query",
    [
        'sum by (app) (rate({app=~".+"}[1m]))',
        'sum(count_over_time({app=~".+"}[2m]))',
        'sum by (app, none, pod) (count_over_time({app=~".+"}[1m] offset 30s))',
    ],
)
def test_counts_from_runs_equal_counts_from_rows(query, step_s, unused, rows_max):
    """With long, short and empty runs, and with few or many buckets."""
    by_row, by_run = plan(query, step_s), plan(query, step_s)
    scan = by_row.leaves[0].scan
    rng = np.random.default_rng(7)
    lengths = rng.integers(0, rows_max, len(STREAMS), endpoint=True)
    times = [np.sort(rng.integers(scan.start_ns, scan.end_ns, n)) for n in lengths]
    stream = np.arange(len(STREAMS), dtype=np.uint32).repeat(lengths)

    rows, counts = by_row.leaves[0].evaluator, by_run.leaves[0].evaluator
    rows.add(rows.map(EntryBatch(STREAMS, stream, np.concatenate(times), None)))
    counts.add(counts.map_times([runs_of(STREAMS, times, unused)]))

    assert counts.shortcuts.from_times
    assert series_of(by_run) == series_of(by_row)
    assert counts.rows_matched == rows.rows_matched


@pytest.mark.parametrize(
    "query",
    [
        'sum by (app) (rate({app="a"} |= "x" [1m]))',
        'sum by (app) (bytes_rate({app="a"}[1m]))',
        'sum without (app) (rate({app="a"}[1m]))',
        'rate({app="a"}[1m])',
        'sum by (app) (rate({app="a"}[90s]))',
        'sum by (app) (rate({app="a"}[10s]))',
    ],
)
def test_timestamp_shortcut_is_off_for_queries_that_need_rows(query):
    """These queries need lines or all labels, or their range does not fit the step.

    A range fits if it is a multiple of the step.
    """
    assert not plan(query, 60).leaves[0].evaluator.shortcuts.from_times


def test_timestamp_shortcut_is_off_for_a_long_range_with_a_tiny_step():
    query = parse('sum(count_over_time({app="a"}[30d]))')

    [leaf] = plan_of(query, start_ns=0, end_ns=10, step_ns=1).leaves

    assert not leaf.evaluator.shortcuts.from_times


def times_of(entries, scan):
    """Return the timestamps of the entries that match the scan, one run per stream."""
    times = [
        sorted(
            entry.timestamp_ns
            for entry in entries
            if entry.stream == labels
            and scan.start_ns <= entry.timestamp_ns < scan.end_ns
            and all(m.matches(entry.stream.get(m.name, "")) for m in scan.matchers)
        )
        for labels in LABELS
    ]
    return runs_of([LabelSet.of(labels) for labels in LABELS], times)


@settings(max_examples=60, deadline=None)
@given(rng=st.randoms(use_true_random=False))
def test_counts_from_runs_agree_with_the_naive_evaluator(rng):
    """With ranges of one or many steps, offsets, and timestamps on bucket edges."""
    unit_ns = some(rng, [S, S, S // 8, 7_000_000, 1009 * S])
    entries = [
        Entry(some(rng, LABELS), rng.randrange(0, 120) * unit_ns, "")
        for _ in range(rng.randrange(1, 40))
    ]
    selector = some(rng, ['{app=~".+"}', '{app="api"}', '{app="db"}', '{app="none"}'])
    by = some(rng, ["", " by (app)", " by (env, none)", " by (none)", " by (app, env)"])
    function = some(rng, ["rate", "count_over_time"])
    step = some(rng, [1, 5, 10, 60])
    unit_ms = unit_ns // 1_000_000
    span = f"[{some(rng, [step, step, 3 * step, 12 * step]) * unit_ms}ms]"
    offset = some(rng, ["", "", " offset 30s", f" offset {3 * unit_ms}ms"])
    query = f"sum{by} ({function}({selector}{span}{offset}))"
    note(query)
    low, high = rng.randrange(0, 60) * unit_ns, rng.randrange(60, 130) * unit_ns
    case = QueryCase(parse(query), low, high, step_ns=step * unit_ns)
    runs_plan = plan_of(case.expr, start_ns=low, end_ns=high, step_ns=case.step_ns)
    (leaf,) = runs_plan.leaves

    assert leaf.evaluator.shortcuts.from_times
    runs = times_of(entries, leaf.scan)
    leaf.evaluator.add(leaf.evaluator.map_times([runs]))

    times_ns = runs_plan.finish().data.timestamp_ns.tolist()
    got = {
        labels: {times_ns[at]: value for at, value in points.items()}
        for labels, points in series_of(runs_plan).items()
    }
    assert are_equal(got, naive_result(case, entries))


def test_counts_are_correct_when_series_times_buckets_exceed_the_kernel_table():
    streams = [LabelSet((("pod", str(n)),)) for n in range(300)]
    rng = np.random.default_rng(1)
    stream = rng.integers(0, 300, 50_000).astype(np.uint32)
    times, numbers = (
        rng.integers(1, 600 * S, 50_000),
        np.arange(300, dtype=np.uint32),
    )
    runs = TimeRuns(streams, numbers, stream, np.ones(50_000, np.int64), [times])
    by_row, by_run = (plan('sum by (pod) (rate({a="b"}[1s]))', 1) for _ in range(2))
    rows, counts = by_row.leaves[0].evaluator, by_run.leaves[0].evaluator

    rows.add(rows.map(EntryBatch(streams, stream, times, None)))
    counts.add(counts.map_times([runs]))

    assert series_of(by_run) == series_of(by_row)
