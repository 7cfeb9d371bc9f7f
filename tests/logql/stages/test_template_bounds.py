"""Template output is bounded, however it is produced and for any number of lines."""

import pytest
from logql.engine import batch, points, run_query

from loki_py.errors import LimitExceeded
from loki_py.logql.exec import range_leaf
from loki_py.logql.template import bounds

A = {"app": "a"}
ROWS = batch([(A, i, f"n={i}") for i in range(64)])
OUTPUT_BYTES_MAX = 10_000


@pytest.fixture(autouse=True)
def small_bound(monkeypatch):
    monkeypatch.setattr(bounds, "OUTPUT_BYTES_MAX", OUTPUT_BYTES_MAX)


@pytest.mark.parametrize(
    "stages",
    [
        "line_format `{{ repeat 200 __line__ }}`",
        "line_format `{{ range 200 }}{{ __line__ }}{{ end }}`",
        "line_format `{{ $x := repeat 200 __line__ }}{{ $x }}`",
        "label_format a=`{{ repeat 99 .app }}` | line_format `{{ .a }}{{ .a }}`",
        "label_format a=`{{ repeat 100 .app }}`, b=`{{ repeat 100 .app }}`",
        "label_format a=`{{repeat 99 .app}}`|label_format b=a|label_format a=`{{.b}}`",
        'line_format `{{ printf "%0200d" 1 }}`',
        f"line_format `{'x' * 200}`",
    ],
)
def test_result_with_too_much_template_output_is_rejected(stages):
    """Only the total output is too long; the error gives the line count and limit."""
    query = f'{{app="a"}} | {stages}'

    assert len(run_query(query, ROWS, limit=10).line) == 10
    with pytest.raises(
        LimitExceeded, match=f"for 64 lines, .* than {OUTPUT_BYTES_MAX} at"
    ):
        run_query(query, ROWS)


def test_metric_query_stays_within_the_output_limit_by_splitting_the_batch():
    """The template output is not retained, so there may be any number of lines."""
    query = (
        'sum(bytes_over_time({app="a"} | logfmt'
        ' | label_format big=`{{ repeat 900 "x" }}`'
        " | line_format `{{ .big }}{{ .n }}` | n > 3 [2m]))"
    )

    found = points(run_query(query, ROWS, start=63, end=63))

    assert found == {(): {63: 900 * 60 + 6 + 54 * 2}}


def test_filter_after_a_template_keeps_the_right_rows_of_a_split_batch():
    """The batch is processed in portions, but row numbers refer to the whole batch."""
    query = '{app="a"} | line_format `{{ repeat 300 __line__ }}` |= "n=6n=6n=6"'

    assert [when / 1e9 for when in run_query(query, ROWS).timestamp_ns] == [6]


def test_series_with_too_long_labels_are_refused(monkeypatch):
    """Label bytes are limited per batch, and separately per range aggregation."""
    query = 'count_over_time({app="a"} | label_format b=`{{repeat 60 __line__}}` [2m])'
    with pytest.raises(LimitExceeded, match=f"more than {OUTPUT_BYTES_MAX}"):
        run_query(query, ROWS)

    monkeypatch.setattr(bounds, "OUTPUT_BYTES_MAX", 100_000)
    monkeypatch.setattr(range_leaf, "_LABEL_BYTES_MAX", 1000)
    with pytest.raises(LimitExceeded, match="more than 1000; consider shorter labels"):
        run_query(query, ROWS)


@pytest.mark.parametrize("parser", ["regexp `(?P<a{}>.*)`", "pattern `<a{}>`"])
def test_bytes_copied_from_lines_into_labels_are_bounded(monkeypatch, parser):
    """A log query is rejected; a metric query processes fewer lines at once."""
    monkeypatch.setattr(bounds, "LABELS_BYTES_MAX", 100_000)
    rows = batch([(A, i, f"{i:02}" * 500) for i in range(64)])
    stages = " | ".join(parser.format(i) for i in range(20))
    query = f'{{app="a"}} | {stages}'

    assert len(run_query(query, rows, limit=3).line) == 3
    with pytest.raises(LimitExceeded, match="from 64 lines, which is more than 100000"):
        run_query(query, rows)
    found = points(
        run_query(f"count(count_over_time({query} [2m]))", rows, start=63, end=63)
    )
    assert found == {(): {63: 64}}


def test_single_line_with_too_much_template_output_is_rejected():
    """A batch of one line cannot be split further to stay within the limit."""
    stages = " | ".join(
        f"label_format a{i}=`{{{{ repeat 3000 `x` }}}}`" for i in range(4)
    )
    query = f'count_over_time({{app="a"}} | {stages} [1s])'.replace("`x`", '"x"')

    with pytest.raises(
        LimitExceeded, match="templates produce 12000 or more bytes for 1 lines"
    ):
        run_query(query, ROWS)


def test_nested_label_replace_has_a_size_limit():
    """Each call makes the value ten times as long."""
    query = 'label_replace(vector(1), "a", "xxxxxxxxxx", "", "")'
    for _ in range(9):
        query = f'label_replace({query}, "a", "{"$1" * 10}", "a", "(.*)")'

    with pytest.raises(LimitExceeded, match="for label 'a', which is more than 75536"):
        run_query(query, ROWS, instant=True)
