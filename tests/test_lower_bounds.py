"""The store works with the oldest dependency versions that `pyproject.toml` allows."""

import re
import subprocess
import sys
import tomllib
from pathlib import Path

import pytest

ROOT = Path(__file__).parents[1]
TEST_TOOLS = (
    "googleapis-common-protos",
    "httpx",
    "hypothesis",
    "pytest",
    "pytest-asyncio",
    "pytest-timeout",
)
TESTS = (
    "tests/api/push/test_otlp_grpc.py",
    "tests/api/auth/test_issuers.py",
    "tests/cli/test_client_commands.py",
    "tests/config",
    "tests/e2e/test_conformance_http.py",
    "tests/e2e/test_path_prefix.py",
    "tests/e2e/test_request_bounds.py",
    "tests/e2e/test_stop.py",
    "tests/e2e/test_stored_data.py",
    "tests/e2e/test_stored_faults.py",
    "tests/mission/test_recorded_responses.py",
    "tests/cluster/transport",
)
"""Tests that together use every dependency that works without an external server."""


def requirements():
    return tomllib.loads((ROOT / "pyproject.toml").read_text())["project"][
        "dependencies"
    ]


def test_every_dependency_has_a_lower_bound():
    assert [each for each in requirements() if ">=" not in each] == []


def test_sample_of_tests_exists():
    assert [path for path in TESTS if not (ROOT / path).exists()] == []


@pytest.mark.nightly
@pytest.mark.timeout(3600)
def test_store_works_with_the_oldest_allowed_dependency_versions(tmp_path):
    lowest = [
        re.sub(r">=([\d.]+)(,<[\d.]+)?", r"==\1", each) for each in requirements()
    ]
    python = tmp_path / "venv" / "bin" / "python"
    subprocess.run([sys.executable, "-m", "venv", tmp_path / "venv"], check=True)
    install = [python, "-m", "pip", "install", "--quiet", "--no-compile"]
    subprocess.run([*install, *lowest, *TEST_TOOLS, "--editable", ROOT], check=True)

    # Old libraries use features that their newer dependencies have deprecated.
    options = ["--tb=short", "-p", "no:cacheprovider", "-Wignore::DeprecationWarning"]
    done = subprocess.run(
        [python, "-m", "pytest", *options, *TESTS],
        cwd=ROOT,
        capture_output=True,
        text=True,
    )

    assert done.returncode == 0, (done.stdout + done.stderr)[-5_000:]
