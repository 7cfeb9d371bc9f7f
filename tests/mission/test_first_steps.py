"""The README's commands print what it shows, on the store that its command starts."""

import os
import re
import subprocess
from pathlib import Path

import pytest
from fakes.required import require
from fakes.waiting import until

from launcher.member import is_ready
from launcher.ports import free_port

ROOT = Path(__file__).parents[2]
README = (ROOT / "README.md").read_text()


@pytest.fixture
def port(tmp_path):
    """Start the store as the README does, but on a free port and a new directory."""
    port = free_port()
    command = re.search(r"^scripts/run[^#\n]*", README, re.MULTILINE)[0].split()
    command += [f"--http-port={port}", f"--data-dir={tmp_path}", "--grpc-port=0"]
    with subprocess.Popen(
        [*command, "--set=otlp.grpc_listen_port=0"], cwd=ROOT
    ) as store:
        try:
            until(lambda: store.poll() is not None or is_ready(port))
            yield port
        finally:
            store.kill()


@pytest.mark.slow
def test_first_steps_print_what_the_readme_shows(port):
    """Each block of commands is followed by its output, where … is any text."""
    section = README.partition("\n## First steps\n")[2].partition("\n## ")[0]
    steps = re.findall(r"```sh\n(.*?)```\s+```text\n(.*?)```", section, re.DOTALL)
    path = f"{Path(require('curl')).parent}:{os.environ['PATH']}"
    assert len(steps) == section.count("```sh") >= 3

    for commands, shown in steps:
        done = subprocess.run(
            ["bash", "-ec", commands.replace(":3100", f":{port}")],
            cwd=ROOT,
            env={"PATH": path, "LOKI_ADDR": f"http://localhost:{port}"},
            capture_output=True,
            text=True,
        )

        assert done.returncode == 0, done.stderr
        assert re.fullmatch(re.escape(shown).replace("…", ".*"), done.stdout), (
            done.stdout
        )
