"""Query limits of a tenant: each one rejects with Loki's error message."""

import pytest

from loki_py.base.encoding.sizes import size_text
from loki_py.config.limits import Limits
from loki_py.errors import RequestRejected
from loki_py.logql.parser import parse
from loki_py.querier import limits as rules
from loki_py.querier.blocking import hash_of
from loki_py.querier.sources.federation import strictest

S = 1_000_000_000
RATE = 'sum(rate({app="a"}[20m])) / sum(rate({env="b"}[5m] offset 1h))'


def check(query, *, tags=None, **options):
    rules.check_query(
        Limits.from_mapping(options), query, parse(query), tags=tags or {}
    )


def rejection_message(call, *args, **options):
    with pytest.raises(RequestRejected) as caught:
        call(*args, **options)
    assert caught.value.status == 400
    return str(caught.value)


def test_a_query_within_all_limits_is_accepted():
    check(RATE)


def test_time_range_error_gives_the_length_and_the_limit():
    message = rejection_message(rules.check_length, Limits(), 248_910_642_380_000_000)

    assert message == (
        "the query time range exceeds the limit (query length: 69141h50m42.38s,"
        " limit: 30d1h)"
    )


@pytest.mark.parametrize(
    ("query", "limits"),
    [
        ('rate({app="a"}[30d])', {}),
        ('rate({app="a"}[1h] offset 90d)', {}),
        ('rate({app="a"}[90d])', {"max_query_lookback": "7d"}),
    ],
)
def test_neither_an_offset_nor_hidden_time_counts_as_length(query, limits):
    rules.check_windows(Limits.from_mapping(limits), parse(query))


def test_a_range_may_not_be_longer_than_a_query():
    message = rejection_message(
        rules.check_windows, Limits(), parse('rate({app="a"}[31d])')
    )

    assert message.endswith("(query length: 744h0m0s, limit: 30d1h)")


def test_limit_above_max_entries_limit_per_query_is_refused():
    assert rejection_message(rules.check_entries, Limits(), 6000) == (
        "max entries limit per query exceeded, limit > max_entries_limit_per_query"
        " (6000 > 5000)"
    )


def test_range_selector_longer_than_max_query_range_is_refused():
    assert rejection_message(check, RATE, max_query_range="10m") == (
        "[interval] value exceeds limit: [20m] > [10m]"
    )


def test_error_names_the_missing_required_label():
    message = rejection_message(check, '{app="a"} |= "x"', required_labels=["team"])

    assert message == (
        "stream selector is missing required matchers [team], labels present in the"
        " query were [app]"
    )


def test_every_selector_of_a_metric_query_needs_the_required_labels():
    assert "[env]" in rejection_message(check, RATE, required_labels=["app"])


def test_too_few_matchers_error_gives_the_count():
    assert rejection_message(check, '{app="a"}', minimum_labels_number=2) == (
        "stream selector has less label matchers than required: (present: [app],"
        " number_present: 1, required_number_label_matchers: 2)"
    )


def test_too_many_matchers_error_gives_the_count_of_one_selector():
    query = 'rate({a="1", b="2"}[1m]) / rate({a="1"}[1m])'

    assert rejection_message(check, query, max_streams_matchers_per_query=1) == (
        "max streams matchers per query exceeded, matchers-count > limit (2 > 1)"
    )


def test_query_above_max_query_bytes_read_is_refused():
    limits = Limits.from_mapping({"max_query_bytes_read": "1GB"})

    assert rejection_message(rules.check_bytes, limits, 3 << 30) == (
        "the query would read too many bytes (query: 3.0 GiB, limit: 1.0 GiB);"
        " consider adding more specific stream selectors or reduce the time range"
        " of the query"
    )


@pytest.mark.parametrize(
    ("size", "text"),
    [(9, "9 B"), (1023, "1023 B"), (1536, "1.5 KiB"), (150 << 30, "150 GiB")],
)
def test_sizes_print_with_one_decimal_below_ten(size, text):
    assert size_text(size) == text


@pytest.mark.parametrize(
    "blocked",
    [
        {"pattern": ' {app="a"} '},
        {"pattern": ".*app.*", "regex": True},
        {"pattern": ""},
        {"hash": hash_of('{app="a"}')},
        {"types": ["limited"]},
        {"tags": "Source=grafana"},
        {"query_tags": {"Source": "grafana"}},
    ],
)
def test_a_blocked_query_is_refused(blocked):
    message = rejection_message(
        check, '{app="a"}', blocked_queries=[blocked], tags={"source": "Grafana"}
    )

    assert message == "query blocked by policy"


@pytest.mark.parametrize(
    "blocked",
    [
        {"pattern": '{app="b"}'},
        {"pattern": "app"},
        {"hash": 1},
        {"types": ["metric", "filter"]},
        {"tags": "source=other"},
        {"query_tags": {"source": "grafana", "panel": "7"}},
        {"pattern": "*app*", "regex": True},
    ],
)
def test_a_query_that_matches_no_blocking_rule_is_accepted(blocked):
    check('{app="a"}', blocked_queries=[blocked], tags={"source": "grafana"})


@pytest.mark.parametrize(
    ("stages", "kind"),
    [
        ("| json", "limited"),
        ('|= ""', "limited"),
        ('!= ""', "filter"),
        ('|~ "x"', "filter"),
        ('| json | level="warn"', "filter"),
    ],
)
def test_only_a_query_that_filters_has_the_type_filter(stages, kind):
    other = {"limited": "filter", "filter": "limited"}[kind]
    query = f'{{app="a"}} {stages}'

    check(query, blocked_queries=[{"types": other}])
    assert "blocked" in rejection_message(
        check, query, blocked_queries=[{"types": kind}]
    )


@pytest.mark.parametrize(
    "query", ['{app="a",env="p"}|=`x`', '{app = "a", env="p"} |= "x"']
)
def test_a_rule_also_matches_other_spellings_of_its_query(query):
    printed = '{app="a", env="p"} |= "x"'

    for rule in ({"pattern": printed}, {"hash": hash_of(printed)}):
        assert "blocked" in rejection_message(check, query, blocked_queries=[rule])


EXCEPTION = {"pattern": '{app="a"}', "types": "metric"}


def test_the_first_rule_that_matches_the_text_decides():
    check('{app="a"}', blocked_queries=[EXCEPTION, {}])

    assert "blocked" in rejection_message(
        check, '{app="b"}', blocked_queries=[EXCEPTION, {}]
    )


def test_one_tenants_exception_does_not_lift_anothers_block():
    each = [Limits.from_mapping({"blocked_queries": [r]}) for r in (EXCEPTION, {})]

    with pytest.raises(rules.QueryBlocked):
        rules.check_query(strictest(each), '{app="a"}', parse('{app="a"}'), tags={})


def test_a_pattern_that_is_no_regular_expression_gets_a_remark():
    limits = Limits.from_mapping({"blocked_queries": [{"pattern": "*", "regex": True}]})

    assert "blocks nothing" in limits.remarks()["blocked_queries.0"]


def test_the_hash_of_a_query_is_fnv_1():
    assert hash_of("a") == 0x050C5D7E


def test_time_range_is_clamped_to_max_query_lookback():
    limits = Limits.from_mapping({"max_query_lookback": "1h"})
    now = 10_000 * S

    span = rules.clamped_span(limits, start_ns=0, end_ns=now, now_ns=now)

    assert span == rules.AllowedRange(now - 3_600 * S, now)
    assert rules.clamped_span(limits, start_ns=0, end_ns=S, now_ns=now) is None


def test_metadata_range_before_the_lookback_is_empty():
    limits = Limits.from_mapping({"max_query_lookback": "1h"})

    span = rules.metadata_span(limits, start_ns=0, end_ns=S, now_ns=10_000 * S)

    assert span.end_ns + 1 == span.start_ns


def test_metadata_request_that_ends_before_it_starts_is_refused():
    """The error message is the same as Loki's."""
    assert (
        rejection_message(
            rules.metadata_span, Limits(), start_ns=2, end_ns=1, now_ns=10
        )
        == "this data is no longer available, it is past now - max_query_lookback (0s)"
    )


@pytest.mark.parametrize(
    "name", ["max_query_parallelism", "tsdb_max_query_parallelism"]
)
def test_tenant_with_query_parallelism_of_zero_may_not_query(name):
    with pytest.raises(RequestRejected, match="querying is disabled") as caught:
        check(RATE, **{name: 0})

    assert caught.value.status == 429
