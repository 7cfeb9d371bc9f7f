"""These tests start real processes, so they are marked slow and get a long timeout."""

from pathlib import Path

import pytest

HERE = Path(__file__).parent
TEST_S_MAX = 300


def pytest_collection_modifyitems(items):
    for item in items:
        if str(item.path).startswith(f"{HERE}/"):
            item.add_marker(pytest.mark.slow)
            item.add_marker(pytest.mark.timeout(TEST_S_MAX))
