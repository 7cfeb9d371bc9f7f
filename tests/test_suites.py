"""The core tests and the rest are together all tests, each once."""

import re

from suites import EXCEPTIONS, PATTERNS, TESTS, is_left_out


def test_every_pattern_of_the_core_tests_matches():
    assert [each for each in PATTERNS + EXCEPTIONS if not any(TESTS.glob(each))] == []


def test_every_test_file_is_collected_by_exactly_one_suite():
    for file in TESTS.rglob("test_*.py"):
        visited = [each for each in (file, *file.parents) if each.is_relative_to(TESTS)]
        core, rest = (
            any(is_left_out(each, suite) for each in visited)
            for suite in ("core", "rest")
        )
        assert core != rest, file


def test_tests_that_the_architecture_names_are_core_tests():
    page = (TESTS.parent / "docs/ARCHITECTURE.md").read_text()
    named = re.findall(r"\| `([\w/]+/test_\w+\.py)`", page)

    assert named
    assert [name for name in named if is_left_out(TESTS / name, "core")] == []
