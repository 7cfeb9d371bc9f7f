"""One run of `loki-py serve`: the production wiring, on a simulated environment."""

import asyncio
import contextlib
import json
import pickle
from collections.abc import Callable, Mapping
from concurrent.futures import Future
from dataclasses import dataclass, field, replace
from urllib.parse import quote, urlencode

from fakes.memory_store import MemoryStore
from simulation.platform.grpc_network import GrpcNetwork
from simulation.platform.loop import Loop
from simulation.platform.network import Network
from simulation.platform.scheduler import SCHEDULER, Process, Signal
from simulation.platform.services import BucketClient, EtcdClient, Memcached
from simulation.worker_processes import WorkerProcess

from loki_py.app.children.merge_process import workspace_of
from loki_py.app.stop_deadline import STOP_S_MAX
from loki_py.app.wiring import wire
from loki_py.base.runtime.clock import SystemClock
from loki_py.base.runtime.logs import LogLevel
from loki_py.base.runtime.tasks import end_task
from loki_py.config.schema import Config
from loki_py.errors import LokiError, NotReady, Unavailable

NO_RESPONSE, BROKEN_OFF = 0, -1
"""Placeholder statuses for a response that has not begun, and for an aborted one."""


@dataclass(frozen=True)
class Surroundings:
    """The simulated services that all processes share.

    Attributes:
        on_error: called with each exception that ends a task or a callback.
    """

    network: Network
    buckets: dict[str, MemoryStore]
    memcached: Memcached
    on_error: Callable[[BaseException], None]


@dataclass
class Response:
    """An HTTP response, or the frames that a websocket has received.

    Attributes:
        worker: the process that has the connection, unless that is the main one.
    """

    status: int = NO_RESPONSE
    headers: dict[str, str] = field(default_factory=dict)
    body: bytes = b""
    frames: list[str] = field(default_factory=list)
    is_whole: bool = False
    worker: Process | None = None

    @property
    def has_lost_its_worker(self) -> bool:
        return not (self.is_whole or self.worker is None or self.worker.is_alive)

    @property
    def is_ok(self) -> bool:
        return self.is_whole and 0 < self.status < 400

    @property
    def is_refused(self) -> bool:
        """Whether it is a client error; 499 only means that the client disconnected."""
        return self.is_whole and 400 <= self.status < 499

    def json(self):
        return json.loads(self.body)

    def __str__(self) -> str:
        if not self.is_whole:
            return "no response"
        text = "" if self.is_ok else self.body.decode(errors="replace").strip()[:300]
        return f"{self.status} {text}".strip()

    def add(self, message: Mapping) -> None:
        """Apply an ASGI message to the response."""
        kind = message["type"].removeprefix("websocket.")
        if kind == "http.response.start":
            self.status = message["status"]
            self.headers = {k.decode(): v.decode() for k, v in message["headers"]}
        elif kind == "http.response.body":
            self.body += message.get("body", b"")
            self.is_whole = not message.get("more_body")
        elif kind == "accept":
            self.status = 101
        elif kind == "send":
            self.frames.append(message["text"])


class Server:
    """A simulated server process, with the life cycle of `app/serve.py`.

    It also implements the `Environment` that the production wiring is given.

    Attributes:
        children: its merge processes.
        workers: its worker processes, also some that have ended.
        changed: notified when a response grows and when the process ends.
        has_stopped_cleanly: whether it has exited with status 0.

    Args:
        on_push: called with each group that its ingester is sent.
    """

    clock = SystemClock()

    def __init__(
        self, config: Config, process: Process, around: Surroundings, on_push: Callable
    ) -> None:
        self._on_push = on_push
        self.process = process
        self.children: list[Process] = []
        self.workers: list[WorkerProcess] = []
        self.changed = Signal()
        self.has_stopped_cleanly = False
        self._config, self._around = config, around
        self._wired = self._start_error = None
        # The running requests; a tail's value is the event that closes its websocket.
        self._requests: dict[asyncio.Task, asyncio.Event | None] = {}
        self._stopping = asyncio.Event()
        self._loop = Loop(process, around.on_error)
        self._loop.call_soon(self._loop.create_task, self._run())
        process.on_death.append(self.changed.notify)

    # The `Environment` interface.

    def memory_bytes(self) -> int:
        return 4 << 30

    def buckets_of(self, places, _registry) -> list[BucketClient]:
        network, buckets = self._around.network, self._around.buckets
        return [BucketClient(network, buckets[each.remote.bucket]) for each in places]

    def shared_cache_of(self, _config, _metrics) -> Memcached:
        return self._around.memcached

    def kv_of(self, config: Config) -> EtcdClient:
        timeout_s = config.common.ring.kvstore.etcd.call_ns_max / 1e9
        return EtcdClient(self._around.network, timeout_s)

    def network(self) -> GrpcNetwork:
        return GrpcNetwork(self._around.network)

    def job_runner_of(self, config: Config, instance_id: str) -> MergeProcess:
        return MergeProcess(self, lambda: workspace_of(config, instance_id, self))

    async def spawn_worker(self, link, **_options) -> WorkerProcess:
        self.workers = [each for each in self.workers if each.process.is_alive]
        self.workers.append(WorkerProcess(self, link, self._around.on_error))
        return self.workers[-1]

    def terminate(self) -> None:
        self._loop.call_soon_threadsafe(self._stopping.set)

    # The interface for clients.

    @property
    def is_listening(self) -> bool:
        return self.process.is_alive and not self._stopping.is_set()

    @property
    def is_ready(self) -> bool:
        """Whether `/ready` would succeed."""
        wired = self._wired
        return (
            self.is_listening and bool(wired) and not wired.lifecycle.reason_not_ready()
        )

    @property
    def tasks(self) -> Mapping:
        """The supervised tasks, each with a coroutine that can be made to fail."""
        return self._loop.supervised

    def __str__(self) -> str:
        """Describe the state of the process, for the report of a failure."""
        if self._wired is None:
            return f"not wired; error at start: {self._start_error!r}"
        lifecycle = self._wired.lifecycle
        states = ", ".join(
            f"{n} {state.value}" for n, state in lifecycle.states.items()
        )
        return (
            f"alive: {self.process.is_alive}; error at start: {self._start_error!r}; "
            f"/ready: {lifecycle.reason_not_ready()!r}; services: {states}"
        )

    def request(
        self, method, path, tenant="", *, body=b"", selectors=(), afresh=False, **params
    ) -> Response:
        """Return the response when it is complete, or when the process has ended.

        Args:
            selectors: restrict the request to the streams that match one of them.
            afresh: bypass cached results, as instant queries and volumes do.
        """
        scope = _scope_of("http", path, tenant, params) | {"method": method}
        scope["headers"] += [(b"cache-control", b"no-cache")] * afresh
        policy = (f"{tenant}:{quote(each)}".encode() for each in selectors)
        scope["headers"] += [(b"x-prom-label-policy", each) for each in policy]
        with self._opened(scope, {"type": "http.request", "body": body}) as response:
            self.changed.wait_for(lambda: self._is_over(response))
        return response

    def abandon(self, after_s: float, path: str, tenant: str, **params) -> Response:
        """Send a GET, and close the connection after `after_s` seconds."""
        scope = _scope_of("http", path, tenant, params) | {"method": "GET"}
        with self._opened(scope, {"type": "http.request"}) as response:
            self.changed.wait_for(lambda: self._is_over(response), after_s)
        return response

    def websocket(self, path: str, tenant: str, **params):
        """Return a context manager that opens a websocket and yields its `Response`.

        The response collects the frames, and has status 101 while the socket is open.
        """
        scope = _scope_of("websocket", path, tenant, params)
        return self._opened(scope, {"type": "websocket.connect"})

    def run_listener(self, work: Callable, timeout_s: float) -> bool:
        """Run `work(distributor)` as a listener would; return whether it completed."""
        outcomes: list[bool] = []

        async def run() -> None:
            task, is_done = asyncio.current_task(), False
            try:
                if self._wired is not None and not self._stopping.is_set():
                    self._requests[task] = None
                    with contextlib.suppress(TimeoutError):
                        async with asyncio.timeout(timeout_s):
                            await work(self._wired.pushes.distributor)
                        is_done = True
            finally:
                self._requests.pop(task, None)
                outcomes.append(is_done)
                self.changed.notify()

        self._loop.call_soon_threadsafe(self._loop.create_task, run())
        self.changed.wait_for(lambda: outcomes or not self.process.is_alive)
        return outcomes == [True]

    def _is_over(self, response: Response) -> bool:
        return (
            response.is_whole
            or not self.process.is_alive
            or response.status == BROKEN_OFF
        )

    @contextlib.contextmanager
    def _opened(self, scope: dict, first: dict):
        response, gone = Response(), asyncio.Event()
        worker = self._next_worker()
        loop = worker.loop if worker else self._loop
        if worker:
            response.worker = worker.process

            def break_off() -> None:
                response.status = response.status if response.is_whole else BROKEN_OFF

            worker.process.on_death.append(break_off)
        serve = self._serve(worker, scope, [first], response, gone)
        loop.call_soon_threadsafe(loop.create_task, serve)
        try:
            yield response
        finally:
            loop.call_soon_threadsafe(gone.set)

    def _next_worker(self) -> WorkerProcess | None:
        """Wait, as a new connection does; None without workers, or during a stop."""
        while self._config.server.workers and self.is_listening:
            found = self._wired and self._wired.workers.next_child()
            if found and found.process.is_alive:
                return found
            SCHEDULER.sleep(0.05)
        return None

    async def _serve(self, worker, scope, messages, response: Response, gone) -> None:
        async def receive() -> dict:
            if messages:
                return messages.pop()
            await gone.wait()
            return {"type": f"{scope['type']}.disconnect", "code": 1000}

        async def send(message: dict) -> None:
            response.add(message)
            self.changed.notify()

        task = asyncio.current_task()
        wired = worker.wired if worker else self._wired
        requests = worker.requests if worker else self._requests
        try:
            if wired is not None and not self._stopping.is_set():
                requests[task] = gone if scope["type"] == "websocket" else None
                await wired.app(scope, receive, send)
        finally:
            requests.pop(task, None)
            response.status = response.status if response.is_whole else BROKEN_OFF
            self.changed.notify()

    # The life cycle.

    async def _run(self) -> None:
        try:
            wired = self._wired = wire(self._config, LogLevel(), self)
        except (LokiError, OSError) as error:  # a real process would exit too
            self._start_error = error
            self._exit()
        if wired.ingesters.own is not None:
            self._observe_pushes(wired.ingesters.own)
        starting = asyncio.create_task(wired.lifecycle.start())
        stopping = asyncio.create_task(self._stopping.wait())
        await asyncio.wait({starting, stopping}, return_when=asyncio.FIRST_COMPLETED)
        self._start_error = starting.exception() if starting.done() else None
        has_started = starting.done() and not self._start_error
        if has_started:
            await stopping
        self._stopping.set()
        wired.lifecycle.draining = True
        with contextlib.suppress(LokiError, OSError):
            await end_task(starting)
        await self.drain(self._requests)
        if wired.workers is not None:
            await wired.workers.drain()
        is_clean = await wired.stop(self._start_deadline)
        self.has_stopped_cleanly = is_clean and has_started
        self._exit()

    def _observe_pushes(self, ingester) -> None:
        push = ingester.push

        def observed(group, _on_decided=None):
            self._on_push(group)
            return push(group)

        ingester.push = observed

    async def drain(self, requests: Mapping) -> None:
        for gone in filter(None, requests.values()):
            gone.set()
        if requests:
            timeout_s = self._config.server.shutdown_ns_max / 1e9
            await asyncio.wait(list(requests), timeout=timeout_s)
        for task in requests:
            task.cancel()

    def _start_deadline(self) -> None:
        def check() -> None:
            if self._wired.flushes_on_stop() and not self._wired.store.is_unresponsive:
                self._start_deadline()
            else:
                self._exit()

        self._loop.call_later(STOP_S_MAX, check)

    def _exit(self) -> None:
        SCHEDULER.kill(self.process)
        SCHEDULER.block()


def _scope_of(kind: str, path: str, tenant: str, params: Mapping) -> dict:
    headers = {
        b"host": b"localhost",
        b"accept": b"application/json",
        b"content-type": b"application/json",
        b"x-loki-response-encoding-flags": b"categorize-labels",
        b"x-scope-orgid": tenant.encode(),
    }
    return {
        "type": kind,
        "asgi": {"spec_version": "2.4"},
        "scheme": "http",
        "path": path,
        "query_string": urlencode(params, doseq=True).encode(),
        "headers": list(headers.items()),
    }


class MergeProcess:
    """A `JobRunner` on a process of its own, which may outlive a killed parent."""

    def __init__(self, parent: Server, new_workspace: Callable) -> None:
        self._parent, self._new_workspace = parent, new_workspace
        self._process: Process | None = None
        self._workspace = None
        self._is_closed = False

    def run(self, job, /, *args, **options):
        if self._is_closed:
            raise NotReady("the compactor is stopping")
        if self._process is None or not self._process.is_alive:
            self._workspace = None
            self._process = replace(self._parent.process, on_death=[], held=[])
            self._parent.children.append(self._process)
        result, sent = Future(), pickle.dumps((job, args, options))

        def work() -> None:
            result.set_result(pickle.dumps(self._result_of(*pickle.loads(sent))))

        def lost() -> None:
            if not result.done():
                result.set_exception(
                    Unavailable("the merge process ended unexpectedly")
                )

        self._process.on_death.append(lost)
        SCHEDULER.spawn(self._process, work)
        found = pickle.loads(result.result())
        if isinstance(found, Exception):
            raise found
        return found

    def close(self) -> None:
        self._is_closed = True
        self.stop()

    def stop(self) -> None:
        if self._process is not None:
            SCHEDULER.kill(self._process)

    def _result_of(self, job, args, options) -> object:
        try:
            if self._workspace is None:
                self._workspace = self._new_workspace()
            return job(self._workspace, *args, **options)
        except Exception as error:  # noqa: BLE001  # raised where the compactor waits
            return error
