"""Requests to a bucket of Azure or GCS. Blocking; thread-safe.

The store, the import and the feeder share this client. Its methods raise CloudError,
after the retries that `storage.retries` allows. obstore sends the requests, except
those of `gcs_requests`.
"""

import itertools
import time
from collections.abc import Awaitable, Callable, Iterator
from datetime import timedelta
from functools import partial
from http import HTTPStatus
from typing import Any, BinaryIO

from prometheus_client import CollectorRegistry

from loki_py.base.encoding.rfc3339 import unix_ns_of
from loki_py.base.time_units import NS_PER_MS, NS_PER_S
from loki_py.config.storage_schema import AzureAccount, GcsAccount
from loki_py.errors import ConfigInvalid, TruncatedData
from loki_py.storage.checksums import CHECKSUM_NAME, check_checksum, checksum_of
from loki_py.storage.cloud.azure_account import azure_factory
from loki_py.storage.cloud.gcs_account import GcsAccess
from loki_py.storage.cloud.gcs_requests import GcsRequests
from loki_py.storage.cloud.responses import BadReply, CloudError, CloudObject
from loki_py.storage.cloud.upload_watch import run_upload
from loki_py.storage.evidence import Reply, is_bucket_etag, is_object
from loki_py.storage.listings import Page, Position, whole_listing
from loki_py.storage.retries import BucketMetrics, Retries

PART_BYTES = 8 << 20
"""The part size of an upload; objects of up to two parts take a single request."""

PART_THREADS = 4
"""How many parts of one object are uploaded concurrently; each is held in memory."""

PAGE_KEYS = 1_000
"""How many objects of a listing are taken at a time."""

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
        self._silence_s = _silence_of(account).total_seconds()
        self._gcs: GcsRequests | None = None
        try:
            if isinstance(account, AzureAccount):
                clients = _clients_of(account, azure_factory(account, bucket))
            else:
                access = GcsAccess(account, self._silence_s)
                clients = _clients_of(account, access.factory(bucket))
                self._gcs = GcsRequests(access, bucket)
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

    def probe(self, folder: str) -> None:
        """List a folder once, without retries, to see whether the bucket responds."""

        def request() -> object:
            if self._gcs is None:
                return next(self._probes.list(folder or None, chunk_size=1), None)
            wanted = {"prefix": folder and f"{folder}/", "max-keys": "1"}
            return self._gcs.page(Position(), wanted)

        self._once("List", folder or "*", request, tries=1)

    def put(self, key: str, file: BinaryIO) -> None:
        """Upload a seekable file, with its checksum as metadata."""
        attributes, size = {CHECKSUM_NAME: checksum_of(file)}, file.tell()

        def start() -> Awaitable[Any]:
            file.seek(0)
            is_large = size > 2 * PART_BYTES
            upload: Awaitable[Any] = self._uploads.put_async(
                key,
                file if is_large else file.read(),
                attributes=attributes,
                use_multipart=is_large,
                chunk_size=PART_BYTES,
                max_concurrency=PART_THREADS,
            )
            return upload

        def send() -> None:
            etag = run_upload(start, self._silence_s)["e_tag"] or ""
            # obstore follows redirects, perhaps to a page that has an ETag of its own.
            if not (is_bucket_etag(etag) or self._has(key, size)):
                raise BadReply(Reply(HTTPStatus.OK, {}, f"ETag: {etag}".encode()))

        self._retried("Put", key, send)
        self._metrics.bytes.labels("Put").inc(size)

    def _has(self, key: str, size_bytes: int) -> bool:
        try:
            return self.head(key).size_bytes == size_bytes
        except CloudError:
            return False

    def head(self, key: str) -> CloudObject:
        """Return the current version of an object."""
        # GCS leaves out the Content-Length, which obstore needs, for a large object
        # with Content-Encoding: gzip. The response to a range has the size too.
        if self.is_azure:
            request = partial(self._objects.head, key)
            try:
                found = _object_of(self._retried("Head", key, request))
            except CloudError as error:
                if error.may_pass:
                    raise
            else:
                if is_bucket_etag(found.etag):
                    return found
        # Unlike that to HEAD, this response shows who sent it.
        try:
            return self.get(key, (0, 1))[1]
        except CloudError as error:
            if error.http_status != HTTPStatus.REQUESTED_RANGE_NOT_SATISFIABLE:
                raise
        return self.get(key)[1]  # it is empty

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
            start, end = response.range
            data = bytes(response.buffer())
            if not is_object(found.etag, kind := attributes.get("Content-Type", "")):
                raise BadReply(Reply(HTTPStatus.OK, {"content-type": kind}, data))
            if len(data) != end - start:
                raise TruncatedData(f"{len(data)} bytes of {end - start} arrived")
            if part is None or len(data) == found.size_bytes:
                check_checksum(data, attributes.get(CHECKSUM_NAME))
            return data, found

        data, found = self._retried("Get", key, download)
        self._metrics.bytes.labels("Get").inc(len(data))
        return data, found

    def delete(self, key: str) -> None:
        self._retried("Delete", key, partial((self._gcs or self._objects).delete, key))

    def objects(self, prefix: str) -> Iterator[CloudObject]:
        """Yield the objects whose keys start with `prefix`, in ascending order."""
        if self._gcs is not None:
            for page in self._pages(self._gcs, prefix=prefix):
                yield from (o for o in page.objects.values() if not o.key.endswith("/"))
            return
        folder, _, start = prefix.rpartition("/")
        if not start:
            yield from self._below(folder)
            return
        # obstore lists only whole folders, so find the children that match.
        folders, objects = self._children(folder)
        children = {each.key: each for each in objects}
        for key in sorted([*children, *(f"{name}/" for name in folders)]):
            if key.startswith(prefix):
                yield from [children[key]] if key in children else self._below(key[:-1])

    def folders(self, prefix: str) -> set[str]:
        """Return the names of the folders in `prefix`; see `ObjectStore.folders`."""
        if self._gcs is None:
            paths, _ = self._children(prefix.removesuffix("/"))
        else:
            pages = self._pages(self._gcs, prefix=prefix, delimiter="/")
            paths = [path.removesuffix("/") for page in pages for path in page.folders]
        return {path.rpartition("/")[2] for path in paths}

    def _pages(self, gcs: GcsRequests, **wanted: str) -> Iterator[Page[CloudObject]]:
        what = f"{wanted['prefix']}*"
        wanted["max-keys"] = str(PAGE_KEYS)

        def request(position: Position) -> Page[CloudObject]:
            return self._retried("List", what, partial(gcs.page, position, wanted))

        return whole_listing(request, f"{self._address}: List of {what}")

    def _children(self, folder: str) -> tuple[list[str], list[CloudObject]]:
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

    def _retried[T](self, operation: str, key: str, request: Callable[[], T]) -> T:
        for tries in itertools.count(1):
            try:
                return self._once(operation, key, request, tries=tries)
            except CloudError as error:
                pause_s = (
                    self.retries.pause_s(operation, tries) if error.may_pass else None
                )
                if pause_s is None:
                    raise
                time.sleep(pause_s)
        raise AssertionError

    def _once[T](
        self, operation: str, key: str, request: Callable[[], T], *, tries: int
    ) -> T:
        from obstore.exceptions import BaseError  # noqa: PLC0415  # optional

        start_ns, status = time.monotonic_ns(), 0
        try:
            self.retries.check_may_send()
            result, status = request(), 200
        except (BadReply, BaseError, OSError, TruncatedData, ValueError) as cause:
            error = CloudError(
                f"{self._address}: {operation} of {key}",
                cause,
                tries=tries,
                is_head=operation == "Head",
            )
            status = error.http_status
            raise error from None  # the cause's text may have a signature
        finally:
            duration_ns = time.monotonic_ns() - start_ns
            self.retries.note_outcome(
                operation, status=status, tries=tries, duration_ns=duration_ns
            )
        return result


def _clients_of(
    account: AzureAccount | GcsAccount, new: Callable[..., Any]
) -> list[Any]:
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
    # Without this header, GCS unpacks objects that have Content-Encoding: gzip, and
    # ignores ranges.
    headers = {} if isinstance(account, AzureAccount) else {"accept-encoding": "gzip"}
    backoff = account.backoff
    retries = {
        "max_retries": min(backoff.retries_max, PAGE_RETRIES_MAX),
        "retry_timeout": timedelta(seconds=PAGE_RETRY_S_MAX),
        "backoff": {
            # obstore needs a first pause above 0.
            "init_backoff": _delta_of(max(backoff.min_ns, NS_PER_MS)),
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
