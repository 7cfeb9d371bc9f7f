"""Calls to an instance in another process, and their failures.

If the connection or the other process fails, `InstanceLost` is raised. Errors that the
other process raised on purpose are raised here with the same class, message and status.
An error class that only a newer peer knows becomes `RequestRejected` if its status is
4xx, and `Unavailable` otherwise.
"""

import asyncio
import re
from collections.abc import Iterator
from contextlib import contextmanager

import grpc
import msgspec

from loki_py import errors
from loki_py.cluster.protocols import STORED, Discard, InstanceLost, PushResult
from loki_py.cluster.transport import grpc_names as names
from loki_py.errors import CorruptData, LokiError, RequestRejected, Unavailable
from loki_py.wire.messages import (
    Discarded,
    PushResponse,
    Rejection,
    decode_message,
    encode_message,
)

TEXT_CHARS_MAX = 4_096
"""Longer messages are truncated, because they are sent in a call's trailers."""

_STORED_MESSAGE = encode_message(PushResponse())
_REJECTIONS = msgspec.json.Decoder(Rejection)
_STATUS_MESSAGES = {
    grpc.StatusCode.DEADLINE_EXCEEDED: "timed out",
    grpc.StatusCode.UNAVAILABLE: "unreachable",
}
_PREAMBLE = re.compile(
    r"failed to connect to all addresses; last error: \w+: \S+ "
    "(Failed to connect to remote host: )?"
)
"""The part of gRPC's message that precedes the cause."""

_ERROR_CLASSES = {
    name: kind
    for name, kind in vars(errors).items()
    if isinstance(kind, type) and issubclass(kind, LokiError)
}


@contextmanager
def failures_of(instance_id: str) -> Iterator[None]:
    """Convert errors of a call, or of decoding its response, into our own errors.

    Raises: the LokiError that the instance raised; InstanceLost.
    """
    try:
        yield
    except grpc.aio.AioRpcError as error:
        raise error_of_call(instance_id, error) from error
    except (grpc.aio.UsageError, CorruptData) as error:
        raise InstanceLost(instance_id, str(error)) from error
    except asyncio.CancelledError:
        task = asyncio.current_task()
        if task is None or not task.cancelling():
            raise InstanceLost(instance_id, "the connection was closed") from None
        raise


def error_of_call(instance_id: str, error: grpc.aio.AioRpcError) -> LokiError:
    """Return the error for a failed call."""
    for key, value in error.trailing_metadata() or ():
        if key == names.ERROR_KEY:
            try:
                return error_of(_REJECTIONS.decode(value))
            except msgspec.DecodeError:
                break
    code = error.code()
    details = _PREAMBLE.sub("", error.details() or "")
    summary = _STATUS_MESSAGES.get(code, code.name.lower())
    return InstanceLost(instance_id, f"{summary}: {details[:200]}")


def rejection_of(error: Exception, *, stream: int = -1) -> Rejection:
    """Return the error as it is sent to the peer.

    The peer gets the message of every `LokiError`, including a `CorruptData` caused by
    the peer's request. Any other exception is reported only as an internal error.
    """
    if not isinstance(error, LokiError):
        return Rejection("Unavailable", "internal error; see the log", 503, stream)
    kind = next(k.__name__ for k in type(error).__mro__ if k.__name__ in _ERROR_CLASSES)
    status = getattr(error, "status", 0)
    return Rejection(kind, str(error)[:TEXT_CHARS_MAX], status, stream)


def error_of(rejection: Rejection) -> LokiError:
    """Return the error that a peer sent."""
    kind = _ERROR_CLASSES.get(rejection.kind)
    if kind is None:
        kind = RequestRejected if 400 <= rejection.status < 500 else Unavailable
    if issubclass(kind, RequestRejected):
        return kind(rejection.text, status=rejection.status or None)
    if issubclass(kind, CorruptData):
        return Unavailable(rejection.text)
    return kind(rejection.text)


def response_of(result: PushResult) -> PushResponse:
    """Return the result of a push as it is sent to the peer."""
    return PushResponse(
        [rejection_of(error, stream=n) for n, error in result.rejected.items()],
        [
            Discarded(d.reason, d.entries_count, d.bytes, d.stream, d.detail)
            for d in result.discards
        ],
    )


def result_of(response: PushResponse) -> PushResult:
    return PushResult(
        {each.stream: error_of(each) for each in response.rejected},
        [
            Discard(d.reason, d.entries, d.bytes, d.stream, detail=d.detail)
            for d in response.discards
        ],
    )


def encode_result(result: PushResult) -> bytes:
    return encode_message(response_of(result)) if result.rejected else _STORED_MESSAGE


def decode_result(data: bytes) -> PushResult:
    """Return the result of a push. Raises: CorruptData."""
    if data == _STORED_MESSAGE:
        return STORED
    return result_of(decode_message(data, PushResponse)[0])
