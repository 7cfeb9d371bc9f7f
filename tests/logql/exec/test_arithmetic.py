"""Arithmetic between series and numbers."""

import math

import pytest
from logql.engine import batch, points, run_query

from loki_py.errors import LimitExceeded, QueryInvalid
from loki_py.model.results import Scalar

ROWS = batch(
    [
        ({"app": "a", "pod": "1"}, 5, "x"),
        ({"app": "a", "pod": "2"}, 5, "x"),
        ({"app": "a", "pod": "2"}, 6, "x"),
        ({"app": "b", "pod": "1"}, 5, "x"),
    ]
)
COUNT = 'count_over_time({app=~".+"}[10s])'
BY_APP = f"sum by (app) ({COUNT})"
BY_BOTH = f"sum by (app, pod) ({COUNT})"


def at_ten(query, **options):
    """Run an instant query at second 10 and return {labels: value}."""
    vector = run_query(query, ROWS, start=10, end=10, instant=True, **options)
    return dict(zip(vector.labels, vector.values.tolist(), strict=True))


def label(**pairs):
    return tuple(sorted(pairs.items()))


def test_series_match_on_equal_labels():
    """One-to-one matching pairs series whose labels are all equal."""
    assert at_ten(f"{BY_APP} + {BY_APP}") == {label(app="a"): 6, label(app="b"): 2}


def test_group_left_matches_many_series_to_one():
    """Each left series is paired with the right series that has its `on` labels."""
    got = at_ten(f"{BY_BOTH} / on(app) group_left {BY_APP}")

    assert got[label(app="a", pod="2")] == pytest.approx(2 / 3)
    assert got[label(app="b", pod="1")] == 1


def test_many_to_many_matching_is_rejected():
    """The matching labels must be unique on one side."""
    with pytest.raises(QueryInvalid, match="many-to-many matching not allowed"):
        at_ten(f"{BY_APP} / on(app) {BY_BOTH}")


def test_samples_divided_by_zero_are_nan():
    """Dividing samples by zero gives NaN, for modulo too."""
    for op in ("/", "%"):
        got = at_ten(f"{BY_APP} {op} 0")
        assert got
        assert all(math.isnan(value) for value in got.values())


def test_constant_divided_by_zero_is_infinite():
    """A constant expression follows IEEE 754."""
    got = run_query("1 / 0", ROWS, start=10, end=10, instant=True)

    assert isinstance(got, Scalar)
    assert got.value == math.inf


def test_comparison_filters_samples_unless_it_has_bool():
    """A comparison keeps the samples that satisfy it; with `bool` it returns 0 or 1."""
    assert at_ten(f"{BY_APP} > 1") == {label(app="a"): 3}
    assert at_ten(f"1 < {BY_APP}") == {label(app="a"): 3}
    assert at_ten(f"{BY_APP} > bool 1") == {label(app="a"): 1, label(app="b"): 0}


def test_and_or_unless_select_series_by_their_labels():
    """and, or and unless choose series by their labels."""
    a_only = f'{BY_APP} and sum by (app) (count_over_time({{app="a"}}[10s]))'

    assert list(at_ten(a_only)) == [label(app="a")]
    assert list(at_ten(a_only.replace(" and ", " unless "))) == [label(app="b")]
    assert list(at_ten(f"vector(0) or {BY_APP}")) == [
        (),
        label(app="a"),
        label(app="b"),
    ]


def test_topk_keeps_labels_and_label_order():
    """`topk` picks series within each group; only `sort` orders them by value."""
    assert at_ten(f"topk(1, {BY_BOTH})") == {label(app="a", pod="2"): 2}
    assert len(at_ten(f"topk by (app) (1, {BY_BOTH})")) == 2
    assert list(at_ten(f"sort({BY_APP})")) == [label(app="b"), label(app="a")]


def test_label_replace_expands_an_unknown_group_number_to_an_empty_string():
    """The group number may even have thousands of digits."""
    got = at_ten(f'label_replace({BY_APP}, "x", "<$7${"9" * 5000}>", "app", "(a)")')

    assert label(app="a", x="<>") in got


def test_label_replace_rewrites_only_if_the_whole_value_matches():
    """The pattern is anchored, and its capture groups fill in the replacement."""
    got = at_ten(f'label_replace({BY_APP}, "x", "<$1>", "app", "(a)")')

    assert set(got) == {label(app="a", x="<a>"), label(app="b")}


def test_series_limit_applies_only_to_the_result():
    """Series inside a sum do not count against the limit."""
    assert at_ten(f"sum({BY_BOTH})", series_max=1) == {(): 4}
    with pytest.raises(LimitExceeded, match=r"maximum number of series \(1\)"):
        at_ten(BY_APP, series_max=1)


def test_series_limit_allows_thousands_of_inner_series_if_the_result_is_small():
    """A query with a small result succeeds, however many inner series it has."""
    rows = batch([({"app": "a", "pod": f"{i:04}"}, 1, "x" * i) for i in range(2_000)])
    every = 'bytes_over_time({app="a"}[10s])'
    labelled = 'sum by (n) (count_over_time({app="a"} | label_format n=pod [10s]))'

    for query, size in (
        (f"sum({every})", 1),
        (f"topk(3, {every})", 3),
        (f"count(topk(600, {every}))", 1),
        (f"max by (app) ({labelled})", 1),
        (f"{every} > 1990", 9),
    ):
        vector = run_query(query, rows, end=10, instant=True, series_max=500)
        assert len(vector.labels) == size, query
    for query in (every, labelled, f"topk(501, {every})"):
        with pytest.raises(LimitExceeded, match=r"maximum number of series \(500\)"):
            run_query(query, rows, end=10, instant=True, series_max=500)


def test_range_query_of_a_constant_returns_one_series():
    """A number has a point at every step."""
    assert points(run_query("2 * 3", ROWS, start=0, end=2)) == {(): {0: 6, 1: 6, 2: 6}}


@pytest.mark.parametrize("value", [0.7, 0.1, -2.675, 1e308])
@pytest.mark.parametrize(
    "form",
    [
        "avg(max_over_time({}))",
        "avg(avg_over_time({}))",
        "avg_over_time({}) by (app)",
        "quantile_over_time(0.95, {}) by (app)",
    ],
)
def test_mean_and_quantile_of_equal_values_are_that_value(form, value):
    rows = batch(
        [({"app": "a", "pod": f"{n % 7}"}, 1 + n // 3, f"v={value}") for n in range(90)]
    )
    query = form.format('{app="a"} | logfmt | unwrap v [20s]')

    matrix = run_query(query, rows, start=1, end=50, step=1)

    assert set(matrix.value.tolist()) == {value}
