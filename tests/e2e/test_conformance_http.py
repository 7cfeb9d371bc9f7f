"""Replay the conformance corpora over HTTP, with the lines in packs.

They are flushed, or merged by the compactor after a restart. The core tests repeat this
with lines in memory. Each corpus is pushed as its own tenant. Two workers read one
corpus from block files, and the other from heads.

tests/conformance/README.md describes the corpus; `replay.py` compares the responses.
"""

import json

import pytest
from conformance import replay
from e2e.harness import Api, Server
from fakes.rigs.recorded_responses import (  # noqa: F401  # pytest finds them here
    CORPORA,
    SETTINGS,
    push_corpus,
    test_at_least_95_percent_of_error_messages_match_those_recorded_from_loki,
    test_responses_match_those_recorded_from_loki,
)


@pytest.fixture(
    scope="module",
    params=[pytest.param("flushed", marks=pytest.mark.nightly), "merged", "workers"],
)
def url(request):
    has_workers = request.param == "workers"
    with Server(SETTINGS | {"server.workers": str(2 * has_workers)}) as server:
        server.start()
        with Api(server.port, replay.TENANT) as api:
            is_merged = request.param == "merged"
            for tenant in CORPORA:
                push_corpus(server.url, tenant, *[api.flush] * is_merged)
                if not has_workers or tenant == replay.TENANT:
                    api.flush()
        if is_merged:
            server.restart()
            merge(server)
        yield server.url


def merge(server):
    with Api(server.port, replay.TENANT) as api:
        response = api.request("POST", "/compactor/run", params={"closed": "true"})
    days = json.loads(response.body)["days"]
    assert {day["tenant"] for day in days} == set(CORPORA)
    assert {day["problem"] for day in days} == {""}
