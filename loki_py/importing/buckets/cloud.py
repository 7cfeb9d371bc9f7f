"""A source bucket on Azure or GCS. Blocking."""

from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from itertools import islice

from loki_py.errors import ObjectNotFound
from loki_py.importing.buckets.abc import SourceDenied, Version
from loki_py.storage.cloud.client import PAGE_KEYS, CloudClient
from loki_py.storage.cloud.responses import CloudError, CloudObject


@dataclass(frozen=True, slots=True)
class CloudBucket:
    """A `SourceBucket` that obstore reads."""

    client: CloudClient

    def pages_of(self, prefix: str) -> Iterator[list[Version]]:
        # obstore shows a folder marker as an empty object.
        found = (each for each in self.client.objects(prefix) if each.size_bytes)
        while page := list(islice(found, PAGE_KEYS)):
            yield [_version_of(each.key, each) for each in page]

    def version_of(self, key: str) -> Version:
        with _errors():
            return _version_of(key, self.client.head(key))

    def range_of(self, version: Version, offset: int, end: int) -> bytes:
        with _errors():
            return self.client.get(version.key, (offset, end), etag=version.etag)[0]

    def start_of(self, key: str, bytes_max: int) -> bytes:
        with _errors():
            return self.client.get(key, (0, bytes_max))[0]

    def close(self) -> None:
        """Do nothing; connections are closed when their client is dropped."""


def _version_of(key: str, found: CloudObject) -> Version:
    return Version(key, found.etag, found.size_bytes, found.modified_ns)


@contextmanager
def _errors() -> Iterator[None]:
    try:
        yield
    except CloudError as error:
        if error.is_missing:
            raise ObjectNotFound(str(error)) from error
        if error.http_status in {400, 403} or error.code == "BlobArchived":
            raise SourceDenied(str(error)) from error
        raise
