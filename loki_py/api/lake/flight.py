"""Arrow Flight: `DoGet` exports a query, and `DoPut` pushes batches.

The Flight library runs our handlers on its own threads. The handlers pass their work to
the event loop, which applies the same access checks and limits as for HTTP requests.
"""

import asyncio
import contextlib
import queue
import threading
from collections.abc import Coroutine, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path
from typing import Annotated, Any, TypeVar

import msgspec
import pyarrow as pa
from pyarrow import flight

from loki_py.api.auth.access import Access, Gate
from loki_py.api.auth.audit import AdminCall
from loki_py.api.context import ApiContext, TokenWatch
from loki_py.api.http.errors import CLIENT_GONE_STATUS, failure_of
from loki_py.api.push.bodies import PushCaps, reserve_decoded
from loki_py.api.push.grpc_calls import cut_for_trailers
from loki_py.api.push.handler import note_failure
from loki_py.base.encoding.typed_json import decoder_of
from loki_py.base.runtime.logs import Throttle, logger_of
from loki_py.base.runtime.scheduler import Job
from loki_py.config.grpc_schema import ServerTlsConfig
from loki_py.config.schema import ServerConfig
from loki_py.config.units import NS_PER_S
from loki_py.distributor.service import Distributor
from loki_py.errors import ClientGone, NotReady, ValidationFailed
from loki_py.logql import ast
from loki_py.logql.exec.export_leaf import schema_of
from loki_py.logql.parser import parse
from loki_py.model.batch import EntryBatch
from loki_py.querier.export import export
from loki_py.querier.requests import RangeRequest
from loki_py.querier.service import Querier
from loki_py.wire.label_text import check_count
from loki_py.wire.push_arrow import FORMAT, decode_batch

T = TypeVar("T")

BATCHES_WAITING_MAX = 2
"""The maximum number of batches that an export has produced but not yet sent."""

COMMAND_BYTES_MAX = 1 << 20
POINTS_MAX = 11_000
POLL_S = 0.1
"""How often a thread blocked on the queue checks whether the export has ended."""

_GATES = {
    flight.FlightMethod.DO_GET: Gate(
        Access.READ, accepts_several=True, name="flight_get"
    ),
    flight.FlightMethod.DO_PUT: Gate(Access.WRITE, name="flight_put"),
}
_ERRORS = {
    401: flight.FlightUnauthenticatedError,
    403: flight.FlightUnauthorizedError,
    429: flight.FlightUnavailableError,
    503: flight.FlightUnavailableError,
    504: flight.FlightTimedOutError,
}

_Ns = Annotated[int, msgspec.Meta(ge=0, le=(1 << 63) - 1)]
_Names = Annotated[list[str], msgspec.Meta(max_length=256)]

_log = logger_of("flight")


class _Ticket(msgspec.Struct, forbid_unknown_fields=True):
    query: str
    start: _Ns
    end: _Ns
    step: Annotated[int, msgspec.Meta(ge=1_000_000, le=1 << 62)] = 60 * NS_PER_S
    columns: _Names | None = None


class _Put(msgspec.Struct, forbid_unknown_fields=True):
    labels: _Names


class _AdmittedCall(flight.ServerMiddleware):  # type: ignore[misc]
    """The tenant and token of a Flight call that has passed the access check."""

    def __init__(self, tenant: str, token_watch: TokenWatch) -> None:
        super().__init__()
        self.tenant, self.token_watch = tenant, token_watch


class _AdmissionMiddleware(flight.ServerMiddlewareFactory):  # type: ignore[misc]
    """Checks the caller before a batch is read."""

    def __init__(self, service: "FlightService") -> None:
        super().__init__()
        self._service = service

    def start_call(
        self, info: Any, headers: Mapping[str, Sequence[Any]]
    ) -> _AdmittedCall:
        if info.method not in _GATES:
            raise flight.FlightServerError("only DoGet and DoPut are offered")
        return self._service.admit(_GATES[info.method], headers)


class _FlightServer(flight.FlightServerBase):  # type: ignore[misc]
    def __init__(self, service: "FlightService", location: str, **tls: Any) -> None:
        self._service = service
        super().__init__(
            location, middleware={"call": _AdmissionMiddleware(service)}, **tls
        )

    def do_get(self, context: Any, ticket: Any) -> Any:
        return self._service.get(context.get_middleware("call"), ticket.ticket)

    def do_put(self, context: Any, descriptor: Any, reader: Any, _writer: Any) -> None:
        self._service.put(context.get_middleware("call"), descriptor.command, reader)


@dataclass(slots=True)
class FlightService:
    """The Flight listener; it uses the HTTP server's address and certificates.

    Attributes:
        querier, pushes: None if the process lacks that component.
    """

    context: ApiContext
    settings: ServerConfig
    port: int
    querier: Querier | None
    pushes: tuple[Distributor, PushCaps] | None
    _throttle: Throttle = field(default_factory=Throttle)
    _is_stopping: bool = False
    _loop: asyncio.AbstractEventLoop = field(init=False)
    _server: _FlightServer | None = None

    async def start(self) -> None:
        """Start listening; raise NotReady if the port cannot be used."""
        self._loop = asyncio.get_running_loop()
        host, tls = self.settings.http_listen_address, self.settings.http_tls_config
        options = await asyncio.to_thread(_tls_options_of, tls)
        address = f"{f'[{host}]' if ':' in host else host or '0.0.0.0'}:{self.port}"  # noqa: S104
        try:
            scheme = "grpc+tls" if tls.is_on else "grpc"
            self._server = _FlightServer(self, f"{scheme}://{address}", **options)
        except pa.ArrowException as error:
            raise NotReady(f"Flight cannot listen on {address}: {error}") from None
        _log.info("listening for Arrow Flight", address=address)

    async def stop(self) -> None:
        """Abort running exports, and stop without waiting for idle Flight clients."""
        self._is_stopping = True
        if self._server is not None:
            closing = threading.Thread(target=self._server.shutdown, daemon=True)
            closing.start()
            await asyncio.to_thread(closing.join, 10 * POLL_S)

    def admit(self, gate: Gate, headers: Mapping[str, Sequence[Any]]) -> _AdmittedCall:
        strings = {n: headers.get(n, [""]) for n in ("authorization", "x-scope-orgid")}
        raw = [(n.encode(), v.encode()) for n, each in strings.items() for v in each]

        async def admitted() -> _AdmittedCall:
            context = self.context
            context.check_running()
            try:
                tenant = context.caller_of(raw, gate).tenant
            except Exception as error:
                status = failure_of(error).status
                context.note_refused(
                    AdminCall(method="gRPC", route=gate.name, status=status),
                    authorization=strings["authorization"][0],
                    org_id=strings["x-scope-orgid"][0],
                )
                raise
            return _AdmittedCall(tenant, TokenWatch(raw, gate, context))

        with self._handling(gate, counts_success=False):
            return self._on_loop(admitted())

    def get(self, call: _AdmittedCall, command: bytes) -> Any:
        with self._handling(call.token_watch.gate, counts_success=False):
            if self.querier is None:
                raise ValidationFailed("this process runs no querier")
            ticket = _decoded(command, _Ticket)
            is_metric = not isinstance(parse(ticket.query), ast.LogQuery)
            if ticket.end < ticket.start:
                raise ValidationFailed("end is before start")
            if is_metric and (ticket.end - ticket.start) // ticket.step > POINTS_MAX:
                raise ValidationFailed(f"over {POINTS_MAX} steps; choose a longer step")
            schema = schema_of(ticket.columns, is_metric=is_metric)
        return flight.GeneratorStream(schema, self._exported(call, ticket, schema))

    def put(self, call: _AdmittedCall, command: bytes | None, reader: Any) -> None:
        with self._handling(call.token_watch.gate):
            if self.pushes is None:
                raise ValidationFailed("this process runs no distributor")
            labels, caps = _decoded(command or b"", _Put).labels, self.pushes[1]
            for batch in _batches_of(reader):
                size_bytes = batch.get_total_buffer_size()
                check_count(size_bytes, what="bytes", count_max=caps.body_bytes_max)
                with caps.reservation(call.tenant) as reservation:
                    decoded = decode_batch(
                        batch,
                        labels,
                        decoded_bytes_max=caps.decoded_bytes_max,
                        reserve=partial(reserve_decoded, reservation),
                    )
                    self._on_loop(self._push(call, decoded.batch))
                    del decoded  # or it would stay until the client's next batch

    async def _push(self, call: _AdmittedCall, batch: EntryBatch) -> None:
        assert self.pushes is not None
        self.context.check_running()
        call.token_watch.check()
        await self.pushes[0].push(call.tenant, batch, push_format=FORMAT)

    def _exported(
        self, call: _AdmittedCall, ticket: _Ticket, schema: "pa.Schema"
    ) -> Iterator[Any]:
        """Yield the query's batches, then an empty batch that carries any warnings."""
        batches: queue.Queue[pa.RecordBatch | None] = queue.Queue(BATCHES_WAITING_MAX)
        request = RangeRequest(ticket.query, ticket.start, ticket.end, ticket.step, 1)
        has_ended = threading.Event()

        def send(batch: "pa.RecordBatch") -> None:
            while not has_ended.is_set():
                with contextlib.suppress(queue.Full):
                    return batches.put(batch, timeout=POLL_S)
            raise ClientGone("the export has ended")

        async def run() -> Sequence[str]:
            assert self.querier is not None
            try:
                with Job(call.tenant):
                    return await export(
                        self.querier, call.tenant, request, ticket.columns, send
                    )
            finally:
                has_ended.set()
                with contextlib.suppress(queue.Full):
                    batches.put_nowait(None)

        with self._handling(call.token_watch.gate):
            running = asyncio.run_coroutine_threadsafe(run(), self._loop)
            try:
                while not (has_ended.is_set() and batches.empty()):
                    if self._is_stopping:
                        raise NotReady("the server is stopping")
                    call.token_watch.check()
                    with contextlib.suppress(queue.Empty):
                        if (batch := batches.get(timeout=POLL_S)) is not None:
                            yield batch
                if warnings := running.result():
                    empty = pa.RecordBatch.from_pylist([], schema)
                    yield empty, msgspec.json.encode({"warnings": warnings})
            finally:
                running.cancel()

    def _on_loop(self, work: Coroutine[Any, Any, T]) -> T:
        if self._is_stopping:
            work.close()
            raise NotReady("the server is stopping")
        return asyncio.run_coroutine_threadsafe(work, self._loop).result()

    @contextlib.contextmanager
    def _handling(self, gate: Gate, *, counts_success: bool = True) -> Iterator[None]:
        """Record a call in metrics, and convert its errors to Flight errors.

        Each Flight error carries the equivalent HTTP status.
        """
        context, status = self.context, CLIENT_GONE_STATUS
        started_ns = context.clock.monotonic_ns()
        try:
            yield
            status = 200
        except flight.FlightError:
            raise
        except Exception as error:  # noqa: BLE001  # every failure has a response
            failure = failure_of(error)
            note_failure(
                failure, error, context, event="call failed", throttle=self._throttle
            )
            status = failure.status
            kind = _ERRORS.get(status, flight.FlightServerError)
            raise kind(cut_for_trailers(failure.text), str(status).encode()) from None
        finally:
            if counts_success or status != 200:
                context.metrics.observe(
                    method="gRPC",
                    route=gate.name,
                    status=status,
                    duration_ns=context.clock.monotonic_ns() - started_ns,
                )


def _tls_options_of(tls: ServerTlsConfig) -> dict[str, Any]:
    options: dict[str, Any] = {}
    if tls.is_on:
        pair = [Path(each).read_bytes() for each in (tls.cert_file, tls.key_file)]
        options["tls_certificates"] = [pair]
    if tls.is_mutual:
        roots = Path(tls.client_ca_file).read_bytes()
        options |= {"verify_client": True, "root_certificates": roots}
    return options


def _decoded(command: bytes, kind: type[T]) -> T:
    check_count(len(command), what="bytes", count_max=COMMAND_BYTES_MAX)
    try:
        return decoder_of(kind).decode(command)
    except (msgspec.DecodeError, UnicodeError) as error:
        raise ValidationFailed(f"invalid ticket or command: {error}") from None


def _batches_of(reader: Any) -> "Iterator[pa.RecordBatch]":
    try:
        yield from (chunk.data for chunk in reader if chunk.data)
    except (pa.ArrowInvalid, OSError) as error:
        raise ValidationFailed(f"invalid batch: {error}") from None
