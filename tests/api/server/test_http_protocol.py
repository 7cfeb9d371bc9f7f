"""HTTP connection timeouts: when a connection is aborted, and when it is not."""

import asyncio

import pytest
import uvicorn
from uvicorn.server import ServerState

from loki_py.api.server.http_protocol import ClientTimeouts, HttpProtocol

REQUEST = b"GET /ready HTTP/1.1\r\nHost: x\r\n\r\n"
UPGRADE = (
    b"GET /loki/api/v1/tail HTTP/1.1\r\nHost: x\r\nConnection: Upgrade\r\n"
    b"Upgrade: websocket\r\n\r\n"
)
HALF_A_HEAD = b"POST /loki/api/v1/push HTTP/1.1\r\nHost: x\r\nContent-Le"
IDLE_S, READ_S, WRITE_S = 120, 30, 20


class Timer:
    def __init__(self, seconds, call):
        self.seconds = seconds
        self.call = call
        self.is_cancelled = False

    def cancel(self):
        self.is_cancelled = True


class FakeLoop:
    """Records timers; the test fires them explicitly."""

    def __init__(self):
        self.timers = []

    def call_later(self, seconds, function, *arguments):
        timer = Timer(seconds, lambda: function(*arguments))
        self.timers.append(timer)
        return timer

    def create_task(self, work, **_settings):
        work.close()
        return asyncio.Future()

    def time(self):
        return 1.0

    @property
    def pending(self):
        return [timer for timer in self.timers if not timer.is_cancelled]

    def fire(self):
        """Fire the only pending timer."""
        [timer] = self.pending
        timer.cancel()
        timer.call()


class FakeTransport:
    is_aborted = False

    def get_extra_info(self, _name, default=None):
        return default

    def abort(self):
        self.is_aborted = True

    def is_closing(self):
        return self.is_aborted

    def set_protocol(self, protocol):
        pass

    def pause_reading(self):
        pass

    def resume_reading(self):
        pass


class FakeWebSocketProtocol:
    """A websocket protocol that ignores all input."""

    def __init__(self, **_settings):
        pass

    def connection_made(self, transport):
        pass

    def data_received(self, data):
        pass


async def unused_app(_scope, _receive, _send):
    """A placeholder application; no test in this file calls it."""


@pytest.fixture
def loop():
    return FakeLoop()


@pytest.fixture
def transport():
    return FakeTransport()


@pytest.fixture
def protocol(loop, transport):
    config = uvicorn.Config(
        unused_app, log_config=None, lifespan="off", timeout_keep_alive=IDLE_S
    )
    config.load()
    protocol = HttpProtocol(
        ClientTimeouts(READ_S, WRITE_S),
        config=config,
        server_state=ServerState(),
        app_state={},
        _loop=loop,
    )
    protocol.connection_made(transport)
    return protocol


@pytest.mark.usefixtures("protocol")
def test_connection_without_a_request_times_out(loop, transport):
    assert [timer.seconds for timer in loop.pending] == [IDLE_S]
    loop.fire()

    assert transport.is_aborted


def test_incomplete_request_times_out_even_if_bytes_keep_arriving(
    protocol, loop, transport
):
    protocol.data_received(HALF_A_HEAD)
    [first] = loop.pending
    for _ in range(3):
        protocol.data_received(b"x")

    assert loop.pending == [first]
    assert first.seconds == READ_S
    loop.fire()
    assert transport.is_aborted


def test_read_timeout_does_not_apply_while_reading_is_paused(protocol, loop, transport):
    protocol.data_received(HALF_A_HEAD)
    protocol.flow.pause_reading()
    loop.fire()

    assert not transport.is_aborted
    protocol.flow.resume_reading()
    loop.fire()
    assert transport.is_aborted


def test_unread_response_times_out(protocol, loop, transport):
    protocol._cancel_timeout()
    protocol.pause_writing()

    assert [timer.seconds for timer in loop.pending] == [WRITE_S]
    loop.fire()
    assert transport.is_aborted


def test_write_timeout_is_cancelled_when_writing_resumes(protocol, loop, transport):
    protocol._cancel_timeout()
    protocol.pause_writing()
    protocol.resume_writing()

    assert loop.pending == []
    assert not transport.is_aborted


def test_timers_are_cancelled_when_the_connection_is_lost(protocol, loop):
    protocol.data_received(HALF_A_HEAD)
    protocol.pause_writing()
    protocol.connection_lost(ConnectionResetError())

    assert loop.pending == []


async def test_newlines_after_a_response_do_not_keep_the_connection_open(
    protocol, loop, transport
):
    """Further newlines do not restart the idle timer."""
    protocol.data_received(REQUEST)
    protocol.cycle.response_complete = True
    protocol.on_response_complete()
    protocol.data_received(b"\r\n")
    [first] = loop.pending
    protocol.data_received(b"\r\n")

    assert loop.pending == [first]
    assert first.seconds == IDLE_S
    loop.fire()
    assert transport.is_aborted


async def test_body_arriving_after_the_response_does_not_keep_the_connection_open(
    protocol, loop, transport
):
    protocol.data_received(REQUEST.replace(b"x", b"x\r\nContent-Length: 1"))
    protocol.cycle.response_complete = True
    protocol.on_response_complete()
    protocol.data_received(b"x")

    assert [timer.seconds for timer in loop.pending] == [IDLE_S]
    loop.fire()
    assert transport.is_aborted


async def test_running_request_has_no_timeout(protocol, loop):
    protocol.data_received(REQUEST)
    protocol.data_received(b"\r\n")

    assert loop.pending == []


async def test_request_after_newlines_gets_the_read_timeout(protocol, loop):
    protocol.data_received(REQUEST)
    protocol.cycle.response_complete = True
    protocol.on_response_complete()
    protocol.data_received(b"\r\n")
    protocol.data_received(HALF_A_HEAD)

    assert [timer.seconds for timer in loop.pending] == [READ_S]


async def test_websocket_connection_has_no_timeout(protocol, loop):
    protocol.ws_protocol_class = FakeWebSocketProtocol
    protocol.data_received(UPGRADE)

    assert loop.pending == []
