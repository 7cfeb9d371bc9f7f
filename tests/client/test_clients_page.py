"""The page on logging libraries has only tested snippets and pinned versions."""

import json
import re
from pathlib import Path

ROOT = Path(__file__).parents[2]
PAGE = (ROOT / "docs/send/logging-libraries.md").read_text()
FOLDER = ROOT / "tests" / "clients"
PROXY_PAGE = (ROOT / "docs/operate/reverse-proxy.md").read_text()
SNIPPETS = re.findall(r"(?ms)^```(\w*)\n(.*?)^```", PAGE + PROXY_PAGE)


def test_configurations_are_parts_of_files_that_tests_run():
    """`tests/clients/test_library_page.py` runs the other snippets."""
    tested = "".join(path.read_text() for path in FOLDER.glob("*.conf"))
    shown = [text for language, text in SNIPPETS if language not in {"python", "js"}]

    assert len(shown) == 2
    assert [text for text in shown if text not in tested] == []


def test_documented_client_versions_match_the_pinned_versions():
    lock = "".join(path.read_text() for path in ROOT.glob("requirements*.lock"))
    pinned = dict(re.findall(r"(?m)^([\w-]+)==(\S+)", lock))
    pinned |= json.loads((FOLDER / "node" / "package.json").read_text())["dependencies"]
    table = (ROOT / "docs/reference/tested-recipes.md").read_text()

    row = r"(?m)^\| \[([\w-]+)\]\(\S*logging-libraries[^|]*\| (\d[\d.]+) \|"
    documented = re.findall(row, table)

    assert len(documented) == 5
    assert documented == [(name, pinned[name]) for name, _ in documented]


def test_npm_lock_file_contains_no_registry_urls():
    lock = json.loads((FOLDER / "node" / "package-lock.json").read_text())

    assert all("resolved" not in package for package in lock["packages"].values())
