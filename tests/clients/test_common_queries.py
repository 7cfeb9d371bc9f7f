"""Each query on the page of common queries answers its question."""

import re
import time
from pathlib import Path

import pytest

from bench.support.server import Server
from loki_py.client import Client, Entry

PAGE = (Path(__file__).parents[2] / "docs/query/common-queries.md").read_text()
QUERIES = dict(re.findall(r"(?m)^# (.+)\n(.+(?:\n  .+)*)", PAGE))
FAILED, SLOW, MISSING = PAGE.partition("```text\n")[2].splitlines()[:3]
PROBE = FAILED.replace("/pay", "/health").replace("900", "5")
FINE = '{"level":"info","route":"/pay","user":"u2","http":{"status":200},"took_ms":100}'
LINES = {
    "api": [FAILED, PROBE, FINE, FINE, "no JSON"],
    "jobs": [SLOW, "level=info job=export took=80ms", "job=export took=never"],
    "nginx": [MISSING, MISSING.replace("10.0.0", "10.0.1").replace("404", "200")],
}
EXPECTED = {
    "Errors of all services": [FAILED, PROBE],
    "A word, ignoring case, but no health checks": [FAILED],
    "Server errors": [FAILED, PROBE],
    "Slow jobs": [SLOW],
    "One trace, by structured metadata": ["sent"],
    "Requests from one network": [MISSING],
    "Only some fields": ["/pay: timeout", "/health: timeout"],
    "Lines per second": {name: len(own) / 300 for name, own in LINES.items()},
    "The most frequent errors": {"timeout": 2},
    "The share of failed requests": {"": 0.5},
    "Statuses in an access log": {"200": 1, "404": 1},
    "Users with an error": {"": 1},
    "Who logs the most bytes": {"mail": 4}
    | {name: sum(map(len, own)) for name, own in LINES.items()},
    "The 99th percentile of latency": {"/pay": 884, "/health": 5},
    "The longest run, in seconds": {"export": 2.5},
    "Bytes served": {"": 240},
    "Traffic relative to yesterday": {"": 5},
    "More than one error": {"api": 2},
    "A job has not run": {"jobs": 1},
    "Services that fell silent": {"mail": 1},
}


def entry_of(service, line, age_s, **metadata):
    at_ns = time.time_ns() - age_s * 10**9
    return Entry({"service_name": service}, line, at_ns, metadata)


@pytest.fixture(scope="module")
def client():
    with Server() as server:
        server.start()
        with Client(server.url) as client:
            client.push([entry_of("api", FINE, 87_000)])
            client.push([entry_of("mail", "sent", 1_200, trace_id="4bf92f35")])
            for name, lines in LINES.items():
                client.push(entry_of(name, x, 9 - n) for n, x in enumerate(lines))
            yield client


@pytest.mark.parametrize("question", EXPECTED | QUERIES)
def test_query_answers_its_question(client, question):
    query, expected = QUERIES[question], EXPECTED[question]

    if isinstance(expected, list):
        assert client.query(query, direction="forward").lines == expected
    else:
        samples = client.query_instant(query)
        found = {"".join(labels.values()): points[0][1] for labels, points in samples}
        assert found == pytest.approx(expected)
