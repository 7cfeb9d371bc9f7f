"""A request is logged and counted when its response ends, normally or not."""

import asyncio

import pytest
from fakes.listener import new_server
from fastapi import APIRouter
from structlog.testing import capture_logs

from loki_py.api.context import ApiContext, Tenancy
from loki_py.api.http.responses import EncodedResponse
from loki_py.api.http.sending import SLICE_BYTES_MAX
from loki_py.api.route import LokiRoute
from loki_py.base.runtime.clock import ManualClock
from loki_py.base.runtime.metrics import RequestMetrics, new_registry

COUNT = "loki_request_duration_seconds_count"
SUM = "loki_request_duration_seconds_sum"
BATCH = b"0123456789"
SECOND_NS = 10**9


class StreamingServer:
    """A server whose only route streams three batches, a second apart.

    If `body` is given, the route returns `body` instead.
    """

    def __init__(self, body=None):
        self.body = body
        self.registry = new_registry("1")
        self.clock = ManualClock()
        metrics = RequestMetrics(self.registry)
        context = ApiContext(Tenancy(enabled=False), self.clock, metrics, lambda: True)
        router = APIRouter(route_class=LokiRoute)
        router.get("/pieces")(self.respond)
        self.app = new_server([router], {}, context, version="1")
        self.error = None
        self.sent = []
        self.counted_early = False
        self.disconnected = asyncio.Event()

    async def respond(self):
        if self.body is not None:
            return EncodedResponse(self.body)
        return EncodedResponse(batches=self.batches())

    def batches(self):
        for _ in range(3):
            self.clock.advance(SECOND_NS)
            yield BATCH
        if self.error is not None:
            raise self.error

    async def request(self, *, leaves_after=-1, is_stuck=True):
        """Send one request; the client disconnects after `leaves_after` messages.

        After the disconnect, `send` blocks if `is_stuck`. Otherwise `send` accepts
        every message, as a lost connection does.
        """

        async def receive():
            await self.disconnected.wait()
            return {"type": "http.disconnect"}

        async def send(message):
            self.sent.append(message)
            self.counted_early |= any(self.value_of(COUNT, each) for each in (200, 499))
            if len(self.sent) == leaves_after:
                self.disconnected.set()
                if is_stuck:
                    await asyncio.Event().wait()

        scope = {
            "type": "http",
            "method": "GET",
            "path": "/pieces",
            "query_string": b"",
            "headers": [],
        }
        with capture_logs() as events:
            try:
                await self.app(scope, receive, send)
            finally:
                self.events = [event for event in events if event["event"] == "request"]

    @property
    def slices(self):
        """The body bytes of each message that was sent."""
        return [bytes(message["body"]) for message in self.sent[1:]]

    def value_of(self, name, status):
        labels = {
            "method": "GET",
            "route": "pieces",
            "status_code": str(status),
            "ws": "false",
        }
        return self.registry.get_sample_value(name, labels)


async def test_streamed_response_is_counted_after_its_last_batch():
    server = StreamingServer()

    await server.request()

    assert not server.counted_early
    assert server.value_of(COUNT, 200) == 1
    assert server.value_of(SUM, 200) == 3
    [event] = server.events
    assert (event["status"], event["body_bytes"], event["duration_ms"]) == (
        200,
        3 * len(BATCH),
        3_000,
    )
    assert not event["client_left"]


async def test_disconnect_during_the_response_is_reported_as_499():
    server = StreamingServer()

    await server.request(leaves_after=2)

    assert server.value_of(COUNT, 200) is None
    assert server.value_of(COUNT, 499) == 1
    [event] = server.events
    assert event["client_left"]
    assert event["body_bytes"] < 3 * len(BATCH)


async def test_error_during_the_response_is_reported_as_500():
    server = StreamingServer()
    server.error = OSError("disk")

    with pytest.raises(OSError, match="disk"):
        await server.request()

    assert server.value_of(COUNT, 500) == 1
    assert server.events[0]["status"] == 500


async def test_large_body_is_sent_in_slices():
    body = bytes(range(256)) * (5 * SLICE_BYTES_MAX // 512)
    server = StreamingServer(body)

    await server.request()

    assert b"".join(server.slices) == body
    assert max(map(len, server.slices)) == SLICE_BYTES_MAX
    length = (b"content-length", str(len(body)).encode())
    assert length in server.sent[0]["headers"]
    assert server.value_of(COUNT, 200) == 1
    assert server.events[0]["body_bytes"] == len(body)


async def test_large_batch_is_sent_in_slices():
    server = StreamingServer()
    large = bytes(SLICE_BYTES_MAX + 1)
    server.batches = lambda: iter([large, BATCH])

    await server.request()

    assert b"".join(server.slices) == large + BATCH
    assert max(map(len, server.slices)) == SLICE_BYTES_MAX


@pytest.mark.parametrize("size", [0, 1, SLICE_BYTES_MAX])
async def test_small_body_is_sent_in_a_single_message(size):
    server = StreamingServer(bytes(size))

    await server.request()

    assert server.slices == [bytes(size)]


@pytest.mark.parametrize("leaves_after", range(1, 6))
async def test_disconnect_before_the_last_slice_is_drained_is_reported_as_499(
    leaves_after,
):
    """The five messages are the headers, three slices and an empty slice.

    Sending the empty slice waits until the third slice has drained.
    """
    server = StreamingServer(bytes(3 * SLICE_BYTES_MAX))

    await server.request(leaves_after=leaves_after, is_stuck=False)

    assert server.value_of(COUNT, 200) is None
    assert server.value_of(COUNT, 499) == 1
    assert server.events[0]["client_left"]
