"""What a source bucket offers, and a file that reads one version of an object."""

import io
from collections.abc import Iterator
from dataclasses import dataclass
from typing import Protocol

from loki_py.errors import Unavailable
from loki_py.importing.options import Unreadable

RANGE_BYTES = 8 << 20
"""Bytes fetched per range request. Objects are fetched in ranges so that no connection
stays open while the backfill runs."""


class SourceDenied(Unreadable):
    """Access was denied; a retry may succeed even if the object is unchanged."""


@dataclass(frozen=True, slots=True)
class Version:
    """The current version of an object.

    Attributes:
        is_gzip: it is stored with `Content-Encoding: gzip`; a listing does not show
            this. Google Cloud Storage unpacks such an object, and ignores ranges,
            unless the request accepts gzip. Other requests must not, or a proxy might
            compress a range.
    """

    key: str
    etag: str
    size_bytes: int
    modified_ns: int
    is_gzip: bool = False


class SourceBucket(Protocol):
    """A bucket of any cloud; blocking and thread-safe.

    Errors are ObjectNotFound, SourceDenied, Unreadable, or else Unavailable.
    """

    def pages_of(self, prefix: str) -> Iterator[list[Version]]:
        """Yield the objects whose keys start with `prefix`, but no folder markers."""
        ...

    def version_of(self, key: str) -> Version: ...

    def range_of(self, version: Version, offset: int, end: int) -> bytes:
        """Return a range; raise Unavailable if the object has changed."""
        ...

    def start_of(self, key: str, bytes_max: int) -> bytes:
        """Return the first bytes of whichever version there is, with one request."""
        ...

    def close(self) -> None: ...


class VersionFile:
    """Reads a version from its start, a range at a time."""

    def __init__(self, bucket: SourceBucket, version: Version) -> None:
        self._bucket, self._version = bucket, version
        self._range, self._offset = io.BytesIO(), 0

    def read(self, size: int) -> bytes:
        data, size_bytes = self._range.read(size), self._version.size_bytes
        if data or self._offset >= size_bytes:
            return data
        end = min(self._offset + RANGE_BYTES, size_bytes)
        try:
            fetched = self._bucket.range_of(self._version, self._offset, end)
        except SourceDenied as error:
            if not self._offset:
                raise
            # SourceDenied is an Unreadable, which decoders treat as the end of the
            # file. In the middle of an object, they would store half an entry.
            raise Unavailable(str(error)) from error
        self._range, self._offset = io.BytesIO(fetched), self._offset + len(fetched)
        return self._range.read(size)

    def seekable(self) -> bool:
        return False

    def close(self) -> None:
        self._range.close()
