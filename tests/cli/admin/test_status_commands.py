"""`status`, `refusals` and `release-streams` print what the server reports."""

import json

import pytest

from loki_py.client.connection import RequestFailed

REFUSALS = "/loki/api/v1/refusals"
MEMBER = {
    "name": "a",
    "state": "ready",
    "target": "all",
    "version": "1",
    "zone": "",
    "address": "",
    "share": 0.5,
    "disks": [{"used_ratio": 0.25}],
    "unflushed_age_s": 61,
}
PROBLEM = {"severity": "warning", "message": "It is down.", "remedy": "Start it."}
REFUSAL = {
    "tenant": "t",
    "reason": "stream_limit",
    "lines": 9_504,
    "pushes": 2,
    "first": "2026-01-01T00:00:00Z",
    "last": "2026-01-01T00:10:00Z",
    "senders": [{"address": "10.0.0.1", "token": "agent", "stream": '{a="\x1b[2J\n"}'}],
    "detail": "",
    "setting": "limits_config.x",
    "limit": 5,
    "remedy": "Send less.",
}


@pytest.mark.parametrize(("problems", "code"), [([], 0), ([PROBLEM], 1)])
def test_only_problems_make_status_exit_with_1(run, server, problems, code):
    found = {
        "healthy": not code,
        "problems": problems,
        "members": [MEMBER],
        "parts": [],
    }
    server.responses = {"/status": found, "/refusals": {"data": [REFUSAL]}}

    status, out, _ = run("status")
    json_status, as_json, _ = run("status", "--output", "json")

    assert status == json_status == code
    assert " ".join(out.splitlines()[1].split()) == "a ready all 1 - - 50% 25% 1m1s"
    assert "t: 9,504 lines (stream_limit)" in out
    assert out.endswith("  Remedy: Start it.\n" if code else "No problems.\n")
    assert json.loads(as_json) == found | {"refusals": [REFUSAL]}


def test_refusals_name_sender_and_limit_and_labels_stay_text(run, server):
    server.responses = {REFUSALS: {"data": [REFUSAL], "warnings": ["no response"]}}

    status, out, err = run("refusals")

    assert (status, err) == (0, "warning: no response\n")
    assert '  from 10.0.0.1 with the token agent {a="␛[2J␊"}\n' in out
    assert "  Setting: limits_config.x is 5\n" in out


def test_release_fails_if_an_ingester_was_not_reached(run, server):
    path = "/loki/api/v1/release_streams"
    server.responses = {path: {"data": {"released": 3}, "warnings": ["no response"]}}

    status, out, _ = run("release-streams", "--idle", "5m")

    assert (status, server.requests) == (1, [(path, {"idle": "5m"})])
    assert "3 streams" in out


@pytest.mark.parametrize(
    ("start", "response", "is_noted"),
    [
        ("00:05", {"data": [REFUSAL]}, True),
        ("00:15", {"data": [REFUSAL]}, False),
        ("00:05", RequestFailed("no such route", status=404), False),
    ],
)
def test_empty_result_mentions_later_refusals(run, server, start, response, is_noted):
    empty = {"data": {"resultType": "streams", "result": []}}
    server.responses = {"/loki/api/v1/query_range": empty, REFUSALS: response}

    status, out, err = run("query", '{a="b"}', f"--from=2026-01-01T{start}:00Z")

    assert (status, out) == (0, "")
    assert ("refused 9,504 lines (stream_limit)" in err) == is_noted


def test_status_lists_the_first_affected_tenants(run, server):
    tenants = [{"tenant": f"t{n}", "from_ns": "1767225600000000000"} for n in range(25)]
    affected = {"is_everyone": False, "tenants_count": 1_500, "tenants": tenants}
    found = {"healthy": False, "problems": [PROBLEM], "members": [MEMBER], "parts": []}
    server.responses = {"/status": found, "/refusals": {"data": []}}

    found["affected"] = affected
    _, some, _ = run("status")
    found["affected"] = {"is_everyone": True, "tenants_count": 0, "tenants": []}
    _, everyone, _ = run("status")

    assert some.endswith(
        "  2026-01-01T00:00:00Z  t19\n  and 1,480 more; see --output json\n"
    )
    assert everyone.endswith("The queries of all tenants fail.\n")


def test_ingesters_are_listed_with_what_is_unknown(run, server):
    keys = "name", "zone", "is_absent", "gets_pushes", "unflushed_from_ns"
    rows = [
        ("n1", "a", False, True, "1767225600000000000"),
        ("n2", "", True, False, "unknown"),
        ("n3", "", False, None, None),
    ]
    found = [dict(zip(keys, row, strict=True)) for row in rows]
    server.responses = {"/loki/api/v1/ingesters": {"ingesters": found}}

    _, out, _ = run("ingesters")

    assert [" ".join(line.split()) for line in out.splitlines()[1:]] == [
        "n1 a present yes 2026-01-01T00:00:00Z",
        "n2 - absent no unknown",
        "n3 - present unknown -",
    ]


def test_listed_losses_are_shown_and_accepted(run, server):
    loss = {"id": "t/2026-01-01", "message": "It has vanished.", "remedy": "Restore."}
    found = {"healthy": False, "problems": [], "members": [], "parts": []}
    server.responses = {
        "/status": found | {"losses": [loss, loss]},
        "/refusals": {"data": []},
        "/accept_loss": {},
    }

    assert "LOSS t/2026-01-01: It has vanished.\n  Remedy: Restore." in run("status")[1]
    assert run("accept-loss")[0] == 2
    assert run("accept-loss", "--all")[:2] == (0, "Accepted t/2026-01-01.\n")
    assert server.requests[-1] == ("/accept_loss", {"id": "t/2026-01-01"})
