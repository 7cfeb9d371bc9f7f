"""Arrow Flight: `DoGet` exports a query, and `DoPut` pushes batches.

gRPC runs our handlers on threads. The handlers pass their work to the event loop, which
applies the same access checks and limits as for HTTP requests. pyarrow's own server is
not used, because it decompresses a batch of any size before a handler sees it.
"""

import asyncio
import contextlib
import queue
import threading
from collections import defaultdict
from collections.abc import Coroutine, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field
from functools import partial
from itertools import chain
from typing import Annotated, Any, NamedTuple

import grpc
import msgspec
import pyarrow as pa

from loki_py.api.auth.access import Caller
from loki_py.api.auth.audit import AuditedCall, AuditedRead
from loki_py.api.auth.gates import Access, Gate, PolicyUse, push_gate
from loki_py.api.context import ApiContext, TokenWatch
from loki_py.api.http.errors import CLIENT_GONE_STATUS, failure_of
from loki_py.api.push.bodies import PushCaps, reserve_decoded
from loki_py.api.push.grpc_calls import cut_for_trailers
from loki_py.api.push.grpc_server import STATUS_KEY, address_of
from loki_py.api.push.handler import note_failure
from loki_py.api.recorded_queries import record_of
from loki_py.base.encoding.expansion import Expansion
from loki_py.base.encoding.rfc3339 import print_time
from loki_py.base.encoding.typed_json import decoder_of
from loki_py.base.runtime.logs import Throttle, logger_of
from loki_py.base.runtime.scheduler import Job
from loki_py.base.time_units import NS_PER_MS, NS_PER_S
from loki_py.cluster.transport.grpc_names import METADATA_OPTION, host_port
from loki_py.config.certificates import ServerCertificates
from loki_py.config.schema import ServerConfig
from loki_py.distributor.service import Distributor
from loki_py.errors import ClientGone, NotReady, RequestRejected, ValidationFailed
from loki_py.model.batch import EntryBatch
from loki_py.model.export_columns import (
    LABEL_SUFFIX,
    LINE,
    TIMESTAMP,
    VALUE,
    Column,
    own_columns,
    schema_of,
)
from loki_py.querier.export import COLUMNS_MAX, Export, ExportRequest
from loki_py.querier.service import Querier
from loki_py.wire.flight_data import BatchReader, command_of, encode_data, ticket_of
from loki_py.wire.label_text import check_count
from loki_py.wire.push.arrow import FORMAT, decode_batch

BATCHES_WAITING_MAX = 2
"""The maximum number of batches that an export has produced but not yet sent."""

COMMAND_BYTES_MAX = 1 << 20
GRACE_S = 1.0
POLL_S = 0.1
"""How often a thread blocked on the queue checks whether the export has ended."""

SERVICE = "arrow.flight.protocol.FlightService"

_GET = Gate(
    Access.READ, accepts_several=True, name="flight_get", policy_use=PolicyUse.FILTERS
)
_PUT = push_gate(name="flight_put")
_CODES = {
    401: grpc.StatusCode.UNAUTHENTICATED,
    403: grpc.StatusCode.PERMISSION_DENIED,
    429: grpc.StatusCode.UNAVAILABLE,
    503: grpc.StatusCode.UNAVAILABLE,
    504: grpc.StatusCode.DEADLINE_EXCEEDED,
}
_IO_ERROR = ("x-arrow-status", "5")
"""Arrow's C++ client reads an error's `extra_info` only along with this trailer."""

_Ns = Annotated[int, msgspec.Meta(ge=0, le=(1 << 63) - 1)]
_Names = Annotated[list[str], msgspec.Meta(max_length=COLUMNS_MAX)]

_log = logger_of("flight")


class _Ticket(msgspec.Struct, forbid_unknown_fields=True):
    query: str
    start: _Ns
    end: _Ns
    step: Annotated[int, msgspec.Meta(ge=NS_PER_MS, le=1 << 62)] = 60 * NS_PER_S
    columns: _Names | None = None


class _Put(msgspec.Struct, forbid_unknown_fields=True):
    labels: _Names


class _AdmittedCall(NamedTuple):
    """The caller and token of a Flight call that has passed the access check."""

    caller: Caller
    token_watch: TokenWatch


@dataclass(slots=True)
class FlightService:
    """The Flight listener; it uses the HTTP server's address and certificates.

    Attributes:
        querier, pushes: None if the process lacks that component.
    """

    context: ApiContext
    settings: ServerConfig
    certificates: ServerCertificates | None
    port: int
    querier: Querier | None
    pushes: tuple[Distributor, PushCaps] | None
    _throttle: Throttle = field(default_factory=Throttle)
    _is_stopping: bool = False
    _loop: asyncio.AbstractEventLoop = field(init=False)
    _server: Any = None

    async def start(self) -> None:
        """Start listening; raise NotReady if the port cannot be used."""
        self._loop = asyncio.get_running_loop()
        methods = {
            "DoGet": grpc.unary_stream_rpc_method_handler(self._get),
            "DoPut": grpc.stream_stream_rpc_method_handler(self._put),
        }
        bytes_max = self.pushes[1].body_bytes_max if self.pushes else 0
        server = grpc.server(
            ThreadPoolExecutor(self.settings.grpc_calls_max, "flight"),
            [grpc.method_handlers_generic_handler(SERVICE, methods)],
            options=[
                (
                    "grpc.max_receive_message_length",
                    min(bytes_max + 2 * COMMAND_BYTES_MAX, (1 << 31) - 1),
                ),
                ("grpc.so_reuseport", 0),
                METADATA_OPTION,
            ],
            maximum_concurrent_rpcs=self.settings.grpc_calls_max,
        )
        address = host_port(self.settings.http_listen_address, self.port)
        try:
            if self.certificates is None:
                server.add_insecure_port(address)
            else:
                server.add_secure_port(address, self.certificates.grpc_credentials())
        except RuntimeError as error:
            raise NotReady(f"Flight cannot listen on {address}: {error}") from None
        server.start()
        self._server = server
        _log.info("listening for Arrow Flight", address=address)

    async def stop(self) -> None:
        """Abort running exports, and close the calls of idle clients."""
        self._is_stopping = True
        await asyncio.to_thread(self._server.stop(GRACE_S).wait)

    @contextlib.contextmanager
    def _admitted(self, gate: Gate, rpc: Any) -> Iterator[_AdmittedCall]:
        """Check the caller's access; audit a refusal, also one during the call."""
        context, headers, caller = self.context, _headers_of(rpc), Caller()
        raw = [(name.encode(), value.encode()) for name, value in headers]

        async def admit() -> Caller:
            context.check_running()
            return await context.admit(raw, gate)

        async def note_refused(status: int) -> None:
            context.note_refused(
                _described(AuditedCall(status=status), caller, gate, rpc),
                authorization=dict(headers).get("authorization", ""),
                org_id=dict(headers).get("x-scope-orgid", ""),
            )

        try:
            caller = self._on_loop(admit())
            yield _AdmittedCall(caller, TokenWatch(raw, gate, context, caller))
        except RequestRejected as error:
            self._on_loop(note_refused(error.status))
            raise

    def _get(self, request: bytes, rpc: Any) -> Iterator[bytes]:
        with (
            self._handling(_GET, rpc),
            self._admitted(_GET, rpc) as call,
            self._audited(call.caller, rpc) as read,
        ):
            ticket = _decoded(ticket_of(request), _Ticket)
            read.logql = ticket.query
            read.start = print_time(ticket.start, fraction=True)
            read.end = print_time(ticket.end, fraction=True)
            if self.querier is None:
                raise ValidationFailed("this process runs no querier")
            if ticket.end < ticket.start:
                raise ValidationFailed("end is before start")
            export = Export(
                self.querier.restricted_to(call.caller.policy),
                call.caller.tenant,
                ExportRequest(ticket.query, ticket.start, ticket.end, ticket.step),
            )
            columns = _columns_of(ticket.columns, is_metric=export.is_metric)
            yield encode_data(schema_of(columns))
            for message in self._exported(call, ticket, export, columns, rpc):
                read.bytes += len(message)
                yield message

    @contextlib.contextmanager
    def _audited(self, caller: Caller, rpc: Any) -> Iterator[AuditedRead]:
        read = AuditedRead(status=CLIENT_GONE_STATUS, restricted=bool(caller.policy))
        _described(read, caller, _GET, rpc)
        try:
            yield read
            read.status = 200
        except Exception as error:
            read.status = failure_of(error).status
            raise
        finally:
            if self.context.audit.has_reads:
                self.context.audit.note_read(read)

    def _put(self, messages: Iterator[bytes], rpc: Any) -> Iterator[bytes]:
        with self._handling(_PUT, rpc), self._admitted(_PUT, rpc) as call:
            if self.pushes is None:
                raise ValidationFailed("this process runs no distributor")
            first = next(messages, b"")
            labels = _decoded(command_of(first), _Put).labels
            with contextlib.closing(BatchReader(chain([first], messages))) as reader:
                while self._put_batch(call, reader, labels, self.pushes[1]):
                    pass
        return iter(())

    def _put_batch(
        self,
        call: _AdmittedCall,
        reader: BatchReader,
        labels: Sequence[str],
        caps: PushCaps,
    ) -> bool:
        """Store the next batch; return False if there is none."""
        with caps.reservation(call.caller.tenant) as reservation:
            reserve, bytes_max = (
                partial(reserve_decoded, reservation),
                caps.decoded_bytes_max,
            )
            if (batch := reader.next_batch(Expansion(bytes_max, reserve))) is None:
                return False
            # This includes the dictionaries, which may grow from batch to batch.
            size_bytes = batch.get_total_buffer_size()
            check_count(size_bytes, what="bytes", count_max=caps.body_bytes_max)
            if len(batch):
                decoded = decode_batch(
                    batch, labels, decoded_bytes_max=bytes_max, reserve=reserve
                )
                self._on_loop(self._push(call, decoded.batch))
        return True

    async def _push(self, call: _AdmittedCall, batch: EntryBatch) -> None:
        assert self.pushes is not None
        self.context.check_running()
        call.token_watch.check()
        await self.pushes[0].push(call.caller.tenant, batch, push_format=FORMAT)

    def _exported(
        self,
        call: _AdmittedCall,
        ticket: _Ticket,
        export: Export,
        columns: Sequence[Column],
        rpc: Any,
    ) -> Iterator[bytes]:
        """Yield the query's batches, then an empty batch that carries any warnings."""
        batches: queue.Queue[pa.RecordBatch | None] = queue.Queue(BATCHES_WAITING_MAX)
        has_ended, headers = threading.Event(), defaultdict(str, _headers_of(rpc))
        address = address_of(rpc.peer())
        record = record_of(
            call.caller, _GET.name, ticket.query, address, headers.__getitem__
        )
        record.start_ns, record.end_ns = ticket.start, ticket.end

        def send(batch: pa.RecordBatch) -> None:
            while not has_ended.is_set():
                with contextlib.suppress(queue.Full):
                    return batches.put(batch, timeout=POLL_S)
            raise ClientGone("the export has ended")

        async def run() -> None:
            try:
                with Job(call.caller.tenant):
                    async with self.context.queries.running(record):
                        await export.run(columns, send)
            finally:
                has_ended.set()
                with contextlib.suppress(queue.Full):
                    batches.put_nowait(None)

        running = asyncio.run_coroutine_threadsafe(run(), self._loop)
        try:
            while not (has_ended.is_set() and batches.empty()):
                if self._is_stopping:
                    raise NotReady("the server is stopping")
                if not rpc.is_active():
                    raise ClientGone("the client has cancelled the export")
                call.token_watch.check()
                with contextlib.suppress(queue.Empty):
                    if (batch := batches.get(timeout=POLL_S)) is not None:
                        yield encode_data(batch)
            running.result()
            if warnings := export.warnings:
                empty = pa.RecordBatch.from_pylist([], schema_of(columns))
                yield encode_data(empty, msgspec.json.encode({"warnings": warnings}))
        finally:
            running.cancel()

    def _on_loop[T](self, work: Coroutine[Any, Any, T]) -> T:
        if self._is_stopping:
            work.close()
            raise NotReady("the server is stopping")
        return asyncio.run_coroutine_threadsafe(work, self._loop).result()

    @contextlib.contextmanager
    def _handling(self, gate: Gate, rpc: Any) -> Iterator[None]:
        """Record a call in metrics, and convert its errors to Flight errors.

        Each Flight error carries the equivalent HTTP status.
        """
        context, status = self.context, CLIENT_GONE_STATUS
        started_ns = context.clock.monotonic_ns()
        try:
            yield
            status = 200
        except grpc.RpcError:
            _log.debug("the client has cancelled its call")
        except Exception as error:  # noqa: BLE001  # every failure has a response
            failure = failure_of(error)
            note_failure(
                failure, error, context, event="call failed", throttle=self._throttle
            )
            status = failure.status
            rpc.set_trailing_metadata((_IO_ERROR, (STATUS_KEY, str(status).encode())))
            rpc.set_code(_CODES.get(status, grpc.StatusCode.UNKNOWN))
            rpc.set_details(cut_for_trailers(failure.text))
        finally:
            context.metrics.observe(
                method="gRPC",
                route=gate.name,
                status=status,
                duration_ns=context.clock.monotonic_ns() - started_ns,
            )


def _columns_of(labels: Sequence[str] | None, *, is_metric: bool) -> list[Column]:
    """Return `timestamp`, then `line` or `value`, then the labels or their maps."""
    own, taken = own_columns(is_metric=is_metric), {TIMESTAMP, LINE, VALUE}
    if labels is None:
        return own
    named = (Column(n + LABEL_SUFFIX if n in taken else n, n) for n in labels)
    return [*own[:2], *named]


def _described(call: AuditedCall, caller: Caller, gate: Gate, rpc: Any) -> AuditedCall:
    """Fill in who has called what, and return the same line."""
    call.set_caller(caller.principal)
    call.client, call.tenant = address_of(rpc.peer()), caller.tenant
    call.method, call.route = "gRPC", gate.name
    return call


def _headers_of(rpc: Any) -> list[tuple[str, str]]:
    metadata = rpc.invocation_metadata()
    return [(name, value) for name, value in metadata if isinstance(value, str)]


def _decoded[T](command: bytes, kind: type[T]) -> T:
    check_count(len(command), what="bytes", count_max=COMMAND_BYTES_MAX)
    try:
        return decoder_of(kind).decode(command)
    except (msgspec.DecodeError, UnicodeError) as error:
        raise ValidationFailed(f"invalid ticket or command: {error}") from None
