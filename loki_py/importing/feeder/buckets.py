"""List and read the objects of source buckets; nothing is written there. Blocking.

Errors are ObjectNotFound, SourceDenied, or else Unavailable.
"""

import io
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from dataclasses import dataclass
from typing import Any, TypeVar

from botocore.exceptions import BotoCoreError, ClientError
from urllib3.exceptions import HTTPError

from loki_py.base.runtime.tasks import backoff_s
from loki_py.config.units import unix_ns_of
from loki_py.errors import ObjectNotFound, Unavailable
from loki_py.importing.feeder.events import ObjectRef
from loki_py.importing.feeder.routing import Prefix
from loki_py.importing.options import Unreadable
from loki_py.storage.s3 import BUSY_CODES

RANGE_BYTES = 8 << 20
"""Bytes fetched per range request. Objects are fetched in ranges so that no connection
stays open while the backfill runs."""

TRIES_MAX = 3

T = TypeVar("T")

_PASSING_CODES = BUSY_CODES | {
    "ExpiredToken",
    "RequestTimeTooSkewed",
    "TokenRefreshRequired",
}
"""Errors with the status 400 or 403 that say nothing about the object."""

_accepts_gzip = ContextVar("accepts_gzip", default=False)


class SourceDenied(Unreadable):
    """S3 denied access; a retry may succeed even if the object is unchanged."""


@dataclass(frozen=True, slots=True)
class Version:
    """The current version of an object.

    Attributes:
        is_gzip: it is stored with `Content-Encoding: gzip`. Google Cloud Storage
            unpacks such an object, and ignores ranges, unless the request accepts gzip.
            Other requests must not, or a proxy might compress a range.
    """

    ref: ObjectRef
    etag: str
    size_bytes: int
    modified_ns: int
    is_gzip: bool = False


@dataclass(frozen=True, slots=True)
class Buckets:
    """The buckets of one S3 service; thread-safe."""

    client: Any

    def __post_init__(self) -> None:
        # Add the header after signing, because Google changes it on the way.
        self.client.meta.events.register("before-send.s3", _add_accept_encoding)

    def page_of(self, prefix: Prefix, token: str) -> tuple[dict[ObjectRef, str], str]:
        """Return a page of objects with ETags, and the next page's token or ""."""
        more = {"ContinuationToken": token} if token else {}
        page = _retried(
            lambda: self.client.list_objects_v2(
                Bucket=prefix.bucket, Prefix=prefix.prefix, **more
            )
        )
        etags = {
            ObjectRef(prefix.bucket, each["Key"]): each["ETag"].strip('"')
            for each in page.get("Contents", ())
        }
        return etags, page.get("NextContinuationToken", "")

    def version_of(self, ref: ObjectRef) -> Version:
        head = _retried(lambda: self._head_of(ref))
        encoding = head["ResponseMetadata"]["HTTPHeaders"].get(
            "x-goog-stored-content-encoding"
        )
        is_gzip = (
            "gzip" in {encoding, head.get("ContentEncoding")}
            or "ContentLength" not in head
        )
        if is_gzip:
            head = _retried(lambda: self._head_of(ref), accepts_gzip=True)
        if "ContentLength" not in head:
            raise Unreadable("the server does not tell the size of the object")
        etag, modified_ns = head["ETag"].strip('"'), unix_ns_of(head["LastModified"])
        return Version(ref, etag, head["ContentLength"], modified_ns, is_gzip)

    def _head_of(self, ref: ObjectRef) -> Any:
        try:
            return self.client.head_object(Bucket=ref.bucket, Key=ref.key)
        except ClientError as error:
            if error.response.get("Error", {}).get("Code") not in {"400", "403"}:
                raise
            # The response to HEAD has no body, so only a GET tells the error's code.
            response = self.client.get_object(
                Bucket=ref.bucket, Key=ref.key, Range="bytes=0-0"
            )
            response["Body"].close()
            raise Unavailable(str(error)) from error

    def range_of(self, version: Version, offset: int) -> bytes:
        """Return up to RANGE_BYTES; raise Unavailable if the object has changed."""
        end = min(offset + RANGE_BYTES, version.size_bytes)

        def fetch() -> bytes:
            response = self.client.get_object(
                Bucket=version.ref.bucket,
                Key=version.ref.key,
                IfMatch=f'"{version.etag}"',
                Range=f"bytes={offset}-{end - 1}",
            )
            with response["Body"] as body:
                if response.get("ContentLength") != end - offset:
                    raise Unreadable("the server does not return ranges of objects")
                return bytes(body.read())

        try:
            return _retried(fetch, accepts_gzip=version.is_gzip)
        except SourceDenied as error:
            if not offset:
                raise
            # SourceDenied is an Unreadable, which decoders treat as the end of the
            # file. In the middle of an object, they would store half an entry.
            raise Unavailable(str(error)) from error


class ObjectFile:
    """Reads one version of an object from its start."""

    def __init__(self, buckets: Buckets, version: Version) -> None:
        self._buckets, self._version = buckets, version
        self._range, self._offset = io.BytesIO(), 0

    def read(self, size: int) -> bytes:
        data = self._range.read(size)
        if data or self._offset >= self._version.size_bytes:
            return data
        fetched = self._buckets.range_of(self._version, self._offset)
        self._range, self._offset = io.BytesIO(fetched), self._offset + len(fetched)
        return self._range.read(size)

    def seekable(self) -> bool:
        return False

    def close(self) -> None:
        self._range.close()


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
