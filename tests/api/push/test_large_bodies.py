"""Large bodies are decoded elsewhere, and come back as if they had not been."""

import gzip
import json

import pytest
from fakes.push_bodies import push_body_of

from loki_py.api.http.bodies import BytesInFlight
from loki_py.api.push.bodies import SMALL_BYTES_MAX, PushCaps
from loki_py.api.push.large_bodies import LargeBodies
from loki_py.errors import BodyTooLarge, Overloaded, ValidationFailed
from loki_py.wire.bodies import DecodedPush
from loki_py.wire.push import PushDecoder

HOW = {"content_type": "application/json", "content_encoding": "gzip"}
DECODED_MAX = 16 << 20


def body_of(size):
    """Return a push of some lines, about so large before it is compressed."""
    lines = [[str(row), f"line {row} " + "x" * 1_000] for row in range(size // 1_000)]
    streams = [{"stream": {"app": "a"}, "values": lines}]
    return gzip.compress(json.dumps({"streams": streams}).encode(), 1)


@pytest.fixture
def bodies():
    made = LargeBodies()
    yield made
    made._worker.close()


async def decoded(bodies, data, *, decoded_bytes_max=DECODED_MAX, **how):
    """Return the entries of a body, and the bytes that it has reserved."""
    caps = PushCaps(DECODED_MAX, decoded_bytes_max, BytesInFlight(DECODED_MAX), bodies)
    body = push_body_of(data, PushDecoder(), caps=caps, **{**HOW, **how})
    return DecodedPush(await body.decoded(), body.holding.bytes_reserved)


async def test_a_small_body_needs_no_process(bodies):
    found = await decoded(bodies, body_of(1_000_000))

    assert len(found.batch) == 1_000
    assert bodies._worker._process is None


@pytest.mark.slow
async def test_a_large_body_is_decoded_by_a_process(bodies):
    """The result is the same, and so is what is wrong with it."""
    body = body_of(2 * SMALL_BYTES_MAX)
    found = await decoded(bodies, body)

    here = PushDecoder().decode(body, decoded_bytes_max=DECODED_MAX, **HOW)
    assert bodies._worker._process is not None
    assert found.batch.line.equals(here.batch.line)
    assert found.batch.streams == here.batch.streams
    assert found.batch.timestamp_ns.tolist() == here.batch.timestamp_ns.tolist()
    assert found.body_bytes == here.body_bytes
    with pytest.raises(BodyTooLarge, match=f"limit: {SMALL_BYTES_MAX + 1} bytes"):
        await decoded(bodies, body, decoded_bytes_max=SMALL_BYTES_MAX + 1)
    whole = gzip.decompress(body)
    with pytest.raises(ValidationFailed, match="truncated"):
        await decoded(bodies, whole[:-9], content_encoding="")


@pytest.mark.slow
async def test_a_process_that_is_lost_is_replaced(bodies, monkeypatch):
    """Whoever waits is told to try again."""
    body = body_of(2 * SMALL_BYTES_MAX)
    with monkeypatch.context() as patched:
        patched.setattr(bodies._worker, "_command", ("false",))
        with pytest.raises(Overloaded, match="exited"):
            await decoded(bodies, body)

    assert len((await decoded(bodies, body)).batch) == 4_194
