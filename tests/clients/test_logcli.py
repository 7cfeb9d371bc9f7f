"""Grafana's logcli reads from the store."""

import json
import subprocess
import time
import urllib.request

import pytest
from fakes.required import require

LINES = [f"order {number} took {number * 7} ms, ünïcödé" for number in range(250)]
SELECTOR = '{app="logcli"}'
RUN_S_MAX = 60


def push(server, labels, lines):
    first_ns = time.time_ns() - len(lines)
    values = [[str(first_ns + n), line] for n, line in enumerate(lines)]
    body = json.dumps({"streams": [{"stream": labels, "values": values}]}).encode()
    request = urllib.request.Request(
        f"{server.url}/loki/api/v1/push", body, {"Content-Type": "application/json"}
    )
    with urllib.request.urlopen(request) as response:
        assert response.status == 204


@pytest.fixture(scope="module")
def command(server):
    push(server, {"app": "logcli", "pod": "a"}, LINES)
    return [require("logcli"), "--quiet", f"--addr={server.url}"]


@pytest.fixture
def logcli(command):
    def run(*arguments):
        done = subprocess.run(
            [*command, *arguments], capture_output=True, text=True, timeout=RUN_S_MAX
        )
        assert done.returncode == 0, done.stderr
        return done.stdout

    return run


@pytest.mark.parametrize("is_forward", [True, False])
def test_query_pages_through_all_lines(logcli, is_forward):
    options = ["--limit=0", "--batch=60", "--output=raw", *["--forward"] * is_forward]

    lines = logcli("query", *options, SELECTOR).splitlines()

    assert lines == (LINES if is_forward else LINES[::-1])


def test_instant_query_counts_lines(logcli):
    query = f'sum by (pod) (count_over_time({SELECTOR} |= "took 7" [1h]))'

    [series] = json.loads(logcli("instant-query", query))

    count = sum("took 7" in line for line in LINES)
    assert (series["metric"], series["value"][1]) == ({"pod": "a"}, str(count))


def test_labels_and_series_are_listed(logcli):
    assert {"app", "pod"} <= set(logcli("labels").split())
    assert "logcli" in logcli("labels", "app").split()
    assert logcli("series", SELECTOR) == (
        '{app="logcli", pod="a", service_name="logcli"}\n'
    )


def test_statistics_and_volume_cover_the_lines(logcli):
    assert f"entries: {len(LINES)}" in logcli("stats", SELECTOR)
    [series] = json.loads(logcli("volume", SELECTOR))
    assert series["metric"] == {"app": "logcli"}
    assert int(series["value"][1]) >= len("".join(LINES).encode())


def test_tail_shows_earlier_and_new_lines(command, server):
    push(server, {"app": "tailed"}, ["before"])
    arguments = "query", "--tail", "--output=raw", '{app="tailed"}'
    with subprocess.Popen(
        [*command, *arguments], stdout=subprocess.PIPE, text=True
    ) as tail:
        try:
            first = tail.stdout.readline()
            push(server, {"app": "tailed"}, ["after"])
            second = tail.stdout.readline()
        finally:
            tail.kill()

    assert (first, second) == ("before\n", "after\n")
