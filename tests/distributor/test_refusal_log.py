"""The list of refusals and its log are bounded, whatever clients send."""

import pytest
from structlog.testing import capture_logs

from loki_py.base.runtime.clock import ManualClock
from loki_py.base.time_units import DAY_NS, MINUTE_NS
from loki_py.distributor.refusal_log import (
    LOGGED_PER_S_MAX,
    REFUSALS_MAX,
    TEXT_CHARS_MAX,
    RefusalLog,
)
from loki_py.distributor.sender import Origin

REASON = "rate_limited"


@pytest.fixture
def clock():
    return ManualClock()


def test_count_is_exact_with_more_senders_than_are_named(clock):
    log = RefusalLog(clock)
    for number in range(20):
        clock.advance(1)
        origin = Origin(f"10.0.0.{number}")
        log.note("t", REASON, origin, entries_count=3, stream="x" * 9_000)
    log.note("t", REASON, Origin("10.0.0.17"))

    [found] = log.recent()

    assert (found.entries_count, found.pushes_count) == (60, 21)
    assert [each.address[7:] for each in found.senders] == [
        "17",
        "19",
        "18",
        "16",
        "15",
    ]
    assert {len(each.stream) for each in found.senders} == {TEXT_CHARS_MAX + 1}


def test_oldest_tenants_are_dropped_and_few_are_logged(clock):
    log = RefusalLog(clock)
    with capture_logs() as logged:
        for number in range(REFUSALS_MAX + 7):
            log.note(str(number), REASON, Origin())

    assert [each.tenant for each in log.recent()][:1] == ["7"]
    assert (len(log.recent()), len(logged)) == (REFUSALS_MAX, LOGGED_PER_S_MAX)


def test_refusal_is_logged_once_a_minute_with_its_total(clock):
    log = RefusalLog(clock, is_logged=lambda tenant: tenant == "t")
    with capture_logs() as logged:
        for tenant in ("t", "quiet") * 3:
            log.note(tenant, REASON, Origin("a", "agent"), entries_count=2, stream="{}")
            clock.advance(MINUTE_NS // 4)

    assert [(each["tenant"], each["lines"]) for each in logged] == [("t", 2), ("t", 6)]
    assert logged[0]["setting"] == "limits_config.ingestion_rate_mb"


def test_refusal_ends_after_a_quiet_day_and_then_counts_anew(clock):
    log = RefusalLog(clock)
    log.note("t", REASON, Origin(), entries_count=5)
    clock.advance(DAY_NS)
    assert log.recent() == []

    log.note("t", REASON, Origin(), entries_count=1)

    assert [each.entries_count for each in log.recent()] == [1]


@pytest.mark.parametrize(
    ("header", "shown"),
    [
        (b"", "p"),
        (b"192.0.2.1, 10.0.0.1", "192.0.2.1 via p"),
        (b" fe80::1%<b>", "fe80::1 via p"),
        (b"<script>", "p"),
        (b"\xff", "p"),
    ],
)
def test_forwarded_address_is_shown_only_if_it_is_one(header, shown):
    assert Origin("p", "", header).shown_address() == shown
