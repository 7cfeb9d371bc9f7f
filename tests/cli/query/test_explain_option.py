"""`query --explain` prints the plan instead of the result."""

import pytest

QUERY_RANGE = "/loki/api/v1/query_range"
STEP = {"step": "prune", "pruned": 1200, "unit": "row groups", "reason": "ruled out"}
LEAF = {"selector": '{a="b"}', "chunks": 3, "steps": [STEP], "tasksCount": 2}


def response_with(stats):
    return {"data": {"resultType": "streams", "result": [], "stats": stats}}


def test_the_plan_is_printed(server, run):
    plan = [{**LEAF, "tasks": ["lines t/packs/1"]}]
    server.responses[QUERY_RANGE] = response_with({"plan": plan})

    status, out, _ = run("query", '{a="b"}', "--explain", "-q")

    assert (status, server.requests[0][1]["explain"]) == (0, "true")
    assert [" ".join(line.split()) for line in out.splitlines()] == [
        'scan {a="b"}: 3 chunks match',
        "prune 1,200 row groups ruled out",
        "tasks: 2",
        "lines t/packs/1",
        "and 1 more",
    ]


def test_server_that_returns_no_plan_is_reported(server, run):
    server.responses[QUERY_RANGE] = response_with({})

    status, _, error = run("query", '{a="b"}', "--explain", "-q")

    assert status == 1
    assert "does not explain" in error


@pytest.mark.parametrize("option", ["--tail", "--stdin"])
def test_explain_is_refused_with_tail_or_stdin(server, run, option):
    assert run("query", '{a="b"}', "--explain", option)[0] == 2
    assert server.requests == []
