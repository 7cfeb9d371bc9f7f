"""Encode protobuf responses to OTLP exports: google.rpc.Status and partial success.

Written by hand, because importing the message classes would slow down every start.

Pure: values in, bytes out.
"""

from loki_py.base.time_units import NS_PER_S
from loki_py.wire.proto_parts import bytes_field, number_field

_RETRY_INFO_TYPE = b"type.googleapis.com/google.rpc.RetryInfo"


def encode_status(
    text: str, *, code: int = 0, retry_after_ns: int | None = None
) -> bytes:
    """Return a google.rpc.Status; over HTTP, gRPC's `code` is 0 and left out."""
    status = number_field(1, code) + bytes_field(2, text.encode())
    if retry_after_ns is None:
        return status
    seconds, nanoseconds = divmod(retry_after_ns, NS_PER_S)
    duration = number_field(1, seconds) + number_field(2, nanoseconds)
    info = bytes_field(1, duration)
    return status + bytes_field(
        3, bytes_field(1, _RETRY_INFO_TYPE) + bytes_field(2, info)
    )


def encode_export_response(*, rejected_count: int = 0, text: str = "") -> bytes:
    """Return an ExportLogsServiceResponse; it is empty if nothing was refused."""
    if not rejected_count:
        return b""
    return bytes_field(
        1, number_field(1, rejected_count) + bytes_field(2, text.encode())
    )
