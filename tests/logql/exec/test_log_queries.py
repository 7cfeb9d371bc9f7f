"""Log queries: order, limits, early stops, label categories."""

import numpy as np
import pytest
from logql.engine import SECOND_NS, batch, fragment_source_of, lines, run_query

from loki_py.errors import QueryInvalid
from loki_py.logql.exec.tail_leaf import TailEvaluator
from loki_py.logql.parser import parse
from loki_py.logql.plan import plan_of, run
from loki_py.scan.fragments import BatchFragment

A, B = {"app": "a"}, {"app": "b"}
ALL = '{app=~".+"}'


def test_limit_returns_the_newest_entries_across_all_streams():
    """The limit counts the lines of all streams together, newest first."""
    rows = batch([(A, 1, "a1"), (B, 2, "b2"), (A, 3, "a3"), (B, 4, "b4")])

    got = lines(run_query(ALL, rows, limit=3))

    assert got == {
        (("app", "a"),): [(3, "a3")],
        (("app", "b"),): [(4, "b4"), (2, "b2")],
    }


def test_timestamp_ties_keep_arrival_order_forward_and_reverse_it_backward():
    """Entries of a stream with equal timestamps are ordered by their arrival."""
    rows = batch([(A, 1, "x"), (A, 1, "y"), (A, 1, "z")])

    forward = lines(run_query(ALL, rows, forward=True))
    backward = lines(run_query(ALL, rows))

    assert forward == {(("app", "a"),): [(1, "x"), (1, "y"), (1, "z")]}
    assert backward == {(("app", "a"),): [(1, "z"), (1, "y"), (1, "x")]}


@pytest.mark.parametrize(
    ("categorize", "forward", "kept"),
    [
        (False, True, ["k=a n=2", "k=a n=4"]),
        (False, False, ["k=a n=4", "k=a n=2"]),
        (True, True, ["k=b n=1", "k=a n=2"]),
        (True, False, ["k=a n=4", "k=b n=3"]),
    ],
)
def test_ties_in_a_stream_follow_parsed_labels_unless_those_are_categorized(
    categorize, forward, kept
):
    arrived = ["k=b n=1", "k=a n=2", "k=b n=3", "k=a n=4"]
    rows = batch([(A, 1, line) for line in arrived])

    result = run_query(
        ALL + " | logfmt k", rows, limit=2, forward=forward, categorize=categorize
    )

    assert result.line.to_pylist() == kept


@pytest.mark.parametrize("forward", [True, False])
@pytest.mark.parametrize("order", ["xyz", "zyx"])
def test_limit_breaks_timestamp_ties_by_stream_hash(forward, order):
    """Neither storage order nor the result's labels affect which entries are kept."""
    named = {"case": "tie", "service_name": "unknown_service"}
    batches = [batch([({**named, "k": k}, 1, k)]) for k in order]

    results = [
        lines(
            run_query(
                '{case="tie"} | keep case', *batches, limit=limit, forward=forward
            )
        )
        for limit in (1, 2)
    ]

    # Loki was observed to keep "z" in both forward and backward queries.
    assert results == [
        {(("case", "tie"),): [(1, "z")]},
        {(("case", "tie"),): [(1, "z"), (1, "x")]},
    ]


@pytest.mark.parametrize("forward", [True, False])
def test_plan_stops_when_unread_fragments_cannot_contribute(forward):
    """Once the limit is reached, fragments further along in time are not read."""
    batches = [batch([(A, 10 * i + j, f"{i}.{j}") for j in range(5)]) for i in range(5)]
    read = []

    class Recording(BatchFragment):
        def read(self, columns, stats):
            read.append(int(self.batch.timestamp_ns[0]) // SECOND_NS)
            return super().read(columns, stats)

    def find(scan):
        return [
            Recording(fragment.batch) for fragment in fragment_source_of(batches)(scan)
        ]

    plan = plan_of(
        parse(ALL), start_ns=0, end_ns=100 * SECOND_NS, limit=7, forward=forward
    )
    result = run(plan, find)

    assert read == ([0, 10] if forward else [40, 30])
    assert len(result.data) == 7


def test_interval_is_applied_after_the_limit():
    """Of the first `limit` entries, only those at least the interval apart remain."""
    rows = batch([(A, i, str(i)) for i in range(20)])

    got = lines(run_query(ALL, rows, limit=10, forward=True, interval_ns=4 * SECOND_NS))

    assert got == {(("app", "a"),): [(0, "0"), (4, "4"), (8, "8")]}


def test_streams_split_by_metadata_unless_categorized():
    """By default, metadata becomes stream labels; categorized, it stays per entry."""
    rows = batch([(A, 1, "k=v", {"id": "1"}), (A, 2, "k=w", {"id": "2"})])

    merged = run_query('{app="a"} | logfmt', rows)
    apart = run_query('{app="a"} | logfmt', rows, categorize=True)

    assert list(lines(merged)) == [
        (("app", "a"), ("id", "1"), ("k", "v")),
        (("app", "a"), ("id", "2"), ("k", "w")),
    ]
    assert list(lines(apart)) == [(("app", "a"),)]
    found = apart.categories
    ids = [found.structured_metadata[i] for i in found.structured_metadata_index]
    assert ids == [(("id", "2"),), (("id", "1"),)]
    assert [found.parsed[i] for i in found.parsed_index] == [
        (("k", "w"),),
        (("k", "v"),),
    ]


def test_metadata_named_like_a_stream_label_gets_the_extracted_suffix():
    rows = batch([(A, 1, "x", {"app": "other"}), (A, 2, "y", {})])

    got = lines(run_query('{app="a"} | app_extracted="other"', rows))

    assert got == {(("app", "a"), ("app_extracted", "other")): [(1, "x")]}


def test_result_does_not_depend_on_batch_boundaries():
    rng = np.random.default_rng(1)
    rows = [
        (A if rng.random() < 0.5 else B, float(rng.integers(0, 99)), f"n={i}")
        for i in range(200)
    ]
    rows.sort(key=lambda row: row[1])
    query = ALL + ' | logfmt | n!="7" |~ "n=.*[13579]"'

    whole = lines(run_query(query, batch(rows), limit=20))
    parts = [batch(rows[i : i + 13]) for i in range(0, 200, 13)]

    assert lines(run_query(query, *parts, limit=20)) == whole


def test_instant_log_query_is_refused():
    with pytest.raises(QueryInvalid, match="not supported as an instant query"):
        plan_of(parse(ALL), start_ns=0, end_ns=0, instant=True)


def test_unfiltered_count_does_not_read_lines():
    """`sum by (app)` reads only the metadata named `app`, and no other metadata."""
    expr = parse('sum by (app) (rate({app="a"}[1m]))')

    (leaf,) = plan_of(expr, start_ns=0, end_ns=1).leaves

    assert not leaf.scan.columns.line
    assert leaf.scan.columns.metadata == {"app"}


def test_required_literals_are_passed_to_the_scan_prefilter():
    """A filter for one literal lets the reader skip data without that literal."""
    expr = parse('{app="a"} |= "x" |~ "y" |= "z" or "w" != "v" | json |= "q"')

    (leaf,) = plan_of(expr, start_ns=0, end_ns=1).leaves

    assert leaf.scan.prefilter.literals == ("x", "q")


@pytest.mark.parametrize("last", [2, 3])
def test_equal_timestamps_in_two_fragments_keep_their_arrival_order(last):
    """Fragment boundaries do not affect the order of ties, in either direction."""
    older = batch([(A, 1, "first"), (A, 2, "second")])
    newer = batch([(A, 2, "third"), (A, last, "fourth")])

    forward = lines(run_query(ALL, older, newer, forward=True))[(("app", "a"),)]
    backward = lines(run_query(ALL, older, newer))[(("app", "a"),)]

    assert [line for _, line in forward] == ["first", "second", "third", "fourth"]
    assert backward == forward[::-1]


@pytest.mark.parametrize(
    "stage", ["json", 'json b="c"', "logfmt --strict", 'logfmt --strict b="c"']
)
def test_parser_is_skipped_if_the_query_uses_no_labels(stage):
    """As a result, malformed lines do not fail a sum without grouping."""
    rows = batch([({"app": "a"}, 1, "{"), ({"app": "a"}, 2, "= =")])
    query = f'(count_over_time({{app="a"}} | {stage} [10s]))'

    assert run_query(f"sum{query}", rows, end=10, instant=True).values.tolist() == [2]
    with pytest.raises(QueryInvalid, match="pipeline error"):
        run_query(f"sum by (b) {query}", rows, end=10, instant=True)


def test_tail_orders_equal_timestamps_as_queries_do():
    """Ties are ordered by stream hash, regardless of the order of arrival."""
    rows = [({"app": "x", "pod": str(i)}, 5, f"line {i}") for i in range(9)]
    query = '{app="x"} | drop pod'
    (queried,) = lines(run_query(query, batch(rows), forward=True)).values()

    for arrived in (rows, rows[::-1]):
        tail, _ = TailEvaluator(parse(query), categorized=False).entries_of(
            batch(arrived)
        )
        assert tail.line.to_pylist() == [line for _, line in queried]
