"""A source bucket on S3, or on a server that speaks its protocol. Blocking."""

import time
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager
from contextvars import ContextVar
from dataclasses import dataclass
from functools import partial
from typing import Any

from botocore.exceptions import ClientError

from loki_py.base.encoding.rfc3339 import unix_ns_of
from loki_py.base.runtime.tasks import backoff_s
from loki_py.errors import ObjectNotFound, TruncatedData, Unavailable
from loki_py.importing.buckets.abc import RANGE_BYTES, SourceDenied, Version
from loki_py.importing.options import Unreadable
from loki_py.storage.listings import Page, Position, whole_listing
from loki_py.storage.s3.client import (
    NO_RESPONSE,
    code_of,
    head_of,
    page_of,
    read_body,
    status_of,
)
from loki_py.storage.s3.codes import BUSY_CODES, MISSING_CODES

TRIES_MAX = 3


_PASSING_CODES = BUSY_CODES | {
    "ExpiredToken",
    "RequestTimeTooSkewed",
    "TokenRefreshRequired",
}
"""Errors with the status 400 or 403 that say nothing about the object."""

_accepts_gzip = ContextVar("accepts_gzip", default=False)


@dataclass(frozen=True, slots=True)
class S3Bucket:
    """A `SourceBucket` that a client of `s3_client` reads; several may share one."""

    client: Any
    name: str

    def __post_init__(self) -> None:
        # Add the header after signing, because Google changes it on the way.
        self.client.meta.events.register(
            "before-send.s3", _add_accept_encoding, unique_id=__name__
        )

    def pages_of(self, prefix: str) -> Iterator[list[Version]]:
        def request(position: Position) -> Page[Any]:
            wanted = {"Bucket": self.name, "Prefix": prefix}
            return _retried(partial(page_of, self.client, position, **wanted))

        for page in whole_listing(request, f"s3://{self.name}/{prefix}"):
            yield [
                Version(key, _etag_of(each), each["Size"], _time_of(each))
                for key, each in page.objects.items()
                if not key.endswith("/")
            ]

    def close(self) -> None:
        self.client.close()

    def version_of(self, key: str) -> Version:
        request = partial(head_of, self.client, {"Bucket": self.name, "Key": key})
        head = _retried(request)
        encoding = head["ResponseMetadata"]["HTTPHeaders"].get(
            "x-goog-stored-content-encoding"
        )
        is_gzip = (
            "gzip" in {encoding, head.get("ContentEncoding")}
            or "ContentLength" not in head
        )
        if is_gzip:
            head = _retried(request, accepts_gzip=True)
        if "ContentLength" not in head:
            raise Unreadable("the server does not tell the size of the object")
        size_bytes = head["ContentLength"]
        return Version(key, _etag_of(head), size_bytes, _time_of(head), is_gzip)

    def range_of(self, version: Version, offset: int, end: int) -> bytes:
        def fetch() -> bytes:
            response = self.client.get_object(
                Bucket=self.name,
                Key=version.key,
                IfMatch=f'"{version.etag}"',
                Range=f"bytes={offset}-{end - 1}",
            )
            length = end - offset
            if response.get("ContentLength") == version.size_bytes != length:
                response["Body"].close()
                raise Unreadable("the server does not return ranges of objects")
            if len(data := read_body(response)) != length:
                raise TruncatedData(f"{len(data)} bytes of {length} arrived")
            return data

        return _retried(fetch, accepts_gzip=version.is_gzip)

    def start_of(self, key: str, bytes_max: int) -> bytes:
        def fetch() -> bytes:
            try:
                response = self.client.get_object(
                    Bucket=self.name, Key=key, Range=f"bytes=0-{bytes_max - 1}"
                )
            except ClientError as error:
                if code_of(error) != "InvalidRange":
                    raise
                return b""
            if "ContentRange" in response:
                return read_body(response)
            data = bytearray()
            with closing(response["Body"]) as body:
                while len(data) < bytes_max and (part := body.read(RANGE_BYTES)):
                    data += part
            return bytes(data[:bytes_max])

        return _retried(fetch)


def _etag_of(found: Any) -> str:
    return str(found["ETag"]).strip('"')


def _time_of(found: Any) -> int:
    return unix_ns_of(found["LastModified"])


def _retried[T](request: Callable[[], T], *, accepts_gzip: bool = False) -> T:
    token = _accepts_gzip.set(accepts_gzip)
    try:
        for failures in range(TRIES_MAX - 1):
            try:
                with aws_errors():
                    return request()
            except Unavailable:
                time.sleep(backoff_s(failures))
        with aws_errors():
            return request()
    finally:
        _accepts_gzip.reset(token)


def _add_accept_encoding(request: Any, **_: object) -> None:
    if _accepts_gzip.get():
        request.headers["Accept-Encoding"] = "gzip"


@contextmanager
def aws_errors() -> Iterator[None]:
    """Translate boto3 errors into loki_py errors."""
    try:
        yield
    except ClientError as error:
        code = code_of(error)
        if code in MISSING_CODES and error.operation_name == "GetObject":
            raise ObjectNotFound(str(error)) from error
        # Without S3's code, boto3 gives the status as the code.
        may_pass = code in _PASSING_CODES or code.isdecimal()
        is_final = status_of(error) in {400, 403} and not may_pass
        kind = SourceDenied if is_final else Unavailable
        raise kind(str(error)) from error
    except NO_RESPONSE as error:
        raise Unavailable(str(error)) from error
