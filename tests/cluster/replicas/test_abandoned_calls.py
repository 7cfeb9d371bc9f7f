"""A call to an ingester is cancelled when nobody waits for it any more."""

import asyncio
from types import SimpleNamespace

import pytest

from loki_py.base.runtime.scheduler import Job
from loki_py.cluster.protocols import InstanceLost
from loki_py.cluster.replicas.remote_fragments import RemoteSelection
from loki_py.errors import ClientGone


class SilentPeer:
    instance_id = "silent"

    def __init__(self):
        self.calls = asyncio.Queue()

    async def fetch(self, *_):
        self.calls.put_nowait(asyncio.current_task())
        await asyncio.Future()


async def begin(wait_s_max):
    """Return the task that waits for a call on a thread, and that of the call."""
    peer = SilentPeer()
    selection = RemoteSelection(peer, "t", SimpleNamespace(session="s"), wait_s_max)

    def read():
        with selection.fetched("Digests", None, unit=0):
            pass

    return asyncio.create_task(asyncio.to_thread(read)), await peer.calls.get()


async def test_end_of_the_request_cancels_the_call_and_blames_no_ingester():
    with Job("t"):
        reading, call = await begin(30)

    with pytest.raises(ClientGone):
        await reading
    await asyncio.wait([call], timeout=30)
    assert call.cancelled()


async def test_timeout_cancels_the_call():
    reading, call = await begin(0.2)

    with pytest.raises(InstanceLost, match="TimeoutError"):
        await reading
    await asyncio.wait([call], timeout=30)
    assert call.cancelled()


async def test_call_that_the_loop_cancels_loses_the_ingester():
    reading, call = await begin(3_600)

    call.cancel()

    with pytest.raises(InstanceLost, match="CancelledError"):
        await reading
