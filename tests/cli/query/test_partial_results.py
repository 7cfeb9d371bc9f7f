"""Commands offer `--allow-partial-response`, send it, and mark the result."""

import json

import pytest

from loki_py.api.http.partial import ADVICE
from loki_py.cli.mcp.results import Result
from loki_py.cli.mcp.selection import selection_of
from loki_py.client.connection import API, QUERY_RANGE, RequestFailed

FLAG = "--allow-partial-response"
WARNING = "partial response: ingesters n4 and n5 are absent"
QUERY = '{app="shop"}'
LINES = {"resultType": "streams", "result": [], "stats": {"plan": []}}
SAMPLES = {"resultType": "vector", "result": []}


@pytest.mark.parametrize(
    ("command", "route", "data"),
    [
        (["query", QUERY], "query_range", LINES),
        (["query", QUERY, "--explain"], "query_range", LINES),
        (["query", QUERY, "-C", "1"], "query_range", LINES),
        (["query", QUERY, "--parallel-max-workers=2"], "query_range", LINES),
        (["instant-query", QUERY], "query", SAMPLES),
        (["labels"], "labels", []),
        (["series"], "series", []),
        (["stats", QUERY], "index/stats", None),
        (["volume", QUERY], "index/volume", SAMPLES),
        (["detected-fields", QUERY], "detected_fields", None),
    ],
)
def test_the_option_is_offered_sent_and_marked(run, server, command, route, data):
    path = f"{API}/{route}"
    server.responses[path] = RequestFailed(f"absent. {ADVICE}", status=500)
    failed, _, advice = run(*command, "--quiet")
    server.responses[path] = {"data": data, "warnings": [WARNING]}
    status, _, err = run(*command, "--quiet", FLAG)

    sent = [params.get("allow_partial_response") for _, params in server.requests]
    assert (failed, status, sent) == (1, 0, [None, "true"])
    assert FLAG in advice
    assert f"warning: {WARNING}\n" in err


def test_part_files_are_never_partial(run, server, tmp_path):
    server.responses[QUERY_RANGE] = {"data": LINES}
    command = "query", QUERY, f"--part-path-prefix={tmp_path}/x"

    assert (run(*command, FLAG)[0], run(*command)[0]) == (2, 0)
    [(_, params)] = server.requests
    assert params["allow_partial_response"] == "false"


def test_other_warnings_do_not_displace_the_mark_for_an_assistant():
    result = Result("lines", [], {}, ["first", "first", "second", WARNING])

    encoded = result.encode(selection_of(), "")

    assert json.loads(encoded)["warnings"] == [WARNING, "first"]
