"""`scripts/cluster` runs its demo, keeps its data, and stops everything."""

import os
import re
import signal
import subprocess
from pathlib import Path

import pytest
from e2e.harness import Api
from fakes.required import require
from fakes.waiting import until

from launcher.demo import DemoFailed, check_lines

SCRIPT = Path(__file__).parents[2] / "scripts" / "cluster"


@pytest.fixture
def programs():
    for name in ("etcd", "minio", "memcached"):
        require(name)


@pytest.mark.usefixtures("programs")
def test_demo_returns_every_line_once():
    done = subprocess.run([SCRIPT, "--demo"], capture_output=True, text=True)

    assert done.returncode == 0, done.stdout + done.stderr
    assert "No response from member-2" in done.stdout
    assert done.stdout.endswith("Every line was returned exactly once.\n")


@pytest.mark.parametrize("found", [["a"], ["a", "b", "b"], ["a", "b", "foreign"]])
def test_demo_fails_for_missing_repeated_or_foreign_lines(found):
    with pytest.raises(DemoFailed):
        check_lines(["a", "b"], found, "here")


class Session:
    """`scripts/cluster` with one member, as in a terminal."""

    def __init__(self, folder):
        self.command = [SCRIPT, "--nodes=1", "--port=0", f"--data-dir={folder}"]
        pipes = dict.fromkeys(("stdin", "stdout"), subprocess.PIPE)
        self.process = subprocess.Popen(
            self.command, text=True, process_group=0, **pipes
        )
        text = self.read_until("Ctrl-C")
        self.pids = [int(pid) for pid in re.findall(r"pid (\d+)", text)]
        self.port = int(re.search(r"member-1 +http://127.0.0.1:(\d+)", text)[1])

    def __enter__(self):
        return self

    def __exit__(self, *_):
        os.killpg(self.process.pid, signal.SIGINT)
        self.process.communicate()

    def read_until(self, word):
        text = ""
        while word not in text:
            line = self.process.stdout.readline()
            assert line, text
            text += line
        return text


@pytest.mark.usefixtures("programs")
@pytest.mark.nightly
def test_ctrl_c_stops_everything_and_the_next_run_has_the_lines(tmp_path):
    with Session(tmp_path) as first, Api(first.port, "team-a") as api:
        api.request("POST", "/loki/api/v1/lines?label=app=web", body=b"flushed")
        api.flush()
        api.request("POST", "/loki/api/v1/lines?label=app=web", body=b"unflushed")
        second = subprocess.run(first.command, capture_output=True, text=True)
        assert (second.returncode, "already runs" in second.stderr) == (1, True)

    assert (first.process.returncode, len(first.pids)) == (0, 4)
    assert [pid for pid in first.pids if Path(f"/proc/{pid}").exists()] == []
    with Session(tmp_path) as again:
        os.kill(again.pids[0], signal.SIGKILL)
        again.read_until("Not running: member-1")
        print(file=again.process.stdin, flush=True)
        again.read_until("The cluster runs")
        with Api(again.port, "team-a") as api:
            assert until(lambda: api.total('count_over_time({app="web"}[1h])')) == 2
