"""Large push bodies are decoded in a child process instead of the server process."""

import gzip
import json
import threading
import weakref

import pytest
from fakes.push_bodies import push_body_of

from loki_py.api.http.bodies import BytesInFlight
from loki_py.api.push.bodies import SMALL_BYTES_MAX, PushCaps
from loki_py.api.push.large_bodies import LargeBodies
from loki_py.base.encoding.expansion import ENTRY_BYTES
from loki_py.errors import BodyTooLarge, Overloaded, ValidationFailed
from loki_py.wire.bodies import DecodedPush
from loki_py.wire.push.decoder import PushDecoder

FORMAT = {"content_type": "application/json", "content_encoding": "gzip"}
DECODED_MAX = 16 << 20


def body_of(size):
    """Return a gzipped push of about `size` bytes before compression."""
    lines = [[str(row), f"line {row} " + "x" * 1_000] for row in range(size // 1_000)]
    streams = [{"stream": {"app": "a"}, "values": lines}]
    return gzip.compress(json.dumps({"streams": streams}).encode(), 1)


@pytest.fixture
def bodies():
    large_bodies = LargeBodies()
    yield large_bodies
    large_bodies._process.close()


async def decoded(bodies, data, *, decoded_bytes_max=DECODED_MAX, **options):
    """Return a body's entries and the number of in-flight bytes reserved for it."""
    caps = PushCaps(DECODED_MAX, decoded_bytes_max, BytesInFlight(DECODED_MAX), bodies)
    body = push_body_of(data, PushDecoder(), caps=caps, **{**FORMAT, **options})
    return DecodedPush(await body.decoded(), body.holding.bytes_reserved)


async def test_small_body_is_decoded_without_a_child_process(bodies):
    result = await decoded(bodies, body_of(1_000_000))

    assert len(result.batch) == 1_000
    assert bodies._process._child is None


@pytest.mark.slow
async def test_large_body_is_decoded_in_a_child_process(bodies):
    """The result and the errors are the same as in the server process."""
    body = body_of(2 * SMALL_BYTES_MAX)
    result = await decoded(bodies, body)

    in_process = PushDecoder().decode(body, decoded_bytes_max=DECODED_MAX, **FORMAT)
    assert bodies._process._child is not None
    assert result.batch.line.equals(in_process.batch.line)
    assert result.batch.streams == in_process.batch.streams
    assert result.batch.timestamp_ns.tolist() == in_process.batch.timestamp_ns.tolist()
    held_bytes = in_process.batch.held_bytes + ENTRY_BYTES * len(in_process.batch)
    assert result.body_bytes == held_bytes > in_process.body_bytes
    with pytest.raises(BodyTooLarge, match=f"limit: {SMALL_BYTES_MAX + 1} bytes"):
        await decoded(bodies, body, decoded_bytes_max=SMALL_BYTES_MAX + 1)
    whole = gzip.decompress(body)
    with pytest.raises(ValidationFailed, match="truncated"):
        await decoded(bodies, whole[:-9], content_encoding="")


@pytest.mark.slow
async def test_dead_child_process_is_replaced(bodies, monkeypatch):
    """The pending request fails with a retryable error."""
    body = body_of(2 * SMALL_BYTES_MAX)
    with monkeypatch.context() as patched:
        patched.setattr(bodies._process, "_command", ("false",))
        with pytest.raises(Overloaded, match="exited"):
            await decoded(bodies, body)

    assert len((await decoded(bodies, body)).batch) == 4_194


def test_result_is_freed_while_the_thread_decodes_further_bodies(bodies):
    thread, is_queued = bodies._threads.of("t"), threading.Event()
    first = weakref.ref(thread.submit(is_queued.wait))
    second = thread.submit(first)
    is_queued.set()

    assert second.result() is None
