"""`common.storage` and `chunk_store_config`: the object store and its caches."""

import json
import re
from typing import Annotated, ClassVar, Literal, Self

from pydantic import AfterValidator, Field, SecretStr, model_validator

from loki_py.config.sections import (
    Count,
    DurationNs,
    PositiveNs,
    Secret,
    Section,
    SizeBytes,
)
from loki_py.config.units import MIB, NS_PER_S

MS_NS = 1_000_000
PREFIX_BYTES_MAX = 255
_NOT_IN_PREFIXES = re.compile(r"\\|//|(^|/)\.")


class FilesystemConfig(Section):
    """`common.storage.filesystem`: objects in a directory."""

    chunks_directory: str = ""


class BucketConfig(Section):
    """The base of the settings of remote stores; a store is used if `bucket` is set.

    Attributes:
        scheme: the store's URL scheme, which is also its key in
            `storage.buckets.BUCKETS`.
    """

    scheme: ClassVar[str]
    bucket: str = ""


class S3HttpConfig(Section):
    """`common.storage.s3.http_config`: connections to S3.

    Attributes:
        connect_ns_max: the longest time to connect.
        silence_ns_max: the longest time without data; then the request is retried.
        connections_max: connections that are kept open.
        ca_file: certificates to trust instead of the system's.
    """

    connect_ns_max: PositiveNs = Field(5 * NS_PER_S, alias="dial_timeout")
    silence_ns_max: PositiveNs = Field(15 * NS_PER_S, alias="response_header_timeout")
    connections_max: Count = Field(64, alias="max_connections")
    insecure_skip_verify: bool = False
    ca_file: str = ""


class S3BackoffConfig(Section):
    """`common.storage.s3.backoff_config`: retries of requests."""

    min_ns: DurationNs = Field(100 * MS_NS, alias="min_period")
    max_ns: DurationNs = Field(3 * NS_PER_S, alias="max_period")
    retries_max: int = Field(5, alias="max_retries", ge=0)


class S3SseConfig(Section):
    """`common.storage.s3.sse`: encryption by the server."""

    type: Literal["", "SSE-S3", "SSE-KMS"] = ""
    kms_key_id: str = ""
    kms_encryption_context: str = ""

    @model_validator(mode="after")
    def _check_kms(self) -> Self:
        if self.type != "SSE-KMS" and (self.kms_key_id or self.kms_encryption_context):
            raise ValueError("kms_key_id and kms_encryption_context need type SSE-KMS")
        if self.kms_encryption_context:
            try:
                context = json.loads(self.kms_encryption_context)
            except ValueError as error:
                raise ValueError(f"kms_encryption_context: {error}") from None
            if not isinstance(context, dict):
                raise ValueError("kms_encryption_context is not a JSON object")
        return self


class S3Config(BucketConfig):
    """`common.storage.s3`: objects in a bucket; used if a bucket is set.

    Attributes:
        endpoint: `host`, `host:port` or a URL; empty means AWS.
        insecure: use HTTP if `endpoint` is not a URL.
        access_key_id, secret_access_key, session_token: credentials; if empty, those of
            the environment, of AWS's files or of the machine's role are used.
        force_path_style: put the bucket into the path, not into the host name.
        put_checksum: the checksum that the server verifies for uploads.
        storage_class: the class of new objects; empty means the bucket's default.
    """

    scheme = "s3"
    bucket: str = Field("", alias="bucketnames")
    endpoint: str = ""
    region: str = ""
    access_key_id: str = ""
    secret_access_key: Secret = SecretStr("")
    session_token: Secret = SecretStr("")
    force_path_style: bool = Field(default=False, alias="s3forcepathstyle")
    insecure: bool = False
    put_checksum: Literal["crc32c", "md5", "none"] = "crc32c"
    storage_class: str = ""
    sse: S3SseConfig = S3SseConfig.model_construct()
    http: S3HttpConfig = Field(S3HttpConfig.model_construct(), alias="http_config")
    backoff: S3BackoffConfig = Field(
        S3BackoffConfig.model_construct(), alias="backoff_config"
    )

    @model_validator(mode="after")
    def _check(self) -> Self:
        if "," in self.bucket:
            raise ValueError("bucketnames is one bucket, without commas")
        if self.storage_class in {"GLACIER", "DEEP_ARCHIVE"}:
            raise ValueError(f"storage_class {self.storage_class} cannot be queried")
        if bool(self.access_key_id) != bool(self.secret_access_key.get_secret_value()):
            raise ValueError("access_key_id and secret_access_key must be set together")
        return self


def _check_prefix(text: str) -> str:
    folder = text.strip("/")
    if not folder:
        return ""
    is_valid = folder.isprintable() and not _NOT_IN_PREFIXES.search(folder)
    if not is_valid or len(folder.encode()) > PREFIX_BYTES_MAX:
        raise ValueError(
            f"not a path of up to {PREFIX_BYTES_MAX} bytes without backslashes, empty "
            "parts, or parts that start with a dot"
        )
    return f"{folder}/"


class StorageConfig(Section):
    """`common.storage`: the store for flushed data.

    Attributes:
        prefix: the folder, in the bucket or directory, that has all our objects; empty
            or ending in a slash.
        former: set by the loader, not by users. Earlier versions ignored Loki's
            prefixes and named stores; this is where they stored the objects of this
            configuration. None if the location is unchanged.
    """

    prefix: Annotated[str, AfterValidator(_check_prefix)] = ""
    former: "StorageConfig | None" = Field(None, exclude=True)
    filesystem: FilesystemConfig = FilesystemConfig.model_construct()
    s3: S3Config = S3Config.model_construct()

    @property
    def remote(self) -> BucketConfig | None:
        """The settings of the remote store in use; None for a filesystem store."""
        return next(iter(self._buckets().values()), None)

    def _buckets(self) -> dict[str, BucketConfig]:
        """Return the sections that have a bucket set, keyed like `s3.bucketnames`."""
        return {
            f"{name}.{type(section).model_fields['bucket'].alias or 'bucket'}": section
            for name, section in self
            if isinstance(section, BucketConfig) and section.bucket
        }

    @model_validator(mode="after")
    def _check_one(self) -> Self:
        keys = [*self._buckets()]
        if self.filesystem.chunks_directory:
            keys.append("filesystem.chunks_directory")
        if len(keys) > 1:
            raise ValueError(f"{' and '.join(keys)} are mutually exclusive")
        return self


class MemcachedConfig(Section):
    """`…chunk_cache_config.memcached_client`: memcached servers; none by default.

    Attributes:
        host: a DNS name; every address that it resolves to is a server.
        service: the port of `host`, as a number or as a name in /etc/services;
            `memcached` always means 11211.
        addresses: `host:port`, separated by commas; `dns+host:port` stands for
            every address that the host resolves to.
        call_ns_max: how long a query waits for a response.
        connections_max: connections and threads that stay open.
        resolve_ns: how long resolved addresses are cached.
        value_bytes_max: larger values are not stored (memcached's own `-I`).
    """

    host: str = ""
    service: str = "memcached"
    addresses: str = ""
    call_ns_max: PositiveNs = Field(100 * MS_NS, alias="timeout")
    connections_max: Count = Field(16, alias="max_idle_conns")
    resolve_ns: DurationNs = Field(60 * NS_PER_S, alias="update_interval")
    value_bytes_max: SizeBytes = Field(1 * MIB, alias="max_item_size")

    @property
    def is_enabled(self) -> bool:
        return bool(self.host or self.addresses)

    @model_validator(mode="after")
    def _check(self) -> Self:
        for number, address in enumerate(self.addresses.split(",")):
            if not address:
                continue
            host, _, port = address.strip().removeprefix("dns+").rpartition(":")
            if not host or "/" in host or not port.isdecimal():
                raise ValueError(f"addresses.{number} is not host:port")
        return self


class EmbeddedCacheConfig(Section):
    """`…chunk_cache_config.embedded_cache`: a cache in the memory of this process."""

    enabled: bool = False
    mib_max: Count = Field(100, alias="max_size_mb")


class CacheConfig(Section):
    """`chunk_store_config.chunk_cache_config`: caches in front of S3."""

    memcached: MemcachedConfig = Field(
        MemcachedConfig.model_construct(), alias="memcached_client"
    )
    embedded: EmbeddedCacheConfig = Field(
        EmbeddedCacheConfig.model_construct(), alias="embedded_cache"
    )


class ChunkStoreConfig(Section):
    """`chunk_store_config`: how flushed data is read."""

    cache: CacheConfig = Field(
        CacheConfig.model_construct(), alias="chunk_cache_config"
    )
