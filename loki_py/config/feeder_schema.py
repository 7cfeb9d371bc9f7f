"""`feeder`: buckets with log files, and how new files are discovered."""

import io
import re
from collections.abc import Mapping
from typing import Annotated, Literal, Self
from zoneinfo import ZoneInfo, ZoneInfoNotFoundError

import re2
from pydantic import AfterValidator, Field, SecretStr, model_validator

from loki_py.base.time_units import HOUR_NS, MINUTE_NS, NS_PER_S
from loki_py.config.sections import DurationNs, NonNegativeInt, Secret, Section
from loki_py.config.storage_schema import AzureAccount, GcsAccount, S3Config
from loki_py.errors import TenantInvalid
from loki_py.model.tenants import check_tenant

TENANT_GROUP = "tenant"
"""The named group in `key_pattern` that captures the tenant; others capture labels."""

_LABEL_NAME = re.compile(r"(?!__)[a-zA-Z_][a-zA-Z0-9_]*")


def _check_regex(text: str) -> str:
    options = re2.Options()
    options.log_errors = False
    try:
        re2.compile(text, options)
    except re2.error as error:
        why = error.args[0].decode(errors="replace")
        raise ValueError(f"not a regular expression: {why}") from None
    return text


def _check_zone(name: str) -> str:
    try:
        return name if name == "UTC" else ZoneInfo(name).key
    except ValueError, OSError, ZoneInfoNotFoundError:
        raise ValueError("not a time zone such as UTC or Europe/Berlin") from None


def _check_encoding(name: str) -> str:
    try:
        io.TextIOWrapper(io.BytesIO(), name or "utf-8")
    except LookupError:
        raise ValueError("not an encoding such as cp1252") from None
    return name


Regex = Annotated[str, AfterValidator(_check_regex)]


class FeederSource(Section):
    """An item of `feeder.sources`.

    `format` and the fields after it are the options of the command `import files`.

    Attributes:
        bucket: `az://container`, `gs://bucket`, or the name of an S3 bucket.
        key_pattern: a regex that must match the whole object key after `prefix`. Its
            named groups capture the tenant and labels. If empty, any key matches.
    """

    bucket: str = Field(pattern=r"^((az|gs)://)?[a-zA-Z0-9._-]+$")
    prefix: str = ""
    key_pattern: Regex = ""
    tenant: str = ""
    labels: Mapping[str, str] = {}
    format: Literal[
        "auto", "text", "logfmt", "json", "csv", "parquet", "otlp", "docker", "cri",
        "journal", "w3c",
    ] = "auto"  # fmt: skip
    encoding: Annotated[str, AfterValidator(_check_encoding)] = ""
    timezone: Annotated[str, AfterValidator(_check_zone)] = "UTC"
    year: int = Field(0, ge=0, le=2200)
    date_order: Literal["auto", "dmy", "mdy", "ymd"] = "auto"
    time_field: str = ""
    time_regex: Regex = ""
    time_format: str = ""
    level_field: str = ""
    message_field: str = ""
    delimiter: str = Field("", pattern=r"^([\x00-\x7f]|tab)?$")
    multiline: bool = True
    max_ratio: NonNegativeInt = 200

    @property
    def groups(self) -> frozenset[str]:
        return frozenset(re2.compile(self.key_pattern).groupindex)

    @model_validator(mode="after")
    def _check(self) -> Self:
        for name in (*self.labels, *self.groups):
            if not _LABEL_NAME.fullmatch(name):
                raise ValueError(f"{name!r} is not the name of a label")
        if self.tenant and TENANT_GROUP in self.groups:
            raise ValueError("tenant and a group `tenant` are mutually exclusive")
        try:
            check_tenant(self.tenant or TENANT_GROUP)
        except TenantInvalid as error:
            raise ValueError(str(error)) from None
        return self


class FeederS3Config(Section):
    """`feeder.s3`: the S3 service that hosts the source buckets; see `S3Config`."""

    endpoint: str = ""
    region: str = ""
    access_key_id: str = ""
    secret_access_key: Secret = SecretStr("")
    session_token: Secret = SecretStr("")
    force_path_style: bool = Field(default=False, alias="s3forcepathstyle")
    insecure: bool = False

    @model_validator(mode="after")
    def _check(self) -> Self:
        if bool(self.access_key_id) != bool(self.secret_access_key.get_secret_value()):
            raise ValueError("access_key_id and secret_access_key must be set together")
        return self

    def instead_of(self, store: S3Config) -> S3Config:
        """Return these settings combined with the HTTP settings of `store`.

        If no key of `feeder.s3` is set, return `store` unchanged.
        """
        if not any(dict(self).values()):
            return store
        return S3Config.model_construct(**dict(self), http=store.http)


class FeederSqsConfig(Section):
    """`feeder.sqs`: the SQS queue that announces new objects; none by default.

    Attributes:
        visibility_ns: how long until a message is redelivered if its feeder fails or
            dies.
    """

    queue_url: str = Field("", pattern=r"^(https?://[^/]+/.+)?$")
    visibility_ns: DurationNs = Field(
        MINUTE_NS, alias="visibility_timeout", ge=NS_PER_S, le=HOUR_NS
    )


class FeederConfig(Section):
    """`feeder`; without sources it does nothing.

    Attributes:
        list_interval_ns: the time between two listings of a source; 0 disables listing.
        concurrency: how many objects are read at the same time.
        azure, gcs: if all their keys have the defaults, those of the store are used.
    """

    sources: tuple[FeederSource, ...] = ()
    list_interval_ns: DurationNs = Field(10 * MINUTE_NS, alias="list_interval")
    concurrency: int = Field(2, ge=1, le=64)
    s3: FeederS3Config = FeederS3Config.model_construct()
    azure: AzureAccount = AzureAccount.model_construct()
    gcs: GcsAccount = GcsAccount.model_construct()
    sqs: FeederSqsConfig = FeederSqsConfig.model_construct()

    @model_validator(mode="after")
    def _check(self) -> Self:
        if self.sqs.queue_url and not self.sources:
            raise ValueError("sqs.queue_url needs sources")
        return self

    def check_tenants(self, only_tenant: str | None, *, is_required: bool) -> None:
        """Raise ValueError if entries would get no tenant, or one nobody can query.

        Args:
            only_tenant: the tenant of all requests; None with tenancy.
            is_required: whether there is no default tenant.
        """
        for number, source in enumerate(self.sources):
            has_group = TENANT_GROUP in source.groups
            if is_required and not (has_group or source.tenant):
                raise ValueError(
                    f"feeder.sources.{number} needs a tenant, or a group `tenant` in "
                    "key_pattern, because auth_enabled is true"
                )
            if only_tenant and (has_group or source.tenant not in {"", only_tenant}):
                raise ValueError(
                    f"feeder.sources.{number} names a tenant, but tenancy is off; "
                    "start with --tenants (tenants_enabled: true)"
                )
