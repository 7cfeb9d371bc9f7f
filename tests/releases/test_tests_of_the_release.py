"""The last release's tests of routes, commands and the client still pass."""

import os
import re
import shutil
import subprocess
import sys

import pytest
from fakes.releases import ROOT, extract
from releases.differences import ORACLE, OUTDATED_TESTS

pytestmark = [pytest.mark.nightly, pytest.mark.timeout(1_800)]

FROM_TODAY = "loki_py", "docs"
"""Some tests compare the program with its manual."""


@pytest.mark.parametrize(
    "path",
    [
        "tests/api",
        "tests/cli",
        "tests/client",
        "tests/clients/test_own_client.py",
        "tests/e2e/test_conformance_http.py",
        "tests/e2e/test_live_tails.py",
    ],
)
def test_only_outdated_tests_fail(tmp_path, path):
    extract(ORACLE, tmp_path)
    for name in FROM_TODAY:
        shutil.rmtree(tmp_path / name)
    for name in (*FROM_TODAY, ".venv"):
        (tmp_path / name).symlink_to(ROOT / name)
    options = ["-rfE", "--tb=short", "--continue-on-collection-errors"]
    options += ["-Wignore::DeprecationWarning"]  # today's libraries are newer
    environment = {k: v for k, v in os.environ.items() if not k.startswith("PYTEST_")}

    done = subprocess.run(
        [sys.executable, "-m", "pytest", *options, path],
        cwd=tmp_path,
        env=environment,
        capture_output=True,
        text=True,
    )

    failed = set(re.findall(r"(?m)^(?:FAILED|ERROR) (tests/[^\s\[]+)", done.stdout))
    outdated = {t for t in OUTDATED_TESTS if t.startswith((f"{path}/", f"{path}::"))}
    print(done.stdout, done.stderr)  # noqa: T201
    assert (failed, done.returncode) == (outdated, int(bool(outdated)))
    assert re.search(r"\d+ passed", done.stdout)
