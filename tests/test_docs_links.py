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


def test_index_links_to_every_page_of_the_manual():
    index = ROOT / "docs/README.md"
    linked = set(re.findall(r"\]\(([^)#]+)", index.read_text()))
    pages = {name.removeprefix("docs/") for name in PAGES if name.startswith("docs/")}
    own = {name for name in pages if not name.startswith(("formats/", "decisions/"))}

    assert own - linked == {"README.md"}


def test_only_the_changelog_names_released_commits():
    changelog = "CHANGELOG.md"
    commits = set(re.findall(r"`([0-9a-f]{7,8})`", (ROOT / changelog).read_text()))

    assert len(commits) >= 4
    assert [
        name
        for name in PAGES
        if any(commit in (ROOT / name).read_text() for commit in commits)
    ] == [changelog]


def test_pages_that_source_files_name_exist():
    """Error messages, comments and sample configurations refer to the manual."""
    sources = [name for name in FILES if name.endswith((".py", ".js", ".yaml"))]
    named = {
        page
        for name in sources
        if "node_modules" not in name
        for page in re.findall(r"(?<![\w/])docs/[\w/-]+\.md", (ROOT / name).read_text())
    }

    assert len(named) > 10
    assert named - FILES == set()


def test_decision_on_kernels_lists_all_of_them():
    [page] = ROOT.glob("docs/decisions/0014-*")
    kernels = {path.name for path in ROOT.glob("loki_py/base/kernels/*.c")}

    assert set(re.findall(r"`(\w+\.c)`", page.read_text())) == kernels
