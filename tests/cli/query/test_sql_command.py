"""`loki-py sql`: the questions of its page, Ctrl-C, and stores without a server."""

import json
import lzma
import os
import random
import re
import shlex
import signal
import subprocess
import sys
import time
from collections import Counter
from pathlib import Path

import httpx
import polars as pl
import pytest
from fakes.endless import LINE, Endless
from fakes.lakes import run_sql
from fakes.waiting import WAIT_S_MAX, until

from bench.support.server import Server
from loki_py.client import Client, Entry

pytestmark = pytest.mark.slow

PAGE = (Path(__file__).parents[3] / "docs/query/sql.md").read_text()
REAL_LOGS = os.environ.get("LOKI_PY_BOUTIQUE")
S, DAY = 10**9, 86_400 * 10**9
ANY_AGE = {
    "limits_config.reject_old_samples": "false",
    "ingester.unordered_writes_window": "0s",
}


def made_records():
    rng = random.Random(1)
    for n in range(3_000):
        service = rng.choice(["frontend", "cart", "pay"])
        fields = {"severity": rng.choice(["info"] * 30 + ["error"]), "n": n}
        if service == "frontend":
            fields |= {"session": f"s{n % 40}", "http.req.path": f"/{n}"}
            fields["http.resp.took_ms"] = rng.choice([9, 80, 700, 6_000]) + n
        yield {
            "labels": {"service_name": service},
            "line": json.dumps(fields),
            "metadata": {"trace_id": f"t{n // 4}"},
        }


@pytest.fixture(params=["made", "real"])
def entries(request):
    """The last 50 minutes, and a third of their lines nine days earlier."""
    if request.param == "made":
        records = [*made_records()]
    elif REAL_LOGS:
        records = [
            *map(json.loads, lzma.decompress(Path(REAL_LOGS).read_bytes()).splitlines())
        ]
    else:
        pytest.skip("LOKI_PY_BOUTIQUE does not name a file of logs")
    start_ns, step_ns = time.time_ns() - 3_000 * S, 2_900 * S // len(records)
    return [
        Entry(each["labels"], each["line"], at_ns, each.get("metadata") or {})
        for age_ns, every in ((9 * DAY, 3), (0, 1))
        for n, each in [*enumerate(records)][::every]
        if (at_ns := start_ns - age_ns + n * step_ns)
    ]


def rows_of(*arguments):
    done = run_sql("--output=jsonl", "--quiet", *arguments)
    assert done.returncode == 0, done.stderr
    return [tuple(json.loads(line).values()) for line in done.stdout.splitlines()]


def test_five_questions_of_the_page(entries):
    section = PAGE.partition("\n## Tables")[0]
    commands = re.findall(r"```sh\nloki-py sql (.+?)```", section, re.DOTALL)
    with Server(ANY_AGE) as server, Client(server.url) as client:
        server.start()
        client.push(entries[: len(entries) // 2])
        httpx.post(f"{server.url}/flush", timeout=60).raise_for_status()
        client.push(entries[len(entries) // 2 :])
        others, slowest, last, errors, weeks = (
            rows_of("--addr", server.url, *shlex.split(each)) for each in commands
        )
        error_query = '{service_name=~".+"} | detected_level="error"'
        logged = client.query(error_query, since="10d", limit=None)

    def service_of(entry):
        return entry.labels["service_name"]

    recent = [each for each in entries if each.timestamp_ns > time.time_ns() - DAY]
    requests = [
        json.loads(each.line) | each.metadata
        for each in recent
        if service_of(each) == "frontend" and each.line.startswith("{")
    ]
    took = [each.get("http.resp.took_ms", 0) for each in requests]
    slow = {r["trace_id"] for r, ms in zip(requests, took, strict=True) if ms > 5_000}
    joined = Counter(
        service_of(e) for e in recent if e.metadata.get("trace_id") in slow
    )
    paths = {r["session"]: r.get("http.req.path") for r in requests if "session" in r}
    now, ever = Counter(map(service_of, recent)), Counter(map(service_of, entries))
    del joined["frontend"]
    assert others == sorted(joined.items()) != []
    assert [row[0] for row in slowest] == sorted(took)[:-11:-1]
    assert [(session, path) for session, _, path in last] == sorted(paths.items())
    assert {s: line for s, _, line in errors} == {service_of(e): e.line for e in logged}
    assert weeks == [(name, now[name], ever[name] - now[name]) for name in sorted(now)]


def test_ctrl_c_ends_the_command_and_the_servers_work(tmp_path):
    def running():
        return httpx.get(f"{server.url}/queries", timeout=60).json()["data"]["running"]

    def started(statement):
        arguments = [sys.executable, "-m", "loki_py", "sql", "--addr", server.url]
        return subprocess.Popen([*arguments, statement], stderr=subprocess.PIPE)

    with Server() as server, Client(server.url) as client:
        server.prefix = (endless := Endless(tmp_path)).prefix
        server.start()
        client.push_lines({"app": "a"}, [LINE])
        query = f'{{app="a"}} | decolorize |= "{LINE}"'
        with started(f"FROM logql('{query}')") as fetching:
            until(endless.works, seconds=60)
            fetching.send_signal(signal.SIGINT)
            assert fetching.wait(10) == 130
        until(lambda: not running(), seconds=5)
        with started("SELECT sum(hash(range)) FROM range(2e10::BIGINT)") as computing:
            assert b"0 rows fetched" in computing.stderr.readline()
            computing.send_signal(signal.SIGINT)
            assert computing.wait(10) == 130


def test_without_a_server_lines_count_once_unless_deleted_or_expired(tmp_path):
    now_ns = time.time_ns()
    labels = {"service_name": "a"}
    lines = [Entry(labels, f"kept {n}", now_ns - 600 * S + n) for n in range(100)]
    late = Entry(labels, "kept late", now_ns - 600 * S + 50)
    gone = [
        Entry(labels, "password=1", now_ns - S),
        Entry(labels, "old", now_ns - 3 * DAY),
    ]
    with Server(ANY_AGE, directory=tmp_path) as server, Client(server.url) as client:
        server.start()
        for entries in ([*lines, *gone], [late, *lines[:10]]):
            client.push(entries)
            httpx.post(f"{server.url}/flush", timeout=60).raise_for_status()
        delete = {"query": '{service_name="a"} |= "password"', "start": now_ns // S - 9}
        httpx.post(
            f"{server.url}/loki/api/v1/delete", params=delete, timeout=WAIT_S_MAX
        ).raise_for_status()
        server.stop()
        server.settings["limits_config.retention_period"] = "2d"
        server.start()
        server.stop()
    config = tmp_path / "loki.yaml"
    config.write_text("common:\n  path_prefix: ${LOKI_PY_PLACE:" + f"{server.data}}}\n")
    statement = "SELECT line[:4], count(*) FROM logs GROUP BY ALL"

    assert rows_of("--data-dir", server.data, statement) == [("kept", 101)]
    assert rows_of("-c", config, "--config.expand-env", statement) == [("kept", 101)]


def test_files_have_exact_values_and_outlast_a_failure(tmp_path):
    file = tmp_path / "out"
    failing = "SELECT if(range = 500000, error('late'), 1) FROM range(600000)"

    run_sql("-o", "parquet", "--file", file, "SELECT INTERVAL '2us' AS took")
    failed = run_sql("-o", "csv", "--file", file, failing)

    assert (failed.returncode, [*tmp_path.iterdir()]) == (1, [file])
    assert pl.read_parquet(file).rows() == [(2,)]
    assert rows_of("SELECT 'nan'::DOUBLE AS a, 0.5::DOUBLE AS b") == [("nan", 0.5)]
