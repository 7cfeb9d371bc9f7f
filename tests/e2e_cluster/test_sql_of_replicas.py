"""SQL has LogQL's lines in every state of three replicas, for every reader."""

import json
import random
import time
from collections import Counter

import pytest
from e2e_cluster.harness import Cluster
from fakes.lakes import call, client_of, run_sql, settings_of

from loki_py.client import Entry, RequestFailed

S, HOUR = 10**9, 3_600 * 10**9
EXPIRY_S = 5
SERVICES = ("cart", "pay", "old")
STAGES = ("", '|= "n=1"', "| logfmt | status >= 500", '| trace_id=~"t1.*"')
RETENTION = [{"selector": '{service_name="old"}', "period": "24h", "priority": 1}]


def settings():
    own = settings_of(**{"lake.enabled": "false"})
    tokens = json.loads(own["security.tokens"])
    tokens[1]["selectors"] = ['{pod="0"}']
    return own | {
        "security.tokens": json.dumps(tokens),
        "limits_config.retention_stream": json.dumps(RETENTION),
    }


def entries_of(rng, now_ns):
    """Yield lines with equal timestamps; some of `old` will expire during the test."""
    for n in range(rng.randrange(300, 900)):
        service = rng.choice(SERVICES)
        at_ns = now_ns - rng.randrange(60, 7_200, 10) * S
        if service == "old" and n % 2:
            at_ns = time.time_ns() - 24 * HOUR + EXPIRY_S * S
        line = f"n={rng.randrange(50)} status={rng.choice([200, 503])}"
        labels = {"service_name": service, "pod": str(n % 2)}
        yield Entry(labels, line, at_ns, {"trace_id": f"t{rng.randrange(30)}"})


def by_logql(client, query):
    found = client.query(query, since="2d", limit=None)
    return Counter((e.timestamp_ns, e.labels["pod"], e.line) for e in found)


def statement_of(query):
    table = "logs" if query is None else f"logql('{query}')"
    return f"SELECT epoch_us(timestamp) * 1000 + nanos, pod::VARCHAR, line FROM {table}"


def compare(rng, nodes):
    for token in ("admin", "shop"):
        with client_of(rng.choice(nodes), token) as client:
            for query in (None, *('{pod=~".+"} ' + each for each in STAGES)):
                expected = by_logql(client, query or '{pod=~".+"}')
                statement = statement_of(query)
                count = f"SELECT count(*) FROM {statement.partition(' FROM ')[2]}"
                assert Counter(client.sql(statement).to_polars().rows()) == expected
                assert client.sql(count).to_polars().item() == expected.total() > 0
                assert {pod for _, pod, _ in expected} <= {
                    *"01"[: 1 + (token == "admin")]
                }


@pytest.mark.nightly
@pytest.mark.parametrize("seed", [1, 2])
def test_sql_has_the_lines_of_logql(tmp_path, seed):
    rng, now_ns = random.Random(seed), time.time_ns()
    with Cluster(tmp_path, **settings()) as cluster:
        nodes = [cluster.spawn(name) for name in "abc"]
        for node in nodes:
            node.wait_ready()

        def push():
            entries = [*entries_of(rng, now_ns)]
            with client_of(rng.choice(nodes)) as client:
                try:
                    client.push([*entries, *entries[:20]])
                except RequestFailed as error:
                    # On a busy machine they expire first; the others are stored.
                    if "older than the retention period" not in str(error):
                        raise
            time.sleep(EXPIRY_S)

        def post(path, targets=nodes, **params):
            for node in targets:
                call(node, "POST", path, **params).raise_for_status()

        push()
        compare(rng, nodes)
        post("/flush", nodes[:2])
        push()
        deleted = {
            "query": '{service_name="pay"} |= "n=2"',
            "start": now_ns // S - 3_600,
        }
        post("/loki/api/v1/delete", nodes[:1], **deleted)
        compare(rng, nodes)
        post("/flush")
        for is_merged in (False, True):
            if is_merged:
                post("/compactor/run", closed="true")
            compare(rng, nodes)
            directory = f"common.storage.filesystem.chunks_directory={tmp_path}/chunks"
            done = run_sql("--set", directory, "-o", "jsonl", statement_of(None))
            rows = (tuple(json.loads(e).values()) for e in done.stdout.splitlines())
            with client_of(nodes[0]) as client:
                assert Counter(rows) == by_logql(client, '{pod=~".+"}')
