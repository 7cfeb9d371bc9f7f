"""The tail routes, which stream new entries over a websocket.

An invalid request gets an HTTP error instead of the upgrade. A later error closes the
socket with code 1011 and a reason.
"""

import asyncio
import contextlib
from collections.abc import AsyncIterator, Iterator
from itertools import groupby
from typing import Annotated, Any

import msgspec
from fastapi import APIRouter, Depends, Query
from pydantic import BeforeValidator, WithJsonSchema
from starlette.responses import Response
from starlette.types import Receive, Scope, Send

from loki_py.api.audited_requests import audit_request
from loki_py.api.context import RECHECK_S
from loki_py.api.dependencies import Tails, Tenant
from loki_py.api.http.errors import TEXT_HEADERS, failure_of
from loki_py.api.http.parameters import (
    LIMIT_DEFAULT,
    AnyTimes,
    Limit,
    LogQl,
    parse_integer,
)
from loki_py.api.http.requests import LokiRequest
from loki_py.api.http.sockets import is_socket
from loki_py.api.query.encode import CATEGORIZE_LABELS, category_objects, encode_json
from loki_py.api.query.legacy import labels_text, legacy_streams
from loki_py.api.query.queries import wants_categories
from loki_py.api.route import GET_POST, LokiRoute
from loki_py.base.encoding.rfc3339 import print_time
from loki_py.base.runtime.logs import logger_of
from loki_py.base.runtime.tracebacks import drop_tracebacks
from loki_py.base.time_units import NS_PER_S
from loki_py.errors import ClientGone, RequestRejected, ValidationFailed
from loki_py.logql.exec.tail_leaf import TailEntries
from loki_py.model.results import Labels
from loki_py.querier.tail.service import (
    TailEnded,
    TailFrame,
    TailQuery,
    TailSession,
)

LEGACY_PATH = "/api/prom/tail"
DELAY_S_MAX = 5
SEND_S_MAX = 15.0
"""How long sending one frame may block before the client is dropped as too slow."""

CLOSE_S_MAX = 1.0
REASON_BYTES_MAX = 123
"""The size limit of the reason in a close frame."""

POLICY_VIOLATION = 1008
"""The close code of a tail that was stopped; our clients do not reconnect."""

INTERNAL_ERROR = 1011
SLOW_READER = f"slow reader: a frame waited {SEND_S_MAX:.0f} s"


class SocketRoute(LokiRoute):
    accepts_websockets = True


router = APIRouter(route_class=SocketRoute)

_log = logger_of("tail")


def parse_delay(text: str) -> int:
    delay_s = parse_integer(text or "0")
    if delay_s > DELAY_S_MAX:
        raise ValidationFailed(f"delay_for can't be greater than {DELAY_S_MAX}")
    if delay_s < 0:
        raise ValidationFailed("delay_for can't be negative")
    return delay_s


async def checked_limit(limit: Limit = LIMIT_DEFAULT) -> int:
    """Return the limit; as a dependency, it is validated before the time range."""
    return limit


async def tail_request(
    request: LokiRequest,
    limit: Annotated[int, Depends(checked_limit)],
    times: AnyTimes,
    query: LogQl = "",
    delay_s: Annotated[
        int,
        BeforeValidator(parse_delay),
        WithJsonSchema({"type": "integer", "minimum": 0, "maximum": DELAY_S_MAX}),
        Query(
            alias="delay_for",
            description="Seconds to wait for late entries. Default: 0.",
        ),
    ] = 0,
) -> TailQuery:
    return TailQuery(
        query, times.start_ns, limit, delay_s * NS_PER_S, wants_categories(request)
    )


async def opened_tail(
    request: LokiRequest,
    tenant: Tenant,
    tails: Tails,
    params: Annotated[TailQuery, Depends(tail_request)],
) -> AsyncIterator[TailSession | None]:
    """Keep a tail open until the response ends.

    If the request is not a websocket upgrade, only validate the query and yield None.
    """
    async with tails.opened(tenant, params) as tail:
        if is_socket(request.scope):
            yield tail
            return
    yield None


@router.api_route("/loki/api/v1/tail", methods=GET_POST)
@router.api_route("/api/prom/tail", methods=GET_POST)
async def tail(
    request: LokiRequest, tail: Annotated[TailSession | None, Depends(opened_tail)]
) -> Response:
    """Follow new lines, over a websocket."""
    if tail is None:
        return Response("Bad Request\n", 400, dict(TEXT_HEADERS))
    # A tail can last for an hour, so its start gets a line too.
    audit_request(request, request.right.gate, status=101, size=0)
    return Frames(tail, request)


class Frames(Response):
    """A response that sends a tail's websocket frames instead of an HTTP body."""

    def __init__(self, tail: TailSession, request: LokiRequest) -> None:
        super().__init__()
        self.tail = tail
        self.request = request

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        self.request.ended = "connection closed"  # by the client, or for a stop
        with contextlib.suppress(OSError):  # the client has already disconnected
            await send({"type": "websocket.accept"})
            await _serve(self.tail, scope["path"], self.request, receive, send)


async def _serve(
    tail: TailSession, path: str, request: LokiRequest, receive: Receive, send: Send
) -> None:
    """Send frames until the tail ends, the client disconnects or it loses access.

    Raises: RequestRejected if it has lost access, once the socket is closed.
    """
    sending = asyncio.create_task(_send_frames(tail, path, send))
    access_lost = asyncio.create_task(_access_lost(request))
    disconnected = asyncio.create_task(_disconnected(receive))
    tasks = {sending, access_lost, disconnected}
    try:
        await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
        if not disconnected.done():
            refusal = None if sending.done() else access_lost.result()
            sending.cancel()
            reason = str(refusal) if refusal else sending.result()
            request.ended = reason or "no more entries"
            await _close(
                reason, send, is_final=bool(request.query and request.query.stopped)
            )
            if refusal:
                raise refusal
    finally:
        for task in tasks:
            task.cancel()
        await asyncio.wait(tasks)


async def _access_lost(request: LokiRequest) -> RequestRejected:
    """Wait until the client has lost access, or the tail is stopped; return why."""
    try:
        async with request.stoppable():
            while True:
                await asyncio.sleep(RECHECK_S)
                request.right.check_now()  # a timer may fire just before `check` is due
    except RequestRejected as error:
        return error


async def _send_frames(tail: TailSession, path: str, send: Send) -> str:
    """Send frames as they arrive; return the reason why the tail ended."""
    encode = encode_legacy_frame if path == LEGACY_PATH else encode_frame
    try:
        async with contextlib.aclosing(tail.frames()) as frames:
            async for frame in frames:
                await _send_text(encode(frame).decode(), send)
    except TailEnded as ended:
        return str(ended)
    except Exception as error:  # noqa: BLE001  # reported to the client
        failure = failure_of(error)
        if failure.is_server_error:
            _log.error("tail failed", **failure.log_fields_of(error))
        drop_tracebacks(error)
        return failure.text
    return ""


async def _send_text(text: str, send: Send) -> None:
    """Send a frame.

    Raises: TailEnded if the client is too slow; ClientGone.
    """
    try:
        async with asyncio.timeout(SEND_S_MAX):
            await send({"type": "websocket.send", "text": text})
    except TimeoutError:
        _log.info("tail dropped", reason=SLOW_READER)
        raise TailEnded(SLOW_READER) from None
    except OSError:
        raise ClientGone("client closed the connection") from None


async def _close(reason: str, send: Send, *, is_final: bool) -> None:
    text, code = reason, POLICY_VIOLATION if is_final else INTERNAL_ERROR
    if len(encoded := reason.encode()) > REASON_BYTES_MAX:
        text = encoded[: REASON_BYTES_MAX - 3].decode("utf-8", "ignore") + "..."
    with contextlib.suppress(OSError):  # disconnected, or the close timed out too
        async with asyncio.timeout(CLOSE_S_MAX):
            await send({"type": "websocket.close", "code": code, "reason": text})


async def _disconnected(receive: Receive) -> None:
    while (await receive())["type"] != "websocket.disconnect":
        pass


def encode_frame(frame: TailFrame) -> bytes:
    """Return the frame as `/loki/api/v1/tail` sends it."""
    entries = frame.entries
    payload: dict[str, Any] = {"streams": [] if entries is None else _streams(entries)}
    if frame.dropped:
        payload["dropped_entries"] = [
            {"timestamp": str(each.timestamp_ns), "labels": dict(each.labels)}
            for each in frame.dropped
        ]
    if entries is not None and entries.categories is not None:
        payload["encodingFlags"] = [CATEGORIZE_LABELS]
    return encode_json(payload) + b"\n"


def encode_legacy_frame(frame: TailFrame) -> bytes:
    """Return the frame as `/api/prom/tail` sends it."""
    entries = frame.entries
    payload = {
        "streams": [] if entries is None else legacy_streams(entries, _runs(entries)),
        "dropped_entries": [
            {
                "timestamp": print_time(each.timestamp_ns, fraction=True),
                "labels": labels_text(each.labels),
            }
            for each in frame.dropped
        ]
        or None,
    }
    return encode_json(payload) + b"\n"


def _streams(entries: TailEntries) -> list[dict[str, Any]]:
    times = [*map(str, entries.timestamp_ns.tolist())]
    columns: list[list[Any]] = [times, entries.line.to_pylist()]
    if entries.categories is not None:
        shown, index = category_objects(entries.categories)
        columns.append([msgspec.Raw(shown[each]) for each in index.tolist()])
    values = list(zip(*columns, strict=True))
    return [
        {"stream": dict(labels), "values": values[start:end]}
        for labels, start, end in _runs(entries)
    ]


def _runs(entries: TailEntries) -> Iterator[tuple[Labels, int, int]]:
    """Yield (labels, start, end) of consecutive entries with equal labels."""
    start = 0
    for at, run in groupby(entries.labels_index.tolist()):
        end = start + len([*run])
        yield entries.labels[at], start, end
        start = end
