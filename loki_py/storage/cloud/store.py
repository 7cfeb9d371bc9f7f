"""Objects in a container of Azure Blob Storage, or in a bucket of GCS. Does I/O.

Both services make a stored object visible to every operation at once.
"""

from collections.abc import Iterable, Iterator, Sequence
from contextlib import contextmanager, suppress
from functools import partial
from itertools import chain, pairwise
from pathlib import Path

from prometheus_client import CollectorRegistry

from loki_py.base.runtime.logs import logger_of
from loki_py.config.storage_schema import AzureConfig, GcsConfig, StorageConfig
from loki_py.errors import ObjectNotFound, Unavailable
from loki_py.storage.abc import Bucket, StoreRefused, check_key, check_prefix, is_key
from loki_py.storage.checksums import opened
from loki_py.storage.cloud.client import CloudClient
from loki_py.storage.cloud.responses import CloudError, CloudObject
from loki_py.storage.ranges import TAIL_BYTES, RangeInput
from loki_py.storage.retries import BucketMetrics

_METRIC_NAMES = {"az": "azure_blob", "gs": "gcs"}
_INVALID_CONTAINER = {"InvalidResourceName", "OutOfRangeInput"}

log = logger_of("cloud")


class CloudStore:
    """A `Bucket` backed by Azure or GCS.

    Args:
        prefix: the folder that has all objects; empty or ending in a slash.
    """

    has_slow_reads = True

    def __init__(self, client: CloudClient, *, prefix: str = "") -> None:
        self._client = client
        self._prefix = prefix
        self.was_reachable = False

    def start(self) -> None:
        """Check once that the bucket exists; if it is only unreachable, log that.

        Raises: StoreRefused if the bucket does not exist or access is denied.
        """
        try:
            self._client.probe(self._prefix.removesuffix("/"))
            self.was_reachable = True
        except CloudError as error:
            if error.is_denied or error.code in _INVALID_CONTAINER:
                raise StoreRefused(str(error)) from error
            problem = "cannot be listed" if error.http_status else "does not respond"
            log.warning(f"bucket {problem}", error=str(error))  # noqa: G004

    @property
    def is_unresponsive(self) -> bool:
        return self._client.retries.is_unresponsive

    def fail_fast_if_unresponsive(self) -> None:
        self._client.retries.gives_up = True

    def close(self) -> None:
        """Do nothing; connections are closed when their client is dropped."""

    def put(self, key: str, source: bytes | Path) -> None:
        path = self._path_of(key)
        try:
            with _errors_of(key), opened(source) as file:
                self._client.put(path, file)
        except (ObjectNotFound, OSError) as error:  # the upload or the file is gone
            raise Unavailable(f"cannot upload {key}: {error}") from error

    def get(self, key: str) -> bytes:
        with _errors_of(key):
            return self._client.get(self._path_of(key))[0]

    def open_input(self, key: str, tail_bytes: int = 0) -> RangeInput:
        """Open the object for range reads, and prefetch its tail."""
        with _errors_of(key):
            size, tail = self._tail(key, max(tail_bytes, TAIL_BYTES))
        held = size - len(tail), tail
        return RangeInput(partial(self._range, key), size=size, held=held)

    def size(self, key: str) -> int:
        with _errors_of(key):
            return self._client.head(self._path_of(key)).size_bytes

    def list(self, prefix: str) -> Iterator[str]:
        check_prefix(prefix)
        with _errors_of(None):
            for path in _without_folders(self._client.objects(self._prefix + prefix)):
                key = path[len(self._prefix) :]
                if key.startswith(prefix) and is_key(key):
                    yield key

    def folders(self, prefix: str) -> Iterator[str]:
        check_prefix(prefix)
        with _errors_of(None):
            names = self._client.folders(self._prefix + prefix)
        yield from sorted(name for name in names if is_key(prefix + name))

    def delete(self, key: str) -> None:
        with suppress(ObjectNotFound), _errors_of(key):
            self._client.delete(self._path_of(key))

    def _path_of(self, key: str) -> str:
        check_key(key)
        return self._prefix + key

    def _range(self, key: str, offset: int, length: int) -> bytes:
        with _errors_of(key):
            return self._client.get(self._path_of(key), (offset, offset + length))[0]

    def _tail(self, key: str, length: int) -> tuple[int, bytes]:
        """Return the object's size and its last `length` bytes."""
        if not self._client.is_azure:  # which refuses ranges that count from the end
            try:
                data, found = self._client.get(self._path_of(key), length)
            except CloudError as error:
                # Servers differ in their responses to a range of an empty object.
                if error.is_missing or self.size(key):
                    raise
                return 0, b""
            return found.size_bytes, data
        size = self.size(key)
        length = min(size, length)
        return size, self._range(key, size - length, length) if size else b""


def new_buckets(
    places: Sequence[StorageConfig], registry: CollectorRegistry
) -> Sequence[Bucket]:
    """Return a client for the storage config; see `storage.buckets`."""
    [place] = places  # no former location is on Azure or GCS
    config = place.remote
    assert isinstance(config, AzureConfig | GcsConfig)
    metrics = BucketMetrics(registry, _METRIC_NAMES[config.scheme])
    return [
        CloudStore(CloudClient(config, config.bucket, metrics), prefix=place.prefix)
    ]


def _without_folders(objects: Iterable[CloudObject]) -> Iterator[str]:
    """Yield the paths of a listing, except the empty objects that stand for folders.

    obstore removes their trailing slash, so only an object below one identifies it.
    """
    for each, following in pairwise(chain(objects, [None])):
        assert each is not None
        is_parent = following and following.key.startswith(f"{each.key}/")
        if each.size_bytes or not is_parent:
            yield each.key


@contextmanager
def _errors_of(key: str | None) -> Iterator[None]:
    """Translate the errors of a request for a key, or with None those of a listing."""
    try:
        yield
    except CloudError as error:
        if error.is_missing and key:
            raise ObjectNotFound(f"no object {key}") from error
        if error.is_denied:
            raise StoreRefused(str(error)) from error
        raise
