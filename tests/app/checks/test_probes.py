"""A probe reports a check that keeps failing or hangs, but not one failure."""

import asyncio

import pytest

from loki_py.app.checks import probes
from loki_py.base.runtime.clock import ManualClock
from loki_py.errors import Unavailable


class Checked:
    """A probe whose check waits for `finish`."""

    def __init__(self):
        self.clock = ManualClock()
        self._outcomes, self._began = asyncio.Queue(), asyncio.Queue()
        self.probe = probes.Probe(self._check, self.clock)

    async def _check(self):
        self._began.put_nowait(None)
        if error := await self._outcomes.get():
            raise Unavailable(error)

    async def begun(self):
        await self._began.get()

    async def finish(self, error):
        self._outcomes.put_nowait(error)
        await self.begun()
        return self.probe.error


@pytest.fixture
async def checked(monkeypatch):
    monkeypatch.setattr(probes, "PERIOD_S", 0)
    monkeypatch.setattr(probes, "RETRY_S", 0)
    checked = Checked()
    await checked.probe.start()
    await checked.begun()
    yield checked
    await checked.probe.stop()


async def test_only_failures_in_a_row_are_reported(checked):
    errors = [await checked.finish(each) for each in ("a", "", "b", "c", "")]

    assert errors == ["", "", "", "c", ""]


async def test_check_that_hangs_is_reported_until_it_returns(checked):
    checked.clock.advance(11 * 10**9)

    assert checked.probe.error == "no response for 10 s"
    assert await checked.finish("") == ""
