"""Merging pattern counts: each line counts once across writers and replicas."""

import pytest

from loki_py.analysis.patterns.querier import (
    PATTERNS_MAX,
    merged_patterns,
    without_deleted,
)
from loki_py.deletion.requests import DeleteRequest, tombstone_of
from loki_py.model.labels import LabelSet
from loki_py.model.matchers import Matcher, MatchType
from loki_py.model.pattern_rows import NO_ROWS, SPAN_NS, RowsBuilder, live_rows
from loki_py.model.tombstones import Retention, Tombstone, Tombstones

API, WEB = LabelSet.of({"app": "api"}), LabelSet.of({"app": "web"})


def part(writer, *counted):
    built = RowsBuilder()
    for labels, pattern, samples in counted:
        built.add(labels, "info", pattern, samples)
    return writer, built.rows()


def merged(*parts, step=1):
    """Return {pattern: {time: line count}}, with times in units of `SPAN_NS`."""
    return {
        each.pattern: {at // SPAN_NS: lines for at, lines in each.samples}
        for each in merged_patterns(parts, step_ns=step * SPAN_NS)
    }


def test_counts_from_the_same_writer_are_added_up():
    found = merged(part("a", (API, "x", {1: 2})), part("a", (API, "x", {1: 3, 2: 1})))

    assert found == {"x": {1: 5, 2: 1}}


def test_highest_count_among_replicas_wins():
    found = merged(
        part("a", (API, "x", {1: 2, 2: 9})),
        part("b", (API, "x", {1: 3})),
        part("b", (API, "x", {1: 1, 3: 1})),
    )

    assert found == {"x": {1: 4, 2: 9, 3: 1}}


def test_streams_of_different_writers_are_added_up():
    found = merged(part("a", (API, "x", {1: 2})), part("b", (WEB, "x", {1: 3})))

    assert found == {"x": {1: 5}}


def test_ten_second_counts_are_summed_per_step_and_rounded():
    found = merged(part("a", (API, "x", {0: 1.4, 5: 1.3, 6: 2})), step=6)

    assert found == {"x": {0: 3, 6: 2}}


def test_patterns_are_sorted_by_line_count_and_capped():
    counted = [(API, str(n), {0: n}) for n in range(1, PATTERNS_MAX + 3)]
    found = merged_patterns([part("a", *counted)], step_ns=SPAN_NS)

    assert len(found) == PATTERNS_MAX
    assert [each.pattern for each in found[:2]] == ["5002", "5001"]


@pytest.mark.parametrize(("counts", "lines"), [([6, 6, 5], 6), ([3] * 6, 6)])
def test_stream_counts_once_however_it_is_spread_over_ingesters(counts, lines):
    parts = [part(f"i-{n}", (API, "x", {1: each})) for n, each in enumerate(counts)]

    [found] = merged_patterns(parts, step_ns=SPAN_NS, replication_factor=3)

    assert found.samples == [(SPAN_NS, lines)]


def test_empty_rows_give_no_patterns():
    assert merged_patterns([("a", NO_ROWS)], step_ns=SPAN_NS) == []


def test_fully_deleted_or_expired_time_spans_are_not_counted():
    """A tombstone with a line filter may spare some lines, so its spans are kept."""
    web = (Matcher("app", MatchType.EQUAL, "web"),)
    api = (Matcher("app", MatchType.EQUAL, "api"),)
    tombstones = Tombstones(
        (
            Tombstone(web, 0, 6 * SPAN_NS - 1),
            Tombstone(api, 0, 9 * SPAN_NS, "filter", lambda _: None),
        ),
        Retention(5 * SPAN_NS),
        9 * SPAN_NS,
    )
    samples = {3: 1, 4: 1, 5: 1, 6: 1}
    _, rows = part("a", (API, "x", samples), (WEB, "y", samples))

    found = merged(("a", live_rows(rows, tombstones)))

    assert found == {"x": {4: 1, 5: 1, 6: 1}, "y": {5: 1, 6: 1}}


@pytest.mark.parametrize(
    ("query", "left"),
    [
        ('{app="api"} |= "password="', {"user=<_> id=<_>", "all plain"}),
        ('{app="api"} |~ "(?i)PASS.*d=.+"', {"user=<_> id=<_>", "all plain"}),
        ('{app="api"} |= "password=" |= "nowhere"', None),
        ('{app="api"} |= "user=bob"', None),
        ('{app="api"} != "user"', {"user=<_> id=<_>", "password=<_> id=<_>"}),
        ('{app="api"} |= "password=" | logfmt | id="7"', None),
        ('{app="api"} | logfmt | password!=""', {"user=<_> id=<_>", "all plain"}),
        ('{app="web"} |= "password="', None),
    ],
)
def test_delete_filter_hides_patterns_whose_fixed_text_matches(query, left):
    """A pattern stays if the match depends on the values of its wildcards."""
    patterns = {"user=<_> id=<_>", "password=<_> id=<_>", "all plain"}
    _, rows = part("a", *((API, pattern, {1: 2, 5: 3}) for pattern in patterns))
    request = DeleteRequest(
        id="00000001", query=query, start_ns=0, end_ns=3 * SPAN_NS, created_ns=0
    )

    live = without_deleted(rows, Tombstones((tombstone_of(request),)))

    found = merged(("a", live))
    assert {pattern for pattern, samples in found.items() if 1 in samples} == (
        left or patterns
    )
    assert all(5 in samples for samples in found.values())
    assert found.keys() == patterns
