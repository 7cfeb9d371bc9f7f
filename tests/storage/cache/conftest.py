"""Shared by the tests of remote caches."""

from concurrent import futures

import pytest


@pytest.fixture
def waits(monkeypatch):
    """Record the timeout of every wait for a server."""
    timeouts = []

    def wait(calls, timeout_s):
        if calls:
            timeouts.append(timeout_s)
        return futures.wait(calls, timeout_s)

    monkeypatch.setattr("loki_py.storage.cache.remote.wait", wait)
    return timeouts
