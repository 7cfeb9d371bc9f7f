"""The page on logging libraries has only tested snippets and pinned versions."""

import json
import re
from pathlib import Path

import pytest

ROOT = Path(__file__).parents[2]
PAGE = (ROOT / "docs/send/logging-libraries.md").read_text()
FOLDER = ROOT / "tests" / "clients"
PROGRAMS = [
    *FOLDER.glob("programs/*.py"),
    *FOLDER.glob("node/*.js"),
    *FOLDER.glob("*.conf"),
]
PROXY_PAGE = (ROOT / "docs/operate/reverse-proxy.md").read_text()
SNIPPETS = re.findall(r"(?ms)^```\w*\n(.*?)^```", PAGE + PROXY_PAGE)


@pytest.mark.parametrize(
    "snippet", SNIPPETS, ids=lambda text: re.split("[({]", text)[0].strip()
)
def test_snippets_are_parts_of_programs_that_tests_run(snippet):
    assert any(snippet in program.read_text() for program in PROGRAMS)


def test_documented_client_versions_match_the_pinned_versions():
    lock = "".join(path.read_text() for path in ROOT.glob("requirements*.lock"))
    pinned = dict(re.findall(r"(?m)^([\w-]+)==(\S+)", lock))
    pinned |= json.loads((FOLDER / "node" / "package.json").read_text())["dependencies"]

    documented = re.findall(r"(?m)^\| \[([\w-]+)[^|]*\| (\d[\d.]+) \|", PAGE)

    assert len(documented) == 6
    assert documented == [(name, pinned[name]) for name, _ in documented]


def test_npm_lock_file_contains_no_registry_urls():
    lock = json.loads((FOLDER / "node" / "package-lock.json").read_text())

    assert all("resolved" not in package for package in lock["packages"].values())
