"""Shared by all tests: --suite and --nightly, Hypothesis profiles and test order."""

import gc

import hypothesis
import pytest
from fakes.required import summary
from suites import TESTS, is_left_out

from launcher.member import Member
from loki_py.base.runtime import reloading

NIGHTLY_PROPERTY_S_MAX = 1_800
"""10,000 examples, or other further rounds, need more than the usual timeout."""

pytest.register_assert_rewrite("containers", "fakes.rigs")
hypothesis.settings.register_profile("default", deadline=None, derandomize=True)
hypothesis.settings.register_profile(
    "nightly", deadline=None, max_examples=10_000, derandomize=False
)


def pytest_addoption(parser):
    parser.addoption(
        "--suite",
        choices=["core", "rest"],
        help="collect only the files that tests/suites.py lists, or only the others",
    )
    parser.addoption(
        "--nightly",
        action="store_true",
        help="also run what takes minutes, and more rounds of what is random",
    )


def pytest_configure(config):
    nightly = config.getoption("--nightly")
    hypothesis.settings.load_profile("nightly" if nightly else "default")
    Member.prefix = "env", f"PYTHONPATH={TESTS}/fakes/without_pandas"
    reloading.SETTLE_S = 0  # in this process, only `slow_writer` waits for files


def pytest_ignore_collect(collection_path, config):
    suite = config.getoption("--suite")
    return True if suite and is_left_out(collection_path, suite) else None


@pytest.hookimpl(wrapper=True)
def pytest_collection():
    """Disable the garbage collector during collection, then freeze what was loaded."""
    gc.disable()
    try:
        return (yield)
    finally:
        gc.freeze()
        gc.enable()


@pytest.hookimpl(trylast=True)
def pytest_collection_modifyitems(config, items):
    # Run files with slow tests first, so that parallel workers finish together.
    slow_files = {item.path for item in items if item.get_closest_marker("slow")}
    items.sort(key=lambda item: item.path not in slow_files)

    if config.getoption("--nightly"):
        for item in items:
            has_more_rounds = "nightly" in item.fixturenames
            if has_more_rounds or hypothesis.is_hypothesis_test(item.obj):
                item.add_marker(pytest.mark.timeout(NIGHTLY_PROPERTY_S_MAX))
        return
    skip = pytest.mark.skip(reason="slow; scripts/test --nightly runs it")
    for item in items:
        if item.get_closest_marker("nightly"):
            item.add_marker(skip)


def pytest_terminal_summary(terminalreporter):
    skipped = terminalreporter.stats.get("skipped", [])
    if lines := summary(report.longrepr[2] for report in skipped):
        terminalreporter.section("skipped", yellow=True)
        terminalreporter.write_line("\n".join(lines))


@pytest.fixture
def nightly(request):
    """Whether the tests run with --nightly."""
    return request.config.getoption("--nightly")
