"""Calls between event loops, over links that lose, delay and repeat messages.

A call is a request, perhaps more of them, and a stream of responses, as in gRPC. The
messages of one call keep their order; if one is lost, so are all that follow it.
"""

import asyncio
import contextlib
from collections import deque
from collections.abc import AsyncIterator, Callable
from dataclasses import dataclass, field
from functools import partial

from simulation.platform.loop import Loop
from simulation.platform.scheduler import SCHEDULER

LATENCY_S_MAX = 0.002
KEEPALIVE_S = 9.0
"""How long after losing a message a call fails, unless its deadline comes first."""

SERVERS = ("etcd", "bucket")
"""The hosts of external services, as opposed to the store's own nodes."""

Handler = Callable[[object], AsyncIterator[object]]


class Broken(Exception):
    """The connection was refused or has ended."""


@dataclass(frozen=True)
class Weather:
    """A link's fault rates: the fractions of messages lost, delayed or repeated.

    A delayed message takes up to `delay_s`. The other rates apply only to the bucket.

    Attributes:
        forgotten: writes of packs, index files and delete requests that get a receipt,
            but are not stored.
        cut: pages of listings that end early, and have no token.
        denied: reads of index files that it lists, but calls missing.
    """

    lost: float = 0
    delayed: float = 0
    delay_s: float = 0
    repeated: float = 0
    forgotten: float = 0
    cut: float = 0
    denied: float = 0


@dataclass(eq=False)
class Listener:
    """A server at an address.

    Attributes:
        calls: the calls being served, each with its task.
    """

    loop: Loop
    handler: Handler
    calls: dict[Call, asyncio.Task] = field(default_factory=dict)

    def break_calls(self) -> None:
        for call in list(self.calls):
            call.respond(Broken("the connection was closed"))


class Network:
    """The simulated network between all hosts.

    Attributes:
        hosts: host names by address.
        unpowered: hosts without power; they drop messages instead of refusing them.
        cuts: pairs of hosts that cannot reach each other; a pair may be listed twice.
        weather: the fault rates of each link, keyed by "etcd", "bucket", or "nodes" for
            the links between nodes.

    Args:
        reached: called with the name of each fault that takes effect.
    """

    def __init__(self, reached: Callable[[str], None]) -> None:
        self.reached = reached
        self.listeners: dict[str, Listener] = {}
        self.hosts: dict[str, str] = {}
        self.unpowered: set[str] = set()
        self.cuts: list[frozenset[str]] = []
        self.weather: dict[str, Weather] = {}

    def listen(self, address: str, listener: Listener) -> None:
        assert address not in self.listeners, f"{address} is in use"
        self.listeners[address] = listener
        self.hosts[address] = listener.loop.process.host

        def close() -> None:
            self.stop_listening(address, listener)
            listener.break_calls()

        listener.loop.process.on_death.append(close)

    def stop_listening(self, address: str, listener: Listener) -> None:
        if self.listeners.get(address) is listener:
            del self.listeners[address]

    def delay_s(self, source: str, target: str, what: str) -> float | None:
        """Return how long a message takes; None if it is lost."""
        rng, link = SCHEDULER.rng, _link_of(source, target)
        if source in self.unpowered or target in self.unpowered:
            self.reached(f"{link}: host without power")
            return None
        if self.cuts and frozenset((source, target)) in self.cuts:
            self.reached(f"{link}: cut off")
            return None
        if (weather := self.weather.get(link)) is not None:
            if rng.random() < weather.lost:
                self.reached(f"{link}: {what} lost")
                return None
            if rng.random() < weather.delayed:
                self.reached(f"{link}: {what} delayed")
                return rng.random() * weather.delay_s
        return rng.random() * LATENCY_S_MAX

    def repeats(self, source: str, target: str) -> bool:
        link = _link_of(source, target)
        weather = self.weather.get(link)
        is_repeated = weather is not None and SCHEDULER.rng.random() < weather.repeated
        if is_repeated:
            self.reached(f"{link}: request repeated")
        return is_repeated


def _link_of(*hosts: str) -> str:
    return next((host for host in hosts if host in SERVERS), "nodes")


_END = object()


class Call:
    """One call, used on the caller's event loop; creating it sends the request.

    A delayed request is served even if its caller has given up meanwhile.

    Attributes:
        on_end: called once, when no more responses will arrive.
    """

    def __init__(
        self, network: Network, address: str, request: object, timeout_s: float | None
    ) -> None:
        self.on_end: Callable[[], object] = lambda: None
        self._network, self._address, self._request = network, address, request
        self._loop: Loop = asyncio.get_running_loop()
        self._listener: Listener | None = None
        self._arrived: deque[object] = deque()
        self._changed = asyncio.Event()
        self._last_arrival_s = 0.0
        self._is_over = self._is_torn = False
        self._deadline = None
        if timeout_s is not None:
            self._deadline = self._loop.call_later(timeout_s, self.end, TimeoutError())
        self._hosts = self._loop.process.host, network.hosts.get(address, "")
        self._loop.process.on_death.append(self._close)
        self._send("request", self._accept)

    async def read(self) -> object:
        """Return the next response.

        Raises: StopAsyncIteration after the last response, or the error that ended the
        call.
        """
        try:
            while not self._arrived:
                self._changed.clear()
                await self._changed.wait()
        except asyncio.CancelledError:
            self.end(asyncio.CancelledError())
            raise
        if self._arrived[0] is _END:
            raise StopAsyncIteration
        if isinstance(self._arrived[0], BaseException):
            # Raise a copy: the stored error's traceback would keep the caller's frames
            # alive.
            raise _copy_of(self._arrived[0])
        return self._arrived.popleft()

    def end(self, last: object) -> None:
        """Stop accepting responses, and cancel the server's task."""
        if self._is_over:
            return
        self._is_over = True
        self._arrived.append(last)
        self._changed.set()
        self.on_end()
        self._loop.process.on_death.remove(self._close)
        if self._deadline is not None:
            self._deadline.cancel()
        self._cancel_server(LATENCY_S_MAX)

    def send_more(self, receive: Callable[[], object]) -> None:
        """Send a further request; `receive` runs on the server's event loop."""

        def deliver() -> None:
            if self._listener is not None:
                self._listener.loop.call_soon_threadsafe(receive)

        if self._is_over:
            raise asyncio.InvalidStateError("RPC already finished.")
        self._send("request", deliver)
        if self._network.repeats(*self._hosts):
            SCHEDULER.call_at(self._last_arrival_s + SCHEDULER.rng.random(), deliver)

    def respond(self, message: object) -> None:
        receive = partial(self._loop.call_soon_threadsafe, self._receive, message)
        self._send("response", receive)

    def _close(self) -> None:
        """Cancel the server's task because the caller has died.

        If the caller lost power, the server notices only after the keepalive timeout.
        """
        self._is_over = True
        is_unresponsive = self._hosts[0] in self._network.unpowered
        self._cancel_server(KEEPALIVE_S if is_unresponsive else LATENCY_S_MAX)

    def _cancel_server(self, delay_s: float) -> None:
        if self._listener is not None and (task := self._listener.calls.get(self)):
            cancel = partial(self._listener.loop.call_soon_threadsafe, task.cancel)
            SCHEDULER.call_at(SCHEDULER.now_s + delay_s, cancel)

    def _send(self, what: str, deliver: Callable[[], object]) -> None:
        if self._is_torn:
            return
        delay_s = self._network.delay_s(*self._hosts, what)
        if delay_s is None:
            self._is_torn, delay_s = True, KEEPALIVE_S
            error = Broken("no response to pings")
            deliver = partial(self._loop.call_soon_threadsafe, self.end, error)
        self._last_arrival_s = max(self._last_arrival_s, SCHEDULER.now_s + delay_s)
        SCHEDULER.call_at(self._last_arrival_s, deliver)

    def _accept(self) -> None:
        listener = self._listener = self._network.listeners.get(self._address)
        if listener is None:
            self.respond(Broken("connection refused"))
            return
        listener.calls[self] = None
        listener.loop.call_soon_threadsafe(self._start, listener)
        is_single = not hasattr(self._request, "read")
        if is_single and self._network.repeats(*self._hosts):
            again = partial(listener.loop.create_task, self._serve_again(listener))
            at_s = SCHEDULER.now_s + SCHEDULER.rng.random()
            SCHEDULER.call_at(at_s, partial(listener.loop.call_soon_threadsafe, again))

    def _start(self, listener: Listener) -> None:
        task = listener.calls[self] = listener.loop.create_task(self._serve(listener))
        task.add_done_callback(lambda _: listener.calls.pop(self))
        if self._is_over:
            listener.loop.call_later(SCHEDULER.rng.random() * 0.02, task.cancel)

    async def _serve(self, listener: Listener) -> None:
        async with contextlib.aclosing(listener.handler(self._request)) as responses:
            async for response in responses:
                self.respond(response)
                if isinstance(response, BaseException):
                    return
                if self._is_torn or not self._loop.process.is_alive:
                    return
        self.respond(_END)

    async def _serve_again(self, listener: Listener) -> None:
        async with contextlib.aclosing(listener.handler(self._request)) as responses:
            await anext(responses, None)

    def _receive(self, message: object) -> None:
        if message is _END or isinstance(message, BaseException):
            self.end(message)
        elif not self._is_over:
            self._arrived.append(message)
            self._changed.set()


def _copy_of(error: BaseException) -> BaseException:
    copy = type(error).__new__(type(error), *error.args)
    vars(copy).update(vars(error))
    return copy
