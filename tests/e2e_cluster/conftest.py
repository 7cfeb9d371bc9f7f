"""These tests start real processes, so they are marked slow and get a long timeout."""

from pathlib import Path

import pytest

HERE = Path(__file__).parent
TEST_S_MAX = 300
TEST_S_MAX_NIGHTLY = 1_200


def pytest_collection_modifyitems(config, items):
    nightly = config.getoption("--nightly")
    timeout = pytest.mark.timeout(TEST_S_MAX_NIGHTLY if nightly else TEST_S_MAX)
    for item in items:
        if str(item.path).startswith(f"{HERE}/"):
            item.add_marker(pytest.mark.slow)
            item.add_marker(timeout)
