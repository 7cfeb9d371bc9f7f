"""Requests to a bucket of Azure or GCS, through obstore. Blocking; thread-safe.

The store, the import and the feeder share this client. Its methods raise CloudError,
after the retries that `storage.retries` allows.
"""

import itertools
import time
from collections.abc import Awaitable, Callable, Iterator
from dataclasses import dataclass
from datetime import timedelta
from functools import partial
from http import HTTPStatus
from typing import Any, BinaryIO, TypeVar

from prometheus_client import CollectorRegistry

from loki_py.config.storage_schema import AzureAccount, GcsAccount
from loki_py.config.units import NS_PER_S, unix_ns_of
from loki_py.errors import ConfigInvalid, TruncatedData
from loki_py.storage.azure_account import azure_factory
from loki_py.storage.checksums import CHECKSUM_NAME, check_checksum, checksum_of
from loki_py.storage.cloud_errors import CloudError
from loki_py.storage.gcs_account import gcs_factory
from loki_py.storage.retries import BucketMetrics, Retries, is_transient
from loki_py.storage.upload_watch import run_upload

T = TypeVar("T")

PART_BYTES = 8 << 20
"""The part size of an upload; objects of up to two parts take a single request."""

PART_THREADS = 4
"""How many parts of one object are uploaded concurrently; each is held in memory."""

PAGE_KEYS = 1_000
"""How many objects of a listing are taken from obstore at a time."""

REQUEST_S_MAX = 3_600
"""The longest time for a request that keeps making progress."""

PAGE_RETRIES_MAX = 2
PAGE_RETRY_S_MAX = 10
"""obstore retries a page of a listing this often, and within this time."""

SILENCE_NS = 30 * NS_PER_S

DEFAULT_ACCOUNTS: dict[str, AzureAccount | GcsAccount] = {
    "az": AzureAccount.model_construct(),
    "gs": GcsAccount.model_construct(),
}
"""For each scheme, the settings that take everything from the environment."""


@dataclass(frozen=True, slots=True)
class CloudObject:
    """One version of an object; `etag` has no quotes."""

    key: str
    size_bytes: int
    modified_ns: int
    etag: str


class CloudClient:
    """A client of one bucket; creating it sends no request.

    Raises: ConfigInvalid if a library is missing, or the settings are wrong.
    """

    def __init__(
        self,
        account: AzureAccount | GcsAccount,
        bucket: str,
        metrics: BucketMetrics | None = None,
    ) -> None:
        self.is_azure = isinstance(account, AzureAccount)
        self._name = "azure" if self.is_azure else "gcs"
        self._address = f"{'az' if self.is_azure else 'gs'}://{bucket}"
        self._metrics = metrics or BucketMetrics(CollectorRegistry(), self._name)
        self.retries = Retries(account.backoff, self._metrics)
        try:
            clients = _clients_of(account, bucket)
        except ConfigInvalid:
            raise
        except Exception as error:  # noqa: BLE001  # obstore has no common base class
            reason = str(error).partition("\n")[0]
            if "Invalid Access Key" in reason:
                reason = (
                    "account_key, or AccountKey of the connection string, is not base64"
                )
            raise ConfigInvalid(f"{self._name}: {reason}") from None
        self._objects, self._uploads, self._listings, self._probes = clients
        self._silence_s = _silence_of(account).total_seconds()

    def probe(self, folder: str) -> None:
        """List a folder once, without retries, to see whether the bucket responds."""
        pages = self._probes.list(folder or None, chunk_size=1)
        self._once("List", folder or "*", partial(next, pages, None), tries=1)

    def put(self, key: str, file: BinaryIO) -> None:
        """Upload a seekable file, with its checksum as metadata."""
        attributes, size = {CHECKSUM_NAME: checksum_of(file)}, file.tell()

        def start() -> Awaitable[object]:
            file.seek(0)
            is_large = size > 2 * PART_BYTES
            upload: Awaitable[object] = self._uploads.put_async(
                key,
                file if is_large else file.read(),
                attributes=attributes,
                use_multipart=is_large,
                chunk_size=PART_BYTES,
                max_concurrency=PART_THREADS,
            )
            return upload

        self._retried("Put", key, partial(run_upload, start, self._silence_s))
        self._metrics.bytes.labels("Put").inc(size)

    def head(self, key: str) -> CloudObject:
        """Return the current version of an object."""
        if not self.is_azure:
            # obstore needs the Content-Length, which GCS leaves out for a large object
            # with Content-Encoding: gzip. The response to a range has the size too.
            try:
                return self.get(key, (0, 1))[1]
            except CloudError as error:
                if error.http_status != HTTPStatus.REQUESTED_RANGE_NOT_SATISFIABLE:
                    raise
        return _object_of(self._retried("Head", key, partial(self._objects.head, key)))

    def get(
        self, key: str, part: tuple[int, int] | int | None = None, *, etag: str = ""
    ) -> tuple[bytes, CloudObject]:
        """Return bytes of an object; if that is all of it, check its checksum.

        Args:
            part: start and end, or for GCS a count of last bytes; None is everything.
            etag: fail with the status 412 unless the object has this version.
        """
        options: dict[str, Any] = {"if_match": f'"{etag}"'} if etag else {}
        if part is not None:
            options["range"] = {"suffix": part} if isinstance(part, int) else part

        def download() -> tuple[bytes, CloudObject]:
            response = self._objects.get(key, options=options)
            found, attributes = _object_of(response.meta), response.attributes
            data = bytes(response.buffer())
            if part is None or len(data) == found.size_bytes:
                check_checksum(data, attributes.get(CHECKSUM_NAME))
            return data, found

        data, found = self._retried("Get", key, download)
        self._metrics.bytes.labels("Get").inc(len(data))
        return data, found

    def delete(self, key: str) -> None:
        self._retried("Delete", key, partial(self._objects.delete, key))

    def objects(self, prefix: str) -> Iterator[CloudObject]:
        """Yield the objects whose keys start with `prefix`, in ascending order."""
        folder, _, start = prefix.rpartition("/")
        if not start:
            yield from self._below(folder)
            return
        # obstore lists only whole folders, so find the children that match.
        folders, objects = self.children(folder)
        children = {each.key: each for each in objects}
        for key in sorted([*children, *(f"{name}/" for name in folders)]):
            if key.startswith(prefix):
                yield from [children[key]] if key in children else self._below(key[:-1])

    def children(self, folder: str) -> tuple[list[str], list[CloudObject]]:
        """Return the paths of a folder's subfolders, and its own objects."""
        request = partial(self._listings.list_with_delimiter, folder or None)
        found = self._retried("List", f"{folder}/*", request)
        return found["common_prefixes"], list(map(_object_of, found["objects"]))

    def _below(self, folder: str) -> Iterator[CloudObject]:
        def begin() -> tuple[Iterator[Any], list[Any]]:
            pages = self._listings.list(folder or None, chunk_size=PAGE_KEYS)
            return pages, _next_page(pages)

        pages, page = self._retried("List", f"{folder}/*", begin)
        yield from map(_object_of, page)
        while len(page) >= PAGE_KEYS:
            page = self._once(
                "List", f"{folder}/*", partial(_next_page, pages), tries=1
            )
            yield from map(_object_of, page)

    def _retried(self, operation: str, key: str, request: Callable[[], T]) -> T:
        for tries in itertools.count(1):
            try:
                return self._once(operation, key, request, tries=tries)
            except CloudError as error:
                may_pass = is_transient(error.http_status)
                pause_s = self.retries.pause_s(operation, tries) if may_pass else None
                if pause_s is None:
                    raise
                time.sleep(pause_s)
        raise AssertionError

    def _once(
        self, operation: str, key: str, request: Callable[[], T], *, tries: int
    ) -> T:
        from obstore.exceptions import BaseError  # noqa: PLC0415  # optional

        start_ns, status = time.monotonic_ns(), 0
        try:
            self.retries.check_may_send()
            result, status = request(), 200
        except (BaseError, OSError, TruncatedData, ValueError) as cause:
            error = CloudError(
                f"{self._address}: {operation} of {key}", cause, tries=tries
            )
            if isinstance(cause, ValueError):  # obstore refuses the key
                error.http_status = 400
            status = error.http_status
            raise error from None  # the cause's text may have a signature
        finally:
            duration_ns = time.monotonic_ns() - start_ns
            self.retries.note_outcome(
                operation, status=status, tries=tries, duration_ns=duration_ns
            )
        return result


def _clients_of(account: AzureAccount | GcsAccount, bucket: str) -> list[Any]:
    """Return obstore's clients for objects, uploads, listings, and `probe`.

    Only that for listings retries by itself, because we can restart a listing only
    before it has yielded an object.
    """
    options = {
        # The scheme of the endpoint decides; the clouds' own endpoints use TLS.
        "allow_http": True,
        "timeout": timedelta(seconds=REQUEST_S_MAX),
        "user_agent": "loki_py",
    }
    reads = options | {"read_timeout": _silence_of(account)}
    new: Callable[..., Any]
    if isinstance(account, AzureAccount):
        new, headers = azure_factory(account, bucket), {}
    else:
        # Without this header, GCS unpacks objects that have Content-Encoding: gzip,
        # and ignores ranges. Listings must lack it, as obstore cannot unpack them.
        new = gcs_factory(account, bucket, _silence_of(account))
        headers = {"accept-encoding": "gzip"}
    backoff = account.backoff
    retries = {
        "max_retries": min(backoff.retries_max, PAGE_RETRIES_MAX),
        "retry_timeout": timedelta(seconds=PAGE_RETRY_S_MAX),
        "backoff": {
            # obstore needs a first pause above 0.
            "init_backoff": _delta_of(max(backoff.min_ns, 1_000_000)),
            "max_backoff": _delta_of(backoff.max_ns),
            "base": 2,
        },
    }
    once = {"max_retries": 0}
    return [
        new(client_options=reads | {"default_headers": headers}, retry_config=once),
        new(client_options=options, retry_config=once),
        new(client_options=reads, retry_config=retries),
        new(client_options=reads, retry_config=once),
    ]


def _silence_of(account: AzureAccount | GcsAccount) -> timedelta:
    return _delta_of(account.silence_ns_max or SILENCE_NS)


def _next_page(pages: Iterator[Any]) -> list[Any]:
    """Return at least PAGE_KEYS objects; fewer only if obstore has no more."""
    found: list[Any] = []
    while len(found) < PAGE_KEYS and (more := next(pages, None)) is not None:
        found += more
    return found


def _delta_of(duration_ns: int) -> timedelta:
    return timedelta(seconds=duration_ns / NS_PER_S)


def _object_of(meta: Any) -> CloudObject:
    modified_ns = unix_ns_of(meta["last_modified"])
    etag = (meta["e_tag"] or "").strip('"')
    return CloudObject(meta["path"], meta["size"], modified_ns, etag)
