"""Audit events in the server's log: their fields, deduplication and redaction."""

import asyncio

import pytest
from structlog.testing import capture_logs

from loki_py.api.auth.audit import (
    CALLERS_MAX,
    QUERY_CHARS_MAX,
    REQUESTS_EACH_MAX,
    AuditedCall,
    AuditLog,
)
from loki_py.base.runtime.clock import ManualClock

CALL = {
    "who": "bob",
    "issuer": "",
    "subject": "",
    "client": "10.0.0.1",
    "method": "POST",
    "route": "flush",
    "query": "a=b",
    "tenant": "",
    "status": 204,
}


async def test_admin_call_and_denial_are_logged_as_different_events():
    audit = AuditLog(clock=ManualClock())

    with capture_logs() as events:
        audit.note(AuditedCall(**CALL))
        audit.note_refused(AuditedCall(**{**CALL, "status": 403}))

    level = {"component": "audit", "log_level": "warning", "repeats": 0}
    assert events == [
        {"event": "admin call", **CALL, **level},
        {"event": "access denied", **CALL, "status": 403, **level},
    ]


async def wait_for_repeats(events, count):
    """Wait until the events report `count` repeated denials in total."""
    async with asyncio.timeout(30):
        while sum(each["repeats"] for each in events) < count:  # noqa: ASYNC110
            await asyncio.sleep(0.001)


async def test_repeated_denials_of_one_caller_are_logged_as_a_count():
    """Denials of other callers are still logged immediately."""
    audit = AuditLog(clock=ManualClock(), repeats_s=0.01)

    with capture_logs() as events:
        for _ in range(50):
            audit.note_refused(AuditedCall(**CALL))
        audit.note_refused(AuditedCall(**{**CALL, "who": "eve"}))
        assert [(each["who"], each["repeats"]) for each in events] == [
            ("bob", 0),
            ("eve", 0),
        ]
        await wait_for_repeats(events, 49)

    assert (events[2]["who"], events[2]["repeats"]) == ("bob", 49)


async def test_denials_are_counted_by_tenant_and_keep_only_a_shared_query():
    audit = AuditLog(clock=ManualClock())

    with capture_logs() as events:
        for tenant, query in ("a1", "b1", "a2", "a2", "b2", "b3"):
            audit.note_refused(AuditedCall(**CALL | {"tenant": tenant, "query": query}))
        await audit.flush()

    assert [(each["tenant"], each["query"], each["repeats"]) for each in events] == [
        ("a", "1", 0),
        ("b", "1", 0),
        ("a", "2", 2),
        ("b", "", 2),
    ]


async def test_caller_that_tries_many_tenants_hides_no_other_caller():
    audit = AuditLog(clock=ManualClock())

    with capture_logs() as events:
        for number in range(3 * CALLERS_MAX):
            audit.note_refused(AuditedCall(**CALL | {"tenant": str(number)}))
        audit.note_refused(AuditedCall(**CALL | {"who": "eve", "tenant": "a"}))

    beyond = [(each["who"], each["tenant"]) for each in events[REQUESTS_EACH_MAX:]]
    assert beyond == [("bob", ""), ("eve", "a")]


async def test_denials_beyond_the_caller_limit_are_counted_together():
    audit = AuditLog(clock=ManualClock(), repeats_s=0.01)

    with capture_logs() as events:
        for number in range(3 * CALLERS_MAX):
            audit.note_refused(AuditedCall(**{**CALL, "client": str(number)}))
        assert len(events) == CALLERS_MAX + 1
        await wait_for_repeats(events, 2 * CALLERS_MAX - 1)

    assert events[-1]["who"] == "others"


@pytest.mark.parametrize(
    ("query", "kept"),
    [
        ("log_level=debug", "log_level=debug"),
        ("a=lpy_Zk1-x_y&b=2", "a=<secret>&b=2"),
        ("access_token=x&PASSWORD=y", "access_token=<secret>&PASSWORD=<secret>"),
        ("x=eyJhbGciOi.eyJzdWIi.c2ln&y", "x=<secret>&y"),
        ("q=%22eyJhbGciOi.eyJzdWIi.c2ln%22", "q=%22<secret>%22"),
        ("q=Bearerlpy_" + "x" * 43, "q=Bearer<secret>"),
        *[(f"q={word}",) * 2 for word in ("surveyJobs.of-the-last-month", "helpy_bot")],
        ("query=" + "x" * 5_000, "query=" + "x" * (QUERY_CHARS_MAX - 6)),
    ],
)
def test_query_string_of_a_failed_call_is_redacted_and_truncated(query, kept):
    assert AuditedCall(**{**CALL, "query": query, "status": 400}).query == kept


def test_call_is_logged_with_an_error_if_the_audit_file_is_unwritable(tmp_path):
    audit = AuditLog(file=str(tmp_path / "no" / "file"), clock=ManualClock())

    with capture_logs() as events:
        audit.note(AuditedCall(**CALL))

    [event] = events
    assert event["event"] == "cannot write the audit file"
    assert event["who"] == "bob"
