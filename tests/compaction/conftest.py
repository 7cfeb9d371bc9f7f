"""Fixtures shared by the compactor tests."""

import pytest
from fakes.compactors import World


@pytest.fixture
def world(tmp_path):
    return World(tmp_path / "compactor")
