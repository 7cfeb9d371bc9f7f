"""Queries over many series: their cost is proportional to the number of samples.

Results must not change when series are computed in slices (a few series at a time), or
are identified by a hash instead of their labels.
"""

import random
import tracemalloc

import numpy as np
import pytest
from fakes.entry_batches import batch_of
from fakes.logql_engine import engine_result
from hypothesis import given, settings
from hypothesis import strategies as st
from logql.engine import SECOND_NS, batch, points, run_query
from naive import evaluate
from naive.compare import are_equal
from naive.rows import Entry

from loki_py.api.query.encode import encode_result
from loki_py.errors import LimitExceeded, QueryInvalid
from loki_py.logql.exec import range_leaf, series, summaries
from loki_py.logql.exec.grid import Grid
from loki_py.logql.exec.label_keys import key_of
from loki_py.logql.exec.range_plan import ranges_of, with_pushed_groupings
from loki_py.logql.exec.table import VALUES_MAX, SlicedTable, StepTable
from loki_py.logql.exec.tree import data_of
from loki_py.logql.parser import parse
from loki_py.logql.plan import plan_of

POINTS = 3
GRID = Grid(0, 1_000_000_000, POINTS)
RATE = 'rate({x="y"}[1s])'
OTHER = 'rate({x="z"}[1s])'
QUERIES = (
    RATE,
    f"{RATE} > 1",
    f"2 - {RATE}",
    f"topk(2, {RATE})",
    f"bottomk(2, {RATE}) by (a)",
    f"topk(1, sum by (a, b) ({RATE}) * 2)",
    f"topk(2, sum by (b) ({RATE}))",
    f"sum({RATE})",
    f"sum by (a) ({RATE} > bool 1)",
    f"sum without (a) ({RATE})",
    f"avg by (a) ({RATE})",
    f"count by (b) ({RATE} != 2)",
    f"min by (a) ({RATE})",
    f"max({RATE})",
    f"stddev by (a) ({RATE})",
    f"stdvar({RATE})",
    f"sum(topk(3, {RATE})) by (b)",
    f"{RATE} + {OTHER}",
    f"max by (a) ({RATE} or {OTHER})",
    f"{RATE} unless {OTHER}",
    f'label_replace({RATE}, "c", "$1", "a", "(.*)")',
)
SORTS = (f"sort({RATE})", f"sort_desc(sum by (a, b) ({RATE}))")
LABELS = [(("a", a), ("b", b)) for a in "123" for b in "12345"]
VALUE = st.sampled_from([None, 0.0, 1.0, 1.0, 2.0, -3.5, 1e-3, np.nan, np.inf, -np.inf])


def sorted_by_labels(rows):
    return sorted(rows, key=lambda row: row[0])


ROWS = st.lists(
    st.tuples(st.sampled_from(LABELS), st.tuples(VALUE, VALUE, VALUE)),
    max_size=9,
    unique_by=lambda row: row[0],
).map(sorted_by_labels)


def table_of(rows):
    cells = [value for _, row in rows for value in row]
    present = np.flatnonzero([value is not None for value in cells])
    values = np.array([cells[i] for i in present], float)
    return StepTable.of_points(
        [key_of(one) for one, _ in rows], POINTS, present, values
    )


def sliced(rows, *, by_one):
    parts = [[row] for row in rows] if by_one and rows else [rows]
    return SlicedTable(lambda: map(table_of, parts))


def result_of(query, rows_of_ranges, *, by_one, instant=False):
    """Return the labels and values of the result, or the error message."""
    expr = with_pushed_groupings(parse(query))
    leaves = {
        each: sliced(rows, by_one=by_one)
        for each, rows in zip(ranges_of(expr), rows_of_ranges, strict=False)
    }
    try:
        data = data_of(expr, leaves, grid=GRID, instant=instant, series_max=0)
    except QueryInvalid as error:
        return str(error)
    if instant:
        return [*zip(data.labels, data.values.tolist(), strict=True)]
    values = np.where(data.present, data.values, -7.25)
    return list(data.labels), values


@settings(max_examples=60, deadline=None)
@given(ROWS, ROWS, st.sampled_from(QUERIES))
def test_result_is_the_same_with_one_slice_per_series(rows, others, query):
    whole = result_of(query, [rows, others], by_one=False)
    by_one = result_of(query, [rows, others], by_one=True)

    if isinstance(whole, str):
        assert by_one == whole
        return
    assert by_one[0] == whole[0]
    if "std" in query:
        np.testing.assert_allclose(by_one[1], whole[1], rtol=1e-12)
    else:
        np.testing.assert_array_equal(by_one[1], whole[1])


@settings(max_examples=20, deadline=None)
@given(ROWS, st.sampled_from(SORTS))
def test_sort_order_is_the_same_with_one_slice_per_series(rows, query):
    rows = [(labels, (row[0], None, None)) for labels, row in rows]
    whole = result_of(query, [rows], by_one=False, instant=True)

    by_one = result_of(query, [rows], by_one=True, instant=True)

    np.testing.assert_equal(by_one, whole)


@pytest.mark.parametrize("function", ["topk", "bottomk"])
def test_topk_and_bottomk_prefer_infinity_to_nan(function):
    worst = -np.inf if function == "topk" else np.inf
    rows = [(LABELS[0], (np.nan,) * 3), *((one, (worst,) * 3) for one in LABELS[1:3])]

    labels, values = result_of(f"{function}(1, {RATE})", [rows], by_one=False)

    assert labels == [LABELS[1]]
    assert (values == worst).all()


@pytest.mark.parametrize(
    "function",
    ["quantile_over_time(0.3, {} [9s])", "rate_counter({} [9s])",
     "quantile_over_time(0.3, {} [4s])", "stddev_over_time({} [9s])"],
)  # fmt: skip
def test_range_function_is_the_same_with_one_slice_per_series(function, monkeypatch):
    """A series has the same values whether it is computed alone or with others."""
    rng = np.random.default_rng(3)
    rows = batch(
        ({"app": "a", "pod": f"{rng.integers(5)}"}, i / 5, f"v={rng.random()}")
        for i in range(400)
    )
    query = function.format('{app="a"} | logfmt | unwrap v')
    whole = points(run_query(query, rows, end=80, step=4))

    monkeypatch.setattr(summaries, "SLICE_CELLS", 1)

    assert points(run_query(query, rows, end=80, step=4)) == whole


SAMPLES = '{app="a"} | logfmt | unwrap v'
INNER = [
    *(f"{name}_over_time({SAMPLES} [W])" for name in ("avg", "max", "min", "last")),
    f"stddev_over_time({SAMPLES} [W]) without (pod)",
    f"max_over_time({SAMPLES} [W]) by (level, id)",
    f"quantile_over_time(0.7, {SAMPLES} [W])",
    f"rate_counter({SAMPLES} [W])",
    'count_over_time({app="a"} | logfmt [W])',
]
OUTER = [
    "sum(X)",
    "max by (level) (X)",
    "min by (pod, v) (X)",
    "max without (id) (X)",
    "avg without (id, level) (X)",
    "stddev by (pod) (X * 2)",
    "count by (pod) (X) / on () group_left count(X)",
    "max by (id) (X) - max without (app, level, pod, v, zone) (X)",
    'count by (to) (label_replace(X, "to", "$1", "level", "(e).*"))',
]


@pytest.mark.parametrize("inner", INNER)
def test_projected_series_agree_with_the_naive_evaluator(inner, monkeypatch):
    """Projected series have only the labels that the query reads, plus a hash.

    The series here are spread over several batches, intermediate merges and slices.
    Some series differ only in an empty label.
    """
    monkeypatch.setattr(summaries, "SLICE_CELLS", 20)
    monkeypatch.setattr(summaries, "_HELD_STATES_MAX", 30)
    rng = random.Random(inner)
    monkeypatch.setattr(series, "_PYTHON_ROWS_MAX", rng.choice([0, 64]))
    entries = [
        Entry(
            {"app": "a", "pod": rng.choice("12")},
            i * SECOND_NS + rng.randrange(3),
            f"v={rng.randrange(9)} id={rng.randrange(6)} "
            + rng.choice(["level=error", "level=info", "level=", ""]),
            {"zone": "eu"} if rng.random() < 0.2 else {},
        )
        for i in range(90)
    ]
    rows = [(e.stream, e.timestamp_ns, e.line, e.metadata) for e in entries]
    batches = [batch_of(rows[at : at + 30]) for at in range(0, len(rows), 30)]

    for outer in OUTER:
        query = outer.replace("X", inner.replace("W", rng.choice(["7s", "30s", "53s"])))
        if rng.random() < 0.5:
            query = query.replace("logfmt", "logfmt --keep-empty")
        case = evaluate.QueryCase(
            parse(query), 0, 120 * SECOND_NS, step_ns=10 * SECOND_NS
        )
        want = evaluate.naive_result(case, entries)

        assert are_equal(engine_result(case, batches), want), query


@pytest.mark.parametrize(
    ("query", "label_sets", "states"),
    [
        (f"sum(avg_over_time({SAMPLES} [10s]))", 1, 100),
        (f"max by (level) (max_over_time({SAMPLES} [10s]))", 2, 2),
        (f"min by (level) (max_over_time({SAMPLES} [10s]))", 2, 100),
        (f"topk(1, max_over_time({SAMPLES} [10s]))", 100, 100),
    ],
)
def test_only_the_labels_that_the_query_reads_are_built(query, label_sets, states):
    rows = batch(({"app": "a"}, 1, f"v=1 id={i} level={i % 2}") for i in range(100))
    plan = plan_of(parse(query), start_ns=0, end_ns=SECOND_NS, instant=True)

    (partial,) = plan.leaves[0].evaluator.map(rows)

    assert (len(partial.labels), len(partial.block.series)) == (label_sets, states)


def test_range_aggregation_used_twice_in_a_query_is_read_once():
    inner = f"max_over_time({SAMPLES} [10s])"
    query = f"max by (a) ({inner}) / on () group_left avg by (b) ({inner})"

    assert len(plan_of(parse(query), start_ns=0, end_ns=1).leaves) == 1


LINES = 10_000
ONE_SERIES_EACH = batch(({"app": "a"}, i + 1, f"v={i} id={i}") for i in range(LINES))


@pytest.mark.parametrize(
    ("query", "expected"),
    [
        ("count({})", lambda t: min(t, 3600)),
        ("sum({})", lambda t: sum(range(max(t - 3600, 0), t))),
        ("max(topk(2, {}))", lambda t: t - 1),
    ],
)
def test_query_with_one_series_per_line_and_long_windows_needs_little_memory(
    query, expected
):
    """The inner series have 30 million points, of 100 million (series, step) pairs."""
    query = query.format(f"avg_over_time({SAMPLES} [1h])")
    tracemalloc.start()
    try:
        found = points(run_query(query, ONE_SERIES_EACH, end=LINES))[()]
        peak_bytes = tracemalloc.get_traced_memory()[1]
    finally:
        tracemalloc.stop()

    assert all(found[t] == expected(t) for t in range(1, LINES + 1, 97))
    assert peak_bytes < 50 << 20


def test_a_sparse_result_of_a_million_points_is_returned():
    query = f"avg_over_time({SAMPLES} [100s])"

    matrix = run_query(query, ONE_SERIES_EACH, end=LINES + 100, series_max=LINES)

    assert matrix.points_count == 1_000_000
    response = encode_result(matrix, {})
    assert b'"id":"42"},"values":[[43,"42"],[44,"42"],' in response
    assert response.count(b',"42"]') == 100


def many(count, points):
    """Yield tables of 100 series; each series is one run of `points` equal values."""
    for first in range(0, count, 100):
        keys = [key_of((("n", f"{i:06}"),)) for i in range(first, first + 100)]
        start, length = np.zeros(100, np.int64), np.full(100, points)
        yield StepTable(keys, points, np.arange(100), start, length, np.ones(100))


def test_result_with_too_many_points_is_refused_and_the_error_gives_the_count():
    expr, steps = parse(RATE), VALUES_MAX // 100 + 1
    leaves = {expr: SlicedTable(lambda: many(100, steps))}

    with pytest.raises(LimitExceeded, match=f"{100 * steps} .*{VALUES_MAX}") as info:
        data_of(expr, leaves, grid=Grid(0, 1, steps), instant=False, series_max=0)

    assert info.value.status == 400


def test_aggregation_whose_groups_have_too_many_points_is_refused(monkeypatch):
    monkeypatch.setattr("loki_py.logql.exec.table.VALUES_MAX", 1000)
    expr = parse(f"max by (n) ({RATE})")
    leaves = {ranges_of(expr)[0]: SlicedTable(lambda: many(100, 1 << 30))}

    with pytest.raises(LimitExceeded, match="at least 1600 points"):
        data_of(expr, leaves, grid=Grid(0, 1, 1 << 30), instant=False, series_max=0)


def test_too_many_series_are_rejected_before_all_slices_are_computed():
    """If the series and point limits are exceeded, the series limit is reported.

    That is the error that clients recognize.
    """
    expr, tables = parse(RATE), iter([*many(1_000, VALUES_MAX)])
    leaves = {expr: SlicedTable(lambda: tables)}

    with pytest.raises(LimitExceeded, match=r"maximum number of series \(50\)"):
        data_of(expr, leaves, grid=GRID, instant=False, series_max=50)

    assert len(list(tables)) == 9


@pytest.mark.parametrize("query", ["{}", "sum by (id) ({})", "max by (id) ({})"])
def test_too_many_series_end_the_query_before_all_lines_are_read(query):
    expr = parse(query.format(f"sum_over_time({SAMPLES} [1m])"))
    (leaf,) = plan_of(expr, start_ns=0, end_ns=LINES * SECOND_NS).leaves
    leaf.evaluator.add(leaf.evaluator.map(ONE_SERIES_EACH.slice(0, 500)))

    with pytest.raises(LimitExceeded, match=r"maximum number of series \(500\)"):
        leaf.evaluator.add(leaf.evaluator.map(ONE_SERIES_EACH.slice(500, 501)))


def test_label_sets_merged_by_an_aggregation_count_once_for_the_series_limit():
    rows = batch([({"app": "a"}, 1, "v=1 id="), ({"app": "a"}, 2, "v=3")])
    inner = 'sum_over_time({app="a"} | logfmt --keep-empty | unwrap v [5s])'

    found = run_query(f"avg by (id) ({inner})", rows, end=2, instant=True, series_max=1)

    assert (found.labels, found.values.tolist()) == ([()], [2])


@pytest.mark.parametrize("value", ["Inf", "-Inf", "NaN"])
@pytest.mark.parametrize("function", ["stddev", "stdvar"])
def test_stddev_and_stdvar_of_one_series_are_zero_even_if_it_is_not_finite(
    function, value
):
    """Other non-finite inputs give NaN.

    These are a group of two such series, and the `_over_time` function of one such
    sample.
    """
    rows = batch([({"app": "a", "pod": pod}, 1, f"v={value}") for pod in "12"])
    inner = f"last_over_time({SAMPLES} [5s])"

    def values(query):
        return run_query(query, rows, end=2, instant=True).values

    assert values(f"{function} by (pod) ({inner})").tolist() == [0, 0]
    np.testing.assert_equal(values(f"{function}({inner})"), [np.nan])
    np.testing.assert_equal(
        values(f"{function}_over_time({SAMPLES} [5s])"), [np.nan] * 2
    )


ENTRIES = batch([({"app": "a", "pod": f"{i}"}, 1, "x") for i in range(4)])


def test_range_aggregation_with_too_many_series_is_refused(monkeypatch):
    monkeypatch.setattr(range_leaf, "_SERIES_MAX", 3)

    with pytest.raises(LimitExceeded, match="more than 3 series"):
        run_query(
            'topk(1, count_over_time({app="a"}[10s]))', ENTRIES, end=10, instant=True
        )


@pytest.mark.parametrize(
    "function",
    ["quantile_over_time(0.5, {} [10s])", "quantile_over_time(0.5, {} [15s])"],
)
def test_quantile_query_with_too_many_samples_is_rejected(monkeypatch, function):
    monkeypatch.setattr(summaries, "_SAMPLES_MAX", 3)
    query = function.format('{app="a"} | unwrap pod')

    with pytest.raises(LimitExceeded, match="more than 3 samples"):
        run_query(query, ENTRIES, end=10, step=10)


def test_aggregation_states_over_the_sample_limit_are_rejected(monkeypatch):
    monkeypatch.setattr(summaries, "_HELD_STATES_MAX", 1)
    monkeypatch.setattr(summaries, "_SAMPLES_MAX", 3)

    with pytest.raises(LimitExceeded, match="more than 3 samples"):
        run_query('count_over_time({app="a"}[10s])', ENTRIES, end=10, instant=True)
