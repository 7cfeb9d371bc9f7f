"""Replay the conformance corpora over HTTP, with the lines in packs.

They are flushed or merged, have shapes, and are read after a restart. The core tests
repeat this with lines in memory. Each corpus is pushed as its own tenant. Two workers
read one corpus from block files, and the other from heads.

tests/conformance/README.md describes the corpus; `replay.py` compares the responses.
"""

import json

import pytest
from conformance import replay
from e2e.harness import Api, Server
from fakes.nightly import nightly_except
from fakes.rigs.recorded_responses import (  # noqa: F401  # pytest finds them here
    CORPORA,
    SETTINGS,
    push_corpus,
    test_at_least_95_percent_of_error_messages_match_those_recorded_from_loki,
    test_responses_match_those_recorded_from_loki,
)


@pytest.fixture(
    scope="module", params=nightly_except(["flushed", "merged", "workers"], "merged")
)
def url(request):
    has_workers = request.param == "workers"
    own = {"server.workers": "2"} if has_workers else {"ingester.hot_tier_size": "0B"}
    with Server(SETTINGS | own) as server:
        server.start()
        with Api(server.port, replay.TENANT) as api:
            is_merged = request.param == "merged"
            for tenant in CORPORA:
                push_corpus(server.url, tenant, *[api.flush] * is_merged)
                if not has_workers or tenant == replay.TENANT:
                    api.flush()
        if not has_workers:
            server.restart()
        if is_merged:
            merge(server)
        if not has_workers:
            assert lines_replaced_by_shapes(server) > 1_000
        yield server.url


def merge(server):
    with Api(server.port, replay.TENANT) as api:
        response = api.request("POST", "/compactor/run", params={"closed": "true"})
    days = json.loads(response.body)["days"]
    assert {day["tenant"] for day in days} == set(CORPORA)
    assert {day["problem"] for day in days} == {""}


def lines_replaced_by_shapes(server):
    query = 'sum by (status) (count_over_time({app="api"} | logfmt [1h]))'
    params = {"query": query, "time": "2026-01-01T01:00:00Z"}
    with Api(server.port, replay.TENANT) as api:
        body = api.request("GET", "/loki/api/v1/query", params=params).body
    return json.loads(body)["data"]["stats"]["skipped"]["lines"]["promoted"]
