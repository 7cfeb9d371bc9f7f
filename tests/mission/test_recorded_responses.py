"""A real server, with the lines in memory, gives Loki's recorded responses."""

import pytest
from e2e.harness import Server
from fakes.rigs.recorded_responses import (  # noqa: F401  # they run with our `url`
    CORPORA,
    SETTINGS,
    push_corpus,
    test_at_least_95_percent_of_error_messages_match_those_recorded_from_loki,
    test_responses_match_those_recorded_from_loki,
)

pytestmark = pytest.mark.slow


@pytest.fixture(scope="module")
def url():
    with Server(SETTINGS) as server:
        server.start()
        for tenant in CORPORA:
            push_corpus(server.url, tenant)
        yield server.url
