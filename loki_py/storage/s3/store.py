"""Objects in an S3 bucket, or on a server that speaks S3's protocol.

boto3 does the work: it signs requests, retries them and uploads large objects in parts.
`_Retries` decides when to retry; `ranges` is a shortcut for range reads. Importing
this module imports boto3, which costs time and memory, so only code that uses S3
imports it. Does I/O.

A stored object is immediately visible to every operation. A put whose response was lost
is retried, which is harmless because keys are unique.
"""

import base64
import hashlib
import itertools
import time
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from contextvars import ContextVar, copy_context
from functools import partial
from pathlib import Path
from typing import Any

from boto3.s3.transfer import TransferConfig
from botocore.exceptions import ClientError, ParamValidationError
from prometheus_client import CollectorRegistry

from loki_py.base.encoding.checksum import crc32c
from loki_py.base.runtime.logs import logger_of
from loki_py.config.storage_schema import (
    S3Config,
    S3SseConfig,
    StorageConfig,
)
from loki_py.errors import ObjectNotFound, TruncatedData, Unavailable
from loki_py.storage.abc import Bucket, StoreRefused, check_key, check_prefix, is_key
from loki_py.storage.checksums import CHECKSUM_NAME, check_checksum, checksum_of, opened
from loki_py.storage.listings import whole_listing
from loki_py.storage.ranges import TAIL_BYTES, RangeInput
from loki_py.storage.retries import BucketMetrics, Retries
from loki_py.storage.s3.client import (
    NO_RESPONSE,
    code_of,
    head_of,
    new_client,
    page_of,
    read_body,
    status_of,
)
from loki_py.storage.s3.codes import (
    FOREIGN_CODE,
    MISSING_CODES,
    NOT_IMPLEMENTED,
    is_busy,
)
from loki_py.storage.s3.ranges import URL_VALID_S, RangeBusy, RangeClient, SignedUrl
from loki_py.storage.s3.uploads import UploadSender

PART_BYTES = 8 * 1024 * 1024
"""Part size of a multipart upload; S3 requires at least 5 MiB."""

WHOLE_PARTS_MAX = 2
"""Objects larger than this many parts use a multipart upload."""

PART_THREADS = 4
"""How many parts of one object are uploaded concurrently; each is held in memory."""

LIST_KEYS_MAX = 1_000
"""Keys requested per listing page; this is S3's maximum."""

_REFUSED = frozenset(
    {"AccessDenied", "InvalidAccessKeyId", "NoSuchBucket", "SignatureDoesNotMatch"}
)
_OF_ONE_OBJECT = frozenset({"S3.DeleteObject", "S3.GetObject", "S3.HeadObject"})

_tries_before = ContextVar("tries_before", default=0)
"""How often the current request was sent before boto3 got it."""

log = logger_of("s3")


class S3Store:
    """A `Bucket` backed by S3.

    Args:
        prefix: the folder that has all objects; empty or ending in a slash.
    """

    has_slow_reads = True

    def __init__(
        self,
        config: S3Config,
        metrics: BucketMetrics,
        *,
        prefix: str = "",
        part_bytes: int = PART_BYTES,
    ) -> None:
        assert config.bucket
        self._config = config
        self._prefix = prefix
        self._metrics = metrics
        self._retries = _Retries(config.backoff, metrics)
        self._ranges: RangeClient | None = None
        self._transfer = TransferConfig(
            multipart_threshold=WHOLE_PARTS_MAX * part_bytes + 1,
            multipart_chunksize=part_bytes,
            max_concurrency=PART_THREADS,
            preferred_transfer_client="classic",
        )
        self._checksum: str = config.put_checksum
        self._client: Any = None
        self._uploads: UploadSender | None = None
        self.was_reachable = False

    def start(self) -> None:
        """Create the client, and check once that the bucket exists.

        If the bucket is only unreachable or busy, we log that and continue, because the
        local disk can be written and read without the bucket.

        Raises: StoreRefused if the bucket does not exist or access is denied.
        """
        self._client = new_client(self._config)
        self._ranges = RangeClient(self._config, self._retries)
        self._uploads = UploadSender(self._config, self._client)
        events = self._client.meta.events
        for operation in ("PutObject", "UploadPart"):
            events.register(f"provide-client-params.s3.{operation}", self._add_checksum)
            events.register(f"before-send.s3.{operation}", self._uploads.send)
        try:
            with _errors_of("S3.List", self._config.bucket):
                self._client.list_objects_v2(
                    Bucket=self._config.bucket, Prefix=self._prefix, MaxKeys=1
                )
            self.was_reachable = True
        except StoreRefused:
            raise
        except Unavailable as error:
            self._retries.is_unresponsive = not code_of(error.__cause__)
            log.warning("bucket does not respond", error=str(error))
        events.register("request-created.s3", self._retries.note_sent)
        events.register("needs-retry.s3", self._retries.note_response)

    @property
    def is_unresponsive(self) -> bool:
        return self._retries.is_unresponsive

    def fail_fast_if_unresponsive(self) -> None:
        self._retries.gives_up = True

    def close(self) -> None:
        for client in filter(None, (self._client, self._ranges, self._uploads)):
            client.close()

    def put(self, key: str, source: bytes | Path) -> None:
        """Upload an object with its checksum; large objects use a multipart upload.

        If the server rejects CRC-32C headers, this and later uploads use MD5, which
        every server supports.
        """
        check_key(key)
        checksum = self._checksum
        try:
            self._put(key, source, checksum)
        except Unavailable as error:
            if checksum != "crc32c" or not _refuses_checksum(error.__cause__):
                raise
            log.warning(
                "the server refuses CRC-32C, uploads are checked by MD5; "
                "common.storage.s3.put_checksum: md5 tries nothing else",
                error=str(error),
            )
            self._checksum = "md5"
            self._put(key, source, "md5")

    def _put(self, key: str, source: bytes | Path, checksum: str) -> None:
        extra: dict[str, Any] = dict(encryption_of(self._config.sse))
        if self._config.storage_class not in {"", "STANDARD"}:
            extra["StorageClass"] = self._config.storage_class
        if checksum == "crc32c":
            extra["ChecksumAlgorithm"] = "CRC32C"
        with _errors_of("S3.PutObject", key), opened(source) as file:
            extra["Metadata"] = {CHECKSUM_NAME: checksum_of(file)}
            size = file.tell()
            file.seek(0)
            try:
                self._client.upload_fileobj(
                    file, **self._location(key), ExtraArgs=extra, Config=self._transfer
                )
            except ClientError as error:
                # The upload may have completed, and only its response was lost.
                if code_of(error) != "NoSuchUpload" or not self._has(key, size):
                    raise

    def _has(self, key: str, size: int) -> bool:
        try:
            return self.size(key) == size
        except ObjectNotFound:
            return False

    def _add_checksum(self, params: dict[str, Any], model: Any, **_: object) -> None:
        """Add the checksum header with which the server verifies the upload."""
        data = params["Body"] = params["Body"].read()
        if self._checksum == "crc32c":
            params["ChecksumCRC32C"] = _base64_of(crc32c(data).to_bytes(4, "big"))
        elif self._checksum == "md5":
            digest = hashlib.md5(data, usedforsecurity=False).digest()
            params["ContentMD5"] = _base64_of(digest)
        self._metrics.bytes.labels(f"S3.{model.name}").inc(len(data))

    def get(self, key: str) -> bytes:
        """Return the object; its checksum is checked if the server stored it."""
        check_key(key)
        with self._reading("S3.GetObject", key):
            return self._get(key)[0]

    def open_input(self, key: str, tail_bytes: int = 0) -> RangeInput:
        """Open the object for range reads, and prefetch its tail."""
        check_key(key)
        with self._reading("S3.GetObject", key):
            size, tail = self._tail(key, max(tail_bytes, TAIL_BYTES))
        held = size - len(tail), tail
        fetch = partial(self._quick_range, key, SignedUrl(partial(self._url_of, key)))
        return RangeInput(fetch, size=size, held=held)

    def list(self, prefix: str) -> Iterator[str]:
        keys = self._listed(prefix, MaxKeys=LIST_KEYS_MAX)
        return (key for key in keys if key.startswith(prefix) and is_key(key))

    def folders(self, prefix: str) -> Iterator[str]:
        """Yield the folders, even if the server ignores the delimiter."""
        keys = self._listed(prefix, Delimiter="/")
        below = (key.removeprefix(prefix).partition("/") for key in keys)
        yield from sorted(
            {name for name, slash, _ in below if slash and is_key(prefix + name)}
        )

    def _listed(self, prefix: str, **options: Any) -> Iterator[str]:
        """Yield the common prefixes and the keys of a listing, a request per page."""
        check_prefix(prefix)
        own = self._prefix
        options |= {"Bucket": self._config.bucket, "Prefix": own + prefix}
        request = partial(page_of, self._client, **options)
        with _errors_of("S3.List", f"{prefix}*"):
            for page in whole_listing(request, f"s3: S3.List of {prefix}*"):
                keys = [*page.folders, *page.objects]
                yield from (key[len(own) :] for key in keys if key.startswith(own))

    def delete(self, key: str) -> None:
        check_key(key)
        # S3 itself does not report a missing key, but some compatible servers do.
        with suppress(ObjectNotFound), _errors_of("S3.DeleteObject", key):
            self._client.delete_object(**self._location(key))

    def size(self, key: str) -> int:
        check_key(key)
        with self._reading("S3.HeadObject", key):
            head = head_of(self._client, self._location(key))
            if "ContentLength" not in head:  # some gateways drop it
                return _size_of(*self._get(key, Range="bytes=0-0"))
            return int(head["ContentLength"])

    @contextmanager
    def _reading(self, operation: str, key: str) -> Iterator[None]:
        """Like `_errors_of`; a denied key is missing if a listing confirms that.

        Servers deny a missing key to those who may list only a part of the bucket.
        """
        try:
            with _errors_of(operation, key):
                yield
        except StoreRefused as refused:
            if code_of(refused.__cause__) == "AccessDenied":
                with suppress(StoreRefused):
                    if key not in self.list(key):
                        raise ObjectNotFound(f"no object {key}") from refused
            raise

    def _location(self, key: str) -> Mapping[str, str]:
        return {"Bucket": self._config.bucket, "Key": self._prefix + key}

    def _get(self, key: str, **wanted: str) -> tuple[bytes, Mapping[str, Any]]:
        """Return the complete body of a GET, and the response.

        Truncated responses are retried here, because boto3 does not retry them.
        """
        for tries in itertools.count(1):
            response = self._client.get_object(**self._location(key), **wanted)
            try:
                data = read_body(response)
                if len(data) == _size_of(data, response):
                    check_checksum(
                        data, response.get("Metadata", {}).get(CHECKSUM_NAME)
                    )
            except NO_RESPONSE as error:
                pause_s = self._retries.pause_s("S3.GetObject", tries)
                if pause_s is None:
                    error.add_note(f"tried {tries} times")
                    raise
                time.sleep(pause_s)
            else:
                break
        self._metrics.bytes.labels("S3.GetObject").inc(len(data))
        return data, response

    def _url_of(self, key: str) -> str:
        with _errors_of("S3.GetObject", key):
            sign = self._client.generate_presigned_url
            return str(sign("get_object", dict(self._location(key)), URL_VALID_S))

    def _quick_range(self, key: str, url: SignedUrl, offset: int, length: int) -> bytes:
        assert self._ranges is not None
        try:
            data = self._ranges.get(url, offset, length)
        except RangeBusy as busy:
            if (pause_s := self._retries.pause_s("S3.GetObject", 1)) is None:
                raise Unavailable(
                    f"s3: S3.GetObject of {key}: {busy}; tried 1 times"
                ) from None
            time.sleep(pause_s)
            retry = copy_context()
            retry.run(_tries_before.set, 1)
            return retry.run(self._range, key, offset, length)
        if data is None:
            return self._range(key, offset, length)
        self._metrics.bytes.labels("S3.GetObject").inc(length)
        return data

    def _range(self, key: str, offset: int, length: int) -> bytes:
        end = offset + length
        with self._reading("S3.GetObject", key):
            data, response = self._get(key, Range=f"bytes={offset}-{end - 1}")
            sent = response.get("ContentRange")
            if sent and not sent.startswith(f"bytes {offset}-"):
                raise TruncatedData(f"{sent} arrived, not the bytes from {offset}")
        # A server without range support sends the whole object.
        return data if sent else data[offset:end]

    def _tail(self, key: str, length: int) -> tuple[int, bytes]:
        """Return the object's size and its last `length` bytes."""
        try:
            data, response = self._get(key, Range=f"bytes=-{length}")
        except ClientError as error:
            if code_of(error) != "InvalidRange":
                raise
        else:
            return _size_of(data, response), data
        # The object is empty, or the server rejects ranges longer than the object.
        size = self.size(key)
        length = min(size, length)
        return size, self._range(key, size - length, length) if size else b""


def new_buckets(
    places: Sequence[StorageConfig], registry: CollectorRegistry
) -> Sequence[Bucket]:
    """Return a client for each storage config; see `storage.buckets`."""
    metrics = BucketMetrics(registry, "s3")
    return [S3Store(each.s3, metrics, prefix=each.prefix) for each in places]


class _Retries(Retries):
    """Decides which requests boto3 retries, and when.

    boto3 has its own retry rules, but their backoff is not configurable.
    """

    def note_sent(self, request: Any, **_: object) -> None:
        """Handle botocore's `request-created` event."""
        self.check_may_send()
        request.context["sent_ns"] = time.monotonic_ns()

    def note_response(
        self,
        operation: Any,
        attempts: int,
        request_dict: Mapping[str, Any],
        response: tuple[Any, dict[str, Any]] | None,
        caught_exception: Exception | None,
        **_: object,
    ) -> float | None:
        """Return the seconds to wait before a retry; None for no retry.

        Handles botocore's `needs-retry` event, which fires for every response.
        """
        name = "List" if operation.name.startswith("ListObjects") else operation.name
        parsed = {} if response is None else response[1]
        status = parsed.get("ResponseMetadata", {}).get("HTTPStatusCode", 0)
        code = parsed.get("Error", {}).get("Code", "")
        attempts += _tries_before.get()
        duration_ns = time.monotonic_ns() - request_dict["context"]["sent_ns"]
        self.note_outcome(
            f"S3.{name}", status=status, tries=attempts, duration_ns=duration_ns
        )
        if 0 < status < 300:
            return None
        parsed["Tries"] = attempts  # for the message of the error
        pause_s = None
        if is_busy(status, code):
            pause_s = self.pause_s(f"S3.{name}", attempts)
        if pause_s is None and caught_exception is not None:
            caught_exception.add_note(f"tried {attempts} times")
        return pause_s


def encryption_of(sse: S3SseConfig) -> Mapping[str, str]:
    """Return the parameters of an upload for server-side encryption."""
    if not sse.type:
        return {}
    if sse.type == "SSE-S3":
        return {"ServerSideEncryption": "AES256"}
    wanted = {"ServerSideEncryption": "aws:kms"}
    if sse.kms_key_id:
        wanted["SSEKMSKeyId"] = sse.kms_key_id
    if sse.kms_encryption_context:
        wanted["SSEKMSEncryptionContext"] = _base64_of(
            sse.kms_encryption_context.encode()
        )
    return wanted


@contextmanager
def _errors_of(operation: str, key: str) -> Iterator[None]:
    """Translate boto3 errors into ObjectNotFound or Unavailable."""
    try:
        yield
    except (ClientError, *NO_RESPONSE) as error:
        if code_of(error) in MISSING_CODES and operation in _OF_ONE_OBJECT:
            raise ObjectNotFound(f"no object {key}") from error
        is_invalid = isinstance(error, ParamValidationError)  # the bucket's name
        kind = StoreRefused if is_invalid or code_of(error) in _REFUSED else Unavailable
        raise kind(f"s3: {operation} of {key}: {_message_of(error)}") from error


def _message_of(error: Exception) -> str:
    if not isinstance(error, ClientError):
        return "; ".join([*str(error).split("\n"), *getattr(error, "__notes__", ())])
    message = error.response.get("Error", {}).get("Message") or "no message"
    if code_of(error) != FOREIGN_CODE:
        message = f"{status_of(error)} {code_of(error)}: {message}"
    return f"{message}; tried {error.response.get('Tries', 1)} times"


def _refuses_checksum(error: BaseException | None) -> bool:
    """Return whether the error means that the server rejects checksum headers.

    Backblaze B2 names the header in its error; others respond with `NotImplemented`.
    """
    if code_of(error) == NOT_IMPLEMENTED:
        return True
    is_invalid = code_of(error) in {"InvalidArgument", "InvalidRequest"}
    return is_invalid and "checksum" in str(error).lower()


def _size_of(data: bytes, response: Mapping[str, Any]) -> int:
    """Return the size of the whole object, even if the response is for a range."""
    ranged = str(response.get("ContentRange", ""))
    total = ranged.rpartition("/")[2]
    return int(total) if total.isdecimal() else len(data)


def _base64_of(data: bytes) -> str:
    return base64.b64encode(data).decode()
