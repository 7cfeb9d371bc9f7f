"""List and read a bucket that the user names by its URL. Blocking.

Credentials come from the environment, as for each cloud's own tools. All errors are
OSError, so that callers treat them like those of files.
"""

import contextlib
import errno
import io
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from typing import Any, BinaryIO, NamedTuple, Protocol, cast

from loki_py.config.units import unix_ns_of
from loki_py.errors import ConfigInvalid
from loki_py.storage.cloud_client import DEFAULT_ACCOUNTS, CloudClient
from loki_py.storage.cloud_errors import CloudError

SCHEMES = ("s3://", "az://", "gs://")

RANGE_BYTES = 8 << 20
"""Bytes fetched per range request. Objects are fetched in ranges so that no connection
stays open while the backfill runs."""


class Listed(NamedTuple):
    """An object in a listing."""

    key: str
    size_bytes: int
    modified_ns: int


class RemoteBucket(Protocol):
    """A bucket of any cloud; thread-safe."""

    def objects(self, prefix: str) -> Iterator[Listed]:
        """Yield the objects whose keys start with `prefix`, but no folder markers."""
        ...

    def open(self, key: str) -> BinaryIO:
        """Return a reader that streams an object."""
        ...


def bucket_of(address: str, *, s3_endpoint: str = "") -> tuple[RemoteBucket, str]:
    """Return the bucket and the key prefix of `scheme://bucket/prefix`."""
    scheme, _, path = address.partition("://")
    name, _, prefix = path.partition("/")
    if scheme == "s3":
        return _S3Bucket(name, s3_endpoint), prefix
    with _cloud_errors():
        return _CloudBucket(CloudClient(DEFAULT_ACCOUNTS[scheme], name)), prefix


class RangeFile:
    """Reads an object from its start, a range at a time.

    Args:
        fetch: returns some bytes from an offset before the end.
        first: the bytes at the start, if they are known.
    """

    def __init__(
        self, fetch: Callable[[int], bytes], size_bytes: int, first: bytes = b""
    ) -> None:
        self._fetch, self._size_bytes = fetch, size_bytes
        self._range, self._offset = io.BytesIO(first), len(first)

    def read(self, size: int) -> bytes:
        data = self._range.read(size)
        if data or self._offset >= self._size_bytes:
            return data
        fetched = self._fetch(self._offset)
        self._range, self._offset = io.BytesIO(fetched), self._offset + len(fetched)
        return self._range.read(size)

    def seekable(self) -> bool:
        return False

    def close(self) -> None:
        self._range.close()


@dataclass(frozen=True, slots=True)
class _CloudBucket:
    client: CloudClient

    def objects(self, prefix: str) -> Iterator[Listed]:
        with _cloud_errors():
            for each in self.client.objects(prefix):
                if each.size_bytes:  # obstore shows a folder marker as an empty object
                    yield Listed(each.key, each.size_bytes, each.modified_ns)

    def open(self, key: str) -> BinaryIO:
        with _cloud_errors():
            first, found = self.client.get(key, (0, RANGE_BYTES))

        def fetch(offset: int) -> bytes:
            with _cloud_errors():
                part = offset, offset + RANGE_BYTES
                return self.client.get(key, part, etag=found.etag)[0]

        return cast("BinaryIO", RangeFile(fetch, found.size_bytes, first))


@contextlib.contextmanager
def _cloud_errors() -> Iterator[None]:
    try:
        yield
    except (CloudError, ConfigInvalid) as error:
        if isinstance(error, CloudError) and error.is_missing:
            raise FileNotFoundError(errno.ENOENT, str(error)) from error
        raise OSError(str(error)) from error


class _S3Bucket:
    def __init__(self, name: str, endpoint: str) -> None:
        import boto3  # noqa: PLC0415  # slow to import

        self._name = name
        with _s3_errors():
            self._client = boto3.client("s3", endpoint_url=endpoint or None)

    def objects(self, prefix: str) -> Iterator[Listed]:
        with _s3_errors():
            pages = self._client.get_paginator("list_objects_v2")
            for page in pages.paginate(Bucket=self._name, Prefix=prefix):
                for each in page.get("Contents", ()):
                    if not each["Key"].endswith("/"):
                        modified_ns = unix_ns_of(each["LastModified"])
                        yield Listed(each["Key"], each["Size"], modified_ns)

    def open(self, key: str) -> BinaryIO:
        with _s3_errors():
            response = self._client.get_object(Bucket=self._name, Key=key)
        return cast("BinaryIO", _S3Body(response["Body"]))


@dataclass(frozen=True, slots=True)
class _S3Body:
    stream: Any

    def read(self, size: int) -> bytes:
        with _s3_errors():
            return cast("bytes", self.stream.read(size))

    def seekable(self) -> bool:
        return False

    def close(self) -> None:
        self.stream.close()


@contextlib.contextmanager
def _s3_errors() -> Iterator[None]:
    from botocore.exceptions import BotoCoreError, ClientError  # noqa: PLC0415
    from urllib3.exceptions import HTTPError  # noqa: PLC0415

    try:
        yield
    except (BotoCoreError, ClientError, HTTPError, ValueError) as error:
        if isinstance(error, ClientError) and "(NoSuchKey)" in str(error):
            raise FileNotFoundError(errno.ENOENT, str(error)) from error
        raise OSError(str(error)) from error
