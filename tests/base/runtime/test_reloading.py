"""Files are read once they are whole, and reloading continues after any failure."""

import asyncio
import os
import time

import pytest
from fakes.slow_writer import SlowWriter
from prometheus_client import CollectorRegistry
from structlog.testing import capture_logs

from loki_py.base.runtime.reloading import Reloader, ReloadStatus, read_settled
from loki_py.errors import ConfigInvalid

MILLISECOND_NS = 1_000_000


class FakeLoader:
    """A load function that raises `failure` if it is set."""

    def __init__(self):
        self.failure = None
        self.called, self._loop = asyncio.Event(), asyncio.get_running_loop()

    def __call__(self):
        failure = self.failure
        self._loop.call_soon_threadsafe(self.called.set)
        if failure is not None:
            raise failure

    async def wait_for_reload(self):
        """Wait until a load that begins after this call has been reported."""
        for _ in range(3):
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


@pytest.mark.parametrize("known", [(), (b"old", b"other")], ids=["start", "reload"])
def test_files_are_returned_only_when_all_are_whole(tmp_path, monkeypatch, known):
    (other := tmp_path / "other").write_text("other")
    SlowWriter(monkeypatch).write(path := tmp_path / "file", "", "half", " and half")

    assert read_settled([path, other], known) == (b"half and half", b"other")


def test_file_that_keeps_changing_is_an_error(tmp_path, monkeypatch):
    SlowWriter(monkeypatch).write(path := tmp_path / "file", *"x" * 100)

    with pytest.raises(OSError, match=r"keeps changing: .*file"):
        read_settled([path])


@pytest.mark.parametrize("modified_s", [0, 1 << 32], ids=["past", "future"])
@pytest.mark.parametrize(("known", "waits"), [((), 0), ((b"a",), 0), ((b"b",), 1)])
def test_only_changed_contents_are_watched_whatever_their_timestamp(
    tmp_path, monkeypatch, modified_s, known, waits
):
    """The clock of a file server may be wrong."""
    writer = SlowWriter(monkeypatch)
    writer.write(path := tmp_path / "file", "a")
    os.utime(path, (modified_s, modified_s))

    assert (read_settled([path], known), len(writer.waits_s)) == ((b"a",), waits)


def test_emptied_file_is_watched_for_longer(tmp_path, monkeypatch):
    writer = SlowWriter(monkeypatch)
    writer.write(path := tmp_path / "file", "", "new")

    assert read_settled([path], (b"old",)) == (b"new",)
    assert writer.waits_s[0] == 5 * writer.waits_s[1]
