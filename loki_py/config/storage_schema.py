"""`common.storage`: the object store."""

import json
import re
from collections.abc import Mapping
from typing import Annotated, ClassVar, Literal, Self

from pydantic import AfterValidator, Field, SecretStr, model_validator

from loki_py.base.time_units import NS_PER_MS, NS_PER_S
from loki_py.config.azure import (
    CLOUDS,
    AzureCloud,
    AzureConnection,
    parse_connection_string,
)
from loki_py.config.sections import (
    Count,
    DurationNs,
    PositiveNs,
    Secret,
    Section,
)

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

    @property
    def address(self) -> str:
        """The bucket as users name it."""
        return f"{self.scheme}://{self.bucket}"

    def engine_url(self, _environment: Mapping[str, str], /) -> str:
        """Return the bucket's URL in the form that query engines understand."""
        return self.address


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


class BackoffConfig(Section):
    """Retries of requests to a bucket, as in `common.storage.s3.backoff_config`."""

    min_ns: DurationNs = Field(100 * NS_PER_MS, alias="min_period")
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


LASTING_CLASSES = frozenset(
    {"STANDARD_IA", "ONEZONE_IA", "GLACIER_IR", "NEARLINE", "COLDLINE", "ARCHIVE"}
)
"""The storage classes in which an object is billed for at least 30 days."""


class S3Config(BucketConfig):
    """`common.storage.s3`: objects in a bucket; used if a bucket is set.

    Attributes:
        endpoint: `host`, `host:port` or a URL; empty means AWS.
        insecure: use HTTP if `endpoint` is not a URL.
        access_key_id, secret_access_key, session_token: credentials; if empty, those of
            the environment, of AWS's files or of the machine's role are used.
        force_path_style: put the bucket into the path, not into the host name.
        put_checksum: the checksum that the server verifies for uploads.
        storage_class: the class of new objects; empty means the bucket's default. One
            of `LASTING_CLASSES` is only for the packs that no merge will replace soon.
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
    backoff: BackoffConfig = Field(
        BackoffConfig.model_construct(), alias="backoff_config"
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


class AzureAccount(Section):
    """How to reach and sign in to a storage account of Azure.

    Attributes:
        connection_string: has the account, the endpoint, and a key or a signature.
        endpoint_suffix: follows the account's name in the host name.
        user_assigned_id: the client id of a managed identity.
        silence_ns_max: the longest time without data; then the request is retried.
    """

    environment: AzureCloud = "AzureGlobal"
    account_name: str = ""
    account_key: Secret = SecretStr("")
    connection_string: Secret = SecretStr("")
    endpoint_suffix: str = ""
    active_directory_endpoint: str = ""
    use_managed_identity: bool = False
    user_assigned_id: str = ""
    use_federated_token: bool = False
    use_service_principal: bool = False
    client_id: str = ""
    client_secret: Secret = SecretStr("")
    tenant_id: str = ""
    silence_ns_max: PositiveNs = Field(30 * NS_PER_S, alias="request_timeout")
    retries_max: int = Field(5, alias="max_retries", ge=0)
    pause_ns_min: DurationNs = Field(100 * NS_PER_MS, alias="min_retry_delay")
    pause_ns_max: DurationNs = Field(3 * NS_PER_S, alias="max_retry_delay")

    @property
    def backoff(self) -> BackoffConfig:
        return BackoffConfig.model_construct(
            min_ns=self.pause_ns_min,
            max_ns=self.pause_ns_max,
            retries_max=self.retries_max,
        )

    def connection(self, environment: Mapping[str, str]) -> AzureConnection:
        """Return the account that these keys name, or else the environment variables.

        Raises: ValueError.
        """
        text, name = self.connection_string.get_secret_value(), self.account_name
        if not (text or name):
            text = environment.get("AZURE_STORAGE_CONNECTION_STRING", "")
        if text:
            return parse_connection_string(text)
        name = name or environment.get("AZURE_STORAGE_ACCOUNT_NAME", "")
        if not (name := name or environment.get("AZURE_STORAGE_ACCOUNT", "")):
            raise ValueError(
                "no storage account: set account_name or connection_string, or the "
                "variable AZURE_STORAGE_ACCOUNT or AZURE_STORAGE_CONNECTION_STRING"
            )
        suffix = self.endpoint_suffix or CLOUDS[self.environment].blob_suffix
        key = self.account_key.get_secret_value()
        endpoint = f"https://{name}.{suffix}"
        if not self.endpoint_suffix:
            endpoint = environment.get("AZURE_STORAGE_ENDPOINT") or endpoint
        return AzureConnection(name, endpoint, key)

    @model_validator(mode="after")
    def _check_account(self) -> Self:
        if text := self.connection_string.get_secret_value():
            parse_connection_string(text)
        secret = self.client_secret.get_secret_value()
        if self.use_service_principal and not all(
            [self.client_id, self.tenant_id, secret]
        ):
            raise ValueError(
                "use_service_principal needs client_id, client_secret and tenant_id"
            )
        return self


class AzureConfig(BucketConfig, AzureAccount):
    """`common.storage.azure`: objects in a container of Azure Blob Storage."""

    scheme = "az"
    bucket: str = Field("", alias="container_name")

    def engine_url(self, environment: Mapping[str, str], /) -> str:
        """Return an `abfss://` URL, because Iceberg's libraries do not know `az://`."""
        return self.connection(environment).abfs_url(self.bucket)


class GcsAccount(Section):
    """How to reach and sign in to Google Cloud Storage.

    Attributes:
        service_account: the JSON of a key or of other credentials; if empty, Google's
            application default credentials are used.
        endpoint: the URL of the XML API; empty means Google's.
        silence_ns_max: the longest time without data; 0 means the default.
    """

    service_account: Secret = SecretStr("")
    endpoint: str = ""
    silence_ns_max: DurationNs = Field(30 * NS_PER_S, alias="request_timeout")
    retries_max: int = Field(5, alias="max_retries", ge=0)

    @property
    def backoff(self) -> BackoffConfig:
        return BackoffConfig.model_construct(retries_max=self.retries_max)

    @model_validator(mode="after")
    def _check_account(self) -> Self:
        try:
            found = json.loads(self.service_account.get_secret_value() or "{}")
        except ValueError:
            found = None
        if not isinstance(found, dict):
            raise ValueError(  # noqa: TRY004  # user input
                "service_account is not a JSON object; for a file, set the variable "
                "GOOGLE_APPLICATION_CREDENTIALS instead"
            )
        return self


class GcsConfig(BucketConfig, GcsAccount):
    """`common.storage.gcs`: objects in a bucket of Google Cloud Storage."""

    scheme = "gs"
    bucket: str = Field("", alias="bucket_name")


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
    former: StorageConfig | None = Field(None, exclude=True)
    filesystem: FilesystemConfig = FilesystemConfig.model_construct()
    s3: S3Config = S3Config.model_construct()
    azure: AzureConfig = AzureConfig.model_construct()
    gcs: GcsConfig = GcsConfig.model_construct()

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
