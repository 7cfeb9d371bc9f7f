"""A source bucket on Azure or GCS. Blocking."""

from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from itertools import islice

from loki_py.errors import ObjectNotFound
from loki_py.importing.feeder.buckets import SourceDenied, Version
from loki_py.importing.feeder.events import ObjectRef
from loki_py.importing.feeder.routing import Prefix
from loki_py.storage.cloud_client import PAGE_KEYS, CloudClient
from loki_py.storage.cloud_errors import CloudError


@dataclass(frozen=True, slots=True)
class CloudBucket:
    """`SourceBuckets` for one bucket."""

    client: CloudClient

    def pages_of(self, prefix: Prefix) -> Iterator[dict[ObjectRef, str]]:
        # obstore shows a folder marker as an empty object.
        found = (each for each in self.client.objects(prefix.prefix) if each.size_bytes)
        while page := list(islice(found, PAGE_KEYS)):
            yield {ObjectRef(prefix.bucket, each.key): each.etag for each in page}

    def version_of(self, ref: ObjectRef) -> Version:
        with _errors():
            found = self.client.head(ref.key)
        return Version(ref, found.etag, found.size_bytes, found.modified_ns)

    def range_of(self, version: Version, offset: int, end: int) -> bytes:
        with _errors():
            return self.client.get(version.ref.key, (offset, end), etag=version.etag)[0]

    def close(self) -> None:
        """Do nothing; obstore closes connections when it drops their client."""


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
