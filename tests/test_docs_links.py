"""The documentation refers only to pages, headings and files that exist."""

import re
from pathlib import Path

import pytest

ROOT = Path(__file__).parents[1]
FOLDERS = (
    "docs",
    "bench",
    "deploy",
    "helm",
    "launcher",
    "loki_py",
    "tests",
    "scripts",
    "config",
)
FILES = {
    path.relative_to(ROOT).as_posix()
    for pattern in ("*.*", *(f"{folder}/**/*.*" for folder in FOLDERS))
    for path in ROOT.glob(pattern)
}
PAGES = sorted(name for name in FILES if name.endswith(".md"))


def prose_of(page):
    """Return the text of a page without its code blocks."""
    return re.sub(r"```.*?```", "", page.read_text(), flags=re.DOTALL)


def anchors_of(page):
    """Return the anchors that GitHub generates for the headings of a page."""
    headings = re.findall(r"^#+ (.+)$", prose_of(page), re.MULTILINE)
    return {
        re.sub(r"[^\w\- ]", "", each.lower()).replace(" ", "-") for each in headings
    }


@pytest.mark.parametrize("name", PAGES)
def test_links_lead_to_existing_pages_and_headings(name):
    page = ROOT / name
    prose = re.sub(r"`[^`\n]*`", "", prose_of(page))
    broken = []
    for link in re.findall(r"\]\((?!https?:)([^)\s]+)\)", prose):
        path, _, anchor = link.partition("#")
        target = page.parent / path if path else page
        if not target.exists() or (anchor and anchor not in anchors_of(target)):
            broken.append(link)

    assert broken == []


@pytest.mark.parametrize("name", PAGES)
def test_source_files_that_a_page_names_exist(name):
    """A page may omit the leading directories of a path."""
    named = re.findall(r"`([\w/]+\.(?:py|c|h|js))\b", prose_of(ROOT / name))

    assert [
        each
        for each in named
        if not any(f"/{path}".endswith(f"/{each}") for path in FILES)
    ] == []
