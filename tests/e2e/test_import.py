"""`loki-py import files` against a store with default settings."""

import gzip
import hashlib
import os
import subprocess
import sys
import urllib.parse
from datetime import UTC, datetime, timedelta

import pytest
from fakes.waiting import until
from harness import Api, Server

LINES = 60_000
START_S = 1_600_000_000


@pytest.fixture(scope="module")
def server():
    with Server({}) as found:
        found.start()
        yield found


def command(port, *arguments):
    address = f"--addr=http://127.0.0.1:{port}"
    return [sys.executable, "-m", "loki_py", *map(str, arguments), address]


def run(port, state, *arguments, **more):
    environment = os.environ | {"XDG_STATE_HOME": str(state)}
    return subprocess.run(
        command(port, *arguments),
        capture_output=True,
        text=True,
        env=environment,
        **more,
    )


def count(port, selector):
    with Api(port) as api:
        query = f"sum(count_over_time({selector}[2d]))"
        found = api.get("/loki/api/v1/query", query=query, time=START_S + 86_400)
        return sum(int(each["value"][1]) for each in found.data()["result"])


def test_killed_import_resumes_and_a_repeated_import_adds_no_duplicates(
    server, tmp_path
):
    logs, state = tmp_path / "logs", tmp_path / "state"
    logs.mkdir()
    # Every line occurs twice.
    lines = (
        f"{START_S + n // 4} {hashlib.sha512(bytes(n // 2 % 999)).hexdigest()}\n"
        for n in range(LINES)
    )
    data = gzip.compress("".join(lines).encode(), 1)
    (logs / "big.log.gz").write_bytes(data)
    (logs / "cut.log.gz").write_bytes(data[:20])
    (logs / "picture").write_bytes(bytes(range(256)))
    arguments = "import", "files", logs, "--label", "env=old"
    environment = os.environ | {"XDG_STATE_HOME": str(state)}

    with subprocess.Popen(command(server.port, *arguments), env=environment) as first:
        until(
            lambda: any(p.stat().st_size > 1 for p in state.rglob("*.progress")),
            seconds=90,
        )
        first.kill()
    resumed = run(server.port, state, *arguments)

    assert resumed.returncode == 1
    assert f"{logs}/cut.log.gz: its gzip data is cut off" in resumed.stderr
    assert f"{logs}/picture: skipped: it is a binary file" in resumed.stderr
    assert "an interrupted run" in resumed.stdout
    assert count(server.port, '{service_name="big"}') == LINES

    again = run(
        server.port, state, "import", "files", logs / "big.log.gz", "-l", "env=old"
    )

    counts, lines, _, link = again.stdout.splitlines()
    assert lines.startswith(f"lines: {LINES} read, {LINES} begin an entry, 0 joined")
    assert (again.returncode, counts) == (
        0,
        f"{LINES} entries read, {LINES} stored, 0 skipped",
    )
    shown = urllib.parse.parse_qs(urllib.parse.urlsplit(link).query)
    assert shown["from"] == ["2020-09-13T12:26:40Z"]
    assert count(server.port, shown["query"][0]) == LINES


def test_open_pipe_is_stored_as_it_arrives_and_sigterm_loses_nothing(server, tmp_path):
    arguments = command(server.port, "import", "files", "-", "-l", "app=piped")
    environment = os.environ | {"XDG_STATE_HOME": str(tmp_path)}
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}

    with subprocess.Popen(arguments, env=environment, bufsize=0, **pipes) as process:
        process.stdin.write(b"%d old\n%d first\n" % (START_S - 90 * 86_400, START_S))
        until(lambda: count(server.port, '{app="piped"}') == 1)
        process.stdin.write(b"%d second\n%d without an end" % (START_S, START_S))
        process.terminate()
        link = process.stdout.read().decode().splitlines()[-1]

    assert (process.returncode, count(server.port, '{app="piped"}')) == (0, 3)
    shown = urllib.parse.parse_qs(urllib.parse.urlsplit(link).query)
    assert shown["from"] == ["2020-08-16T12:26:40Z"], "the last 28 days"


def test_dry_run_needs_no_server_and_shows_the_detected_format_and_times(tmp_path):
    (tmp_path / "a.log").write_text("2023/11/14 23:13:20 [crit] 1#1: x\n")

    found = run(
        1, tmp_path, "import", "files", tmp_path, "--dry-run", "-z", "Europe/Berlin"
    )

    assert found.returncode == 0
    assert "format: text" in found.stdout
    assert "in the zone Europe/Berlin" in found.stdout
    assert "2023-11-14T22:13:20Z [critical] 2023/11/14" in found.stdout


def test_push_command_decompresses_applies_the_time_zone_and_prints_hints(
    server, tmp_path
):
    now = datetime.now(UTC).replace(microsecond=0)
    line = f"{now + timedelta(hours=9):%Y-%m-%d %H:%M:%S} x"
    path = tmp_path / "a.gz"
    path.write_bytes(gzip.compress(line.encode()))

    def push(app, *options):
        return run(server.port, tmp_path, "push", path, "-l", f"app={app}", *options)

    timed = push("timed", "--timestamp-regex", "^.{19}", "--timezone", "Asia/Tokyo")

    now_ns = int(now.timestamp()) * 10**9
    with Api(server.port) as api:
        found = api.lines('{app="timed"}', start_ns=now_ns - 1, end_ns=now_ns + 1)
    assert (timed.stderr, found) == ("", [(now_ns, line)])
    assert "matched no line" in push("b", "--timestamp-regex", "nope").stderr
    assert "`loki-py import files`" in push("c").stderr
