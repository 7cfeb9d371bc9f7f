"""The server refuses to run under `python -O`, which disables its assertions."""

import subprocess
import sys

import pytest

pytestmark = pytest.mark.slow


def test_server_refuses_to_start_without_assertions(tmp_path):
    """Under `python -O`, the server exits with status 2 and a one-line hint."""
    command = [sys.executable, "-O", "-m", "loki_py", "serve", "--data-dir", tmp_path]
    done = subprocess.run(command, capture_output=True, text=True, timeout=30)

    assert done.returncode == 2
    assert done.stderr.startswith("loki-py: python -O and PYTHONOPTIMIZE turn off")
    assert done.stderr.count("\n") == 1
    assert list(tmp_path.iterdir()) == []
