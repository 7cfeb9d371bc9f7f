"""A source bucket on S3, or on a server that speaks its protocol. Blocking."""

import time
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager
from contextvars import ContextVar
from dataclasses import dataclass
from functools import partial
from typing import Any, TypeVar

from botocore.exceptions import BotoCoreError, ClientError
from urllib3.exceptions import HTTPError

from loki_py.base.runtime.tasks import backoff_s
from loki_py.config.units import unix_ns_of
from loki_py.errors import ObjectNotFound, Unavailable
from loki_py.importing.buckets.abc import RANGE_BYTES, SourceDenied, Version
from loki_py.importing.options import Unreadable
from loki_py.storage.s3_codes import BUSY_CODES

TRIES_MAX = 3

T = TypeVar("T")

_PASSING_CODES = BUSY_CODES | {
    "ExpiredToken",
    "RequestTimeTooSkewed",
    "TokenRefreshRequired",
}
"""Errors with the status 400 or 403 that say nothing about the object."""

_accepts_gzip = ContextVar("accepts_gzip", default=False)


@dataclass(frozen=True, slots=True)
class S3Bucket:
    """A `SourceBucket` that boto3 reads; several may share a client."""

    client: Any
    name: str

    def __post_init__(self) -> None:
        # Add the header after signing, because Google changes it on the way.
        self.client.meta.events.register(
            "before-send.s3", _add_accept_encoding, unique_id=__name__
        )

    def pages_of(self, prefix: str) -> Iterator[list[Version]]:
        request = partial(self.client.list_objects_v2, Bucket=self.name, Prefix=prefix)
        more: dict[str, str] = {}
        while True:
            page = _retried(partial(request, **more))
            yield [
                Version(each["Key"], _etag_of(each), each["Size"], _time_of(each))
                for each in page.get("Contents", ())
                if not each["Key"].endswith("/")
            ]
            if not (token := page.get("NextContinuationToken")):
                return
            more = {"ContinuationToken": token}

    def close(self) -> None:
        self.client.close()

    def version_of(self, key: str) -> Version:
        head = _retried(lambda: self._head_of(key))
        encoding = head["ResponseMetadata"]["HTTPHeaders"].get(
            "x-goog-stored-content-encoding"
        )
        is_gzip = (
            "gzip" in {encoding, head.get("ContentEncoding")}
            or "ContentLength" not in head
        )
        if is_gzip:
            head = _retried(lambda: self._head_of(key), accepts_gzip=True)
        if "ContentLength" not in head:
            raise Unreadable("the server does not tell the size of the object")
        size_bytes = head["ContentLength"]
        return Version(key, _etag_of(head), size_bytes, _time_of(head), is_gzip)

    def _head_of(self, key: str) -> Any:
        try:
            return self.client.head_object(Bucket=self.name, Key=key)
        except ClientError as error:
            if error.response.get("Error", {}).get("Code") not in {"400", "403"}:
                raise
            # The response to HEAD has no body, so only a GET tells the error's code.
            response = self.client.get_object(
                Bucket=self.name, Key=key, Range="bytes=0-0"
            )
            response["Body"].close()
            raise Unavailable(str(error)) from error

    def range_of(self, version: Version, offset: int, end: int) -> bytes:
        def fetch() -> bytes:
            response = self.client.get_object(
                Bucket=self.name,
                Key=version.key,
                IfMatch=f'"{version.etag}"',
                Range=f"bytes={offset}-{end - 1}",
            )
            with response["Body"] as body:
                if response.get("ContentLength") != end - offset:
                    raise Unreadable("the server does not return ranges of objects")
                return bytes(body.read())

        return _retried(fetch, accepts_gzip=version.is_gzip)

    def start_of(self, key: str, bytes_max: int) -> bytes:
        def fetch() -> bytes:
            # A range would be an error for an empty object.
            body = self.client.get_object(Bucket=self.name, Key=key)["Body"]
            data = bytearray()
            with closing(body):
                while len(data) < bytes_max and (part := body.read(RANGE_BYTES)):
                    data += part
            return bytes(data[:bytes_max])

        return _retried(fetch)


def _etag_of(found: Any) -> str:
    return str(found["ETag"]).strip('"')


def _time_of(found: Any) -> int:
    return unix_ns_of(found["LastModified"])


def _retried(request: Callable[[], T], *, accepts_gzip: bool = False) -> T:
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
        status = error.response.get("ResponseMetadata", {}).get("HTTPStatusCode")
        if status == 404:
            raise ObjectNotFound(str(error)) from error
        code = error.response.get("Error", {}).get("Code")
        is_final = status in {400, 403} and code not in _PASSING_CODES
        kind = SourceDenied if is_final else Unavailable
        raise kind(str(error)) from error
    except (BotoCoreError, HTTPError, OSError) as error:
        raise Unavailable(str(error)) from error
