"""What the feeder needs from source buckets; nothing is written there. Blocking."""

from collections.abc import Iterator
from dataclasses import dataclass
from typing import Protocol

from loki_py.errors import Unavailable
from loki_py.importing.feeder.events import ObjectRef
from loki_py.importing.feeder.routing import Prefix
from loki_py.importing.options import Unreadable
from loki_py.importing.remote import RANGE_BYTES, RangeFile


class SourceDenied(Unreadable):
    """Access was denied; a retry may succeed even if the object is unchanged."""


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


class SourceBuckets(Protocol):
    """A client of one or more buckets; thread-safe.

    Errors are ObjectNotFound, SourceDenied, Unreadable, or else Unavailable.
    """

    def pages_of(self, prefix: Prefix) -> Iterator[dict[ObjectRef, str]]:
        """Yield the objects with their ETags, a page at a time."""
        ...

    def version_of(self, ref: ObjectRef) -> Version: ...

    def range_of(self, version: Version, offset: int, end: int) -> bytes:
        """Return a range; raise Unavailable if the object has changed."""
        ...

    def close(self) -> None: ...


def open_version(buckets: SourceBuckets, version: Version) -> RangeFile:
    def fetch(offset: int) -> bytes:
        end = min(offset + RANGE_BYTES, version.size_bytes)
        try:
            return buckets.range_of(version, offset, end)
        except SourceDenied as error:
            if not offset:
                raise
            # SourceDenied is an Unreadable, which decoders treat as the end of the
            # file. In the middle of an object, they would store half an entry.
            raise Unavailable(str(error)) from error

    return RangeFile(fetch, version.size_bytes)
