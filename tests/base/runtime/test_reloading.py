"""Periodic reloading of files continues after any failure."""

import asyncio
import time

import pytest
from prometheus_client import CollectorRegistry
from structlog.testing import capture_logs

from loki_py.base.runtime.reloading import Reloader, ReloadStatus
from loki_py.errors import ConfigInvalid

MILLISECOND_NS = 1_000_000


class FakeLoader:
    """A load function that raises `failure` if it is set."""

    def __init__(self):
        self.failure = None
        self.called = asyncio.Event()

    def __call__(self):
        self.called.set()
        if self.failure is not None:
            raise self.failure

    async def wait_for_reload(self):
        """Wait for two more loads; by then, the first load's result is reported."""
        for _ in range(2):
            self.called.clear()
            async with asyncio.timeout(30):
                await self.called.wait()


def reloader_of(load):
    registry = CollectorRegistry()
    reloader = Reloader(
        {"keys": load}, period_ns=MILLISECOND_NS, status=ReloadStatus(registry)
    )
    return reloader, lambda name="loki_py_reload_successful": registry.get_sample_value(
        name, {"what": "keys"}
    )


@pytest.mark.parametrize(
    ("failure", "expected"),
    [
        (ConfigInvalid("keys.json: not JSON"), "keys.json: not JSON"),
        (KeyError("topsecret"), "KeyError at "),
        (RecursionError("topsecret"), "RecursionError at "),
    ],
    ids=lambda value: type(value).__name__,
)
async def test_failure_is_reported_and_the_next_valid_file_is_loaded(failure, expected):
    load = FakeLoader()
    reloader, succeeded = reloader_of(load)
    await reloader.start()
    load.failure = failure
    with capture_logs() as events:
        await load.wait_for_reload()
    assert succeeded() == 0
    load.failure = None
    await load.wait_for_reload()
    assert succeeded() == 1
    await reloader.stop()

    assert succeeded("loki_py_reload_failures_total") >= 1
    assert time.time() - succeeded("loki_py_reload_success_timestamp_seconds") < 60
    assert events[0]["what"] == "keys"
    assert events[0]["error"].startswith(expected)
    assert "topsecret" not in str(events)


async def test_failure_of_the_first_load_fails_startup():
    load = FakeLoader()
    load.failure = OverflowError("too large")
    reloader, succeeded = reloader_of(load)

    with pytest.raises(OverflowError):
        await reloader.start()

    assert succeeded() == 0
