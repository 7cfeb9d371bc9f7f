"""`ruler` and `ruler_storage`: evaluating rules, and where their results are sent."""

import re
from collections.abc import Mapping
from typing import Annotated, ClassVar, Literal, Self

from pydantic import AfterValidator, BeforeValidator, Field, SecretStr, model_validator

from loki_py.base.time_units import HOUR_NS, MINUTE_NS, NS_PER_MS, NS_PER_S
from loki_py.config.sections import (
    Count,
    DurationNs,
    PositiveNs,
    Secret,
    Section,
    StringList,
    ZeroMeans,
)
from loki_py.config.security_schema import ANY_TENANT

_URL = r"https?://([^\s/]*@)?([\w.-]+|\[[0-9a-fA-F:.]+\])(:\d{1,5})?([/?]\S*)?"

RelabelAction = Literal[
    "replace", "keep", "drop", "keepequal", "dropequal", "hashmod", "labelmap",
    "labeldrop", "labelkeep", "lowercase", "uppercase",
]  # fmt: skip


def _check_url(url: str) -> str:
    if url and not re.fullmatch(_URL, url):
        raise ValueError("expected a URL such as https://host:8080/path")
    return url


class RelabelConfig(Section):
    """A step of relabelling, as in Prometheus.

    Attributes:
        regex: an RE2 expression that must match the whole value.
    """

    source_labels: tuple[str, ...] = ()
    separator: str = ";"
    regex: str = "(.*)"
    modulus: int = Field(0, ge=0)
    target_label: str = ""
    replacement: str = "$1"
    action: Annotated[
        RelabelAction, BeforeValidator(lambda word: str(word).lower())
    ] = "replace"


class AlertmanagerClientConfig(Section):
    """`ruler.alertmanager_client`: TLS and authentication.

    Attributes:
        type: the first word of `Authorization` if there are `credentials`.
        credentials_file: a file with the credentials; read again while running.
    """

    tls_ca_path: str = ""
    tls_cert_path: str = ""
    tls_key_path: str = ""
    tls_server_name: str = ""
    tls_insecure_skip_verify: bool = False
    basic_auth_username: str = ""
    basic_auth_password: Secret = SecretStr("")
    type: str = "Bearer"
    credentials: Secret = SecretStr("")
    credentials_file: str = ""


class AlertmanagerConfig(Section):
    """The keys of `ruler` about Alertmanager, which tenants may override.

    Attributes:
        alertmanager_url: URLs, separated by commas; each gets every alert.
        enable_alertmanager_discovery: whether the URLs' hosts are DNS SRV names.
        refresh_ns: how long resolved addresses are cached.
        queue_max: the most alerts that wait for one Alertmanager.
        request_ns_max: the deadline of a request.
    """

    zero_means: ClassVar[ZeroMeans] = {
        "alertmanager_refresh_interval": None,
        "notification_queue_capacity": None,
        "notification_timeout": None,
    }

    alertmanager_url: str = ""
    enable_alertmanager_discovery: bool = False
    refresh_ns: PositiveNs = Field(MINUTE_NS, alias="alertmanager_refresh_interval")
    alert_relabel_configs: tuple[RelabelConfig, ...] = ()
    queue_max: Count = Field(10_000, alias="notification_queue_capacity")
    request_ns_max: PositiveNs = Field(10 * NS_PER_S, alias="notification_timeout")
    alertmanager_client: AlertmanagerClientConfig = (
        AlertmanagerClientConfig.model_construct()
    )

    @property
    def alertmanager_urls(self) -> list[str]:
        return [*filter(None, map(str.strip, self.alertmanager_url.split(",")))]


class PrometheusSection(Section):
    """A section in Prometheus' format; the keys in `without_effect` are ignored."""

    without_effect: ClassVar[frozenset[str]] = frozenset()

    @model_validator(mode="before")
    @classmethod
    def _leave_out(cls, given: object) -> object:
        if not isinstance(given, Mapping):
            return given
        return {k: v for k, v in given.items() if k not in cls.without_effect}


class BasicAuthConfig(Section):
    """`basic_auth` of a remote-write receiver."""

    username: str = ""
    password: Secret = SecretStr("")
    password_file: str = ""


class AuthorizationConfig(Section):
    """`authorization` of a remote-write receiver."""

    type: str = "Bearer"
    credentials: Secret = SecretStr("")
    credentials_file: str = ""


class HttpClientTlsConfig(PrometheusSection):
    """`tls_config` of a remote-write receiver."""

    without_effect: ClassVar[frozenset[str]] = frozenset({"min_version", "max_version"})

    ca_file: str = ""
    cert_file: str = ""
    key_file: str = ""
    server_name: str = ""
    insecure_skip_verify: bool = False


class ProxyConfig(PrometheusSection):
    """The keys of an HTTP client that choose its proxy.

    Attributes:
        proxy_url: a secret, because it may contain a password.
        no_proxy: hosts and domains that are called directly, separated by commas.
    """

    proxy_url: Secret = SecretStr("")
    no_proxy: str = ""
    proxy_from_environment: bool = False
    proxy_connect_header: dict[str, tuple[Secret, ...]] = Field(default_factory=dict)


class OAuth2Config(ProxyConfig):
    """`oauth2` of a remote-write receiver; uses the `client_credentials` grant."""

    client_id: str = ""
    client_secret: Secret = SecretStr("")
    client_secret_file: str = ""
    scopes: tuple[str, ...] = ()
    token_url: str = ""
    endpoint_params: dict[str, str] = Field(default_factory=dict)
    tls_config: HttpClientTlsConfig = HttpClientTlsConfig.model_construct()


class SigV4Config(Section):
    """`sigv4` of a remote-write receiver; unset keys are looked up as in AWS tools."""

    region: str = ""
    access_key: str = ""
    secret_key: Secret = SecretStr("")
    profile: str = ""
    role_arn: str = ""
    external_id: str = ""
    use_fips_sts_endpoint: bool = False
    service_name: str = "aps"

    @model_validator(mode="after")
    def _check(self) -> Self:
        if bool(self.access_key) != bool(self.secret_key):
            raise ValueError("access_key and secret_key must be set together")
        return self


class RemoteWriteQueueConfig(PrometheusSection):
    """`queue_config` of a remote-write receiver.

    Attributes:
        samples_max: the most samples in one request.
        wait_ns_max: how long samples wait for a batch to fill.
        pause_ns_min, pause_ns_max: the backoff between two attempts.
        retry_on_http_429: whether a request that gets 429 is retried, not dropped.
    """

    without_effect: ClassVar[frozenset[str]] = frozenset(
        {"capacity", "max_shards", "min_shards", "sample_age_limit"}
    )

    samples_max: Count = Field(2_000, alias="max_samples_per_send")
    wait_ns_max: DurationNs = Field(5 * NS_PER_S, alias="batch_send_deadline")
    pause_ns_min: PositiveNs = Field(30 * NS_PER_MS, alias="min_backoff")
    pause_ns_max: PositiveNs = Field(5 * NS_PER_S, alias="max_backoff")
    retry_on_http_429: bool = True


class RemoteWriteClientConfig(ProxyConfig):
    """One of `ruler.remote_write.clients`: a receiver, in Prometheus' format."""

    without_effect: ClassVar[frozenset[str]] = frozenset(
        {
            "enable_http2", "metadata_config", "protobuf_message", "round_robin_dns",
            "send_exemplars", "send_native_histograms",
        }
    )  # fmt: skip

    zero_means: ClassVar[ZeroMeans] = {"remote_timeout": None}

    url: str = ""
    name: str = ""
    request_ns_max: PositiveNs = Field(30 * NS_PER_S, alias="remote_timeout")
    headers: dict[str, str] = Field(default_factory=dict)
    write_relabel_configs: tuple[RelabelConfig, ...] = ()
    basic_auth: BasicAuthConfig = BasicAuthConfig.model_construct()
    authorization: AuthorizationConfig = AuthorizationConfig.model_construct()
    bearer_token: Secret = SecretStr("")
    bearer_token_file: str = ""
    sigv4: SigV4Config | None = None
    oauth2: OAuth2Config | None = None
    follow_redirects: bool = True
    tls_config: HttpClientTlsConfig = HttpClientTlsConfig.model_construct()
    queue_config: RemoteWriteQueueConfig = RemoteWriteQueueConfig.model_construct()

    @model_validator(mode="after")
    def _check(self) -> Self:
        if self.sigv4 is not None and self.oauth2 is not None:
            raise ValueError("sigv4 and oauth2 are mutually exclusive")
        return self


class RemoteWriteConfig(Section):
    """`ruler.remote_write`: where recorded series and the states of alerts are sent.

    Attributes:
        add_org_id_header: whether requests name the tenant in `X-Scope-OrgID`.
        clients: the receivers by name; each receiver gets all samples.
    """

    enabled: bool = False
    add_org_id_header: bool = True
    clients: dict[str, RemoteWriteClientConfig] = Field(default_factory=dict)


class WebhookConfig(ProxyConfig):
    """One of `ruler.webhooks`: a URL that gets alerts without an Alertmanager.

    Attributes:
        url: a secret, because the path of a chat's webhook is its credential.
        tenants: whose alerts it gets, with sample lines. With None, it gets the alerts
            of all tenants, and lines only of `no_auth_tenant`.
        repeat_ns: how often a firing alert is sent again; 0 for never.
    """

    url: Secret = SecretStr("")
    url_file: str = ""
    format: Literal["alertmanager", "slack"] = "alertmanager"
    tenants: StringList | None = None
    sample_lines: int = Field(3, ge=0, le=10)
    send_resolved: bool = True
    repeat_ns: DurationNs = Field(4 * HOUR_NS, alias="repeat_interval")
    authorization: AuthorizationConfig = AuthorizationConfig.model_construct()
    tls_config: HttpClientTlsConfig = HttpClientTlsConfig.model_construct()

    @model_validator(mode="after")
    def _check(self) -> Self:
        if bool(self.url) == bool(self.url_file):
            raise ValueError("needs either url or url_file")
        if "://" in self.url_file:
            raise ValueError("url_file is the path of a file that holds the URL")
        _check_url(self.url.get_secret_value())
        return self


class RulerWalConfig(Section):
    """`ruler.wal`: samples on disk until they are sent.

    Attributes:
        age_ns_max: older samples are dropped.
    """

    zero_means: ClassVar[ZeroMeans] = {"max_age": None}

    directory: str = Field("", alias="dir")
    age_ns_max: PositiveNs = Field(4 * HOUR_NS, alias="max_age")


class RulerConfig(AlertmanagerConfig):
    """`ruler`: when rules are evaluated, and where their results are sent.

    Attributes:
        external_url: the URL of the Grafana that alerts link to.
        ui_url: the URL of the web UI that the messages of webhooks link to.
        datasource_uid: the UID of the Grafana data source for this store.
        external_labels: added to alerts that do not have them.
        evaluation_ns: the default evaluation interval of rule groups.
        poll_ns: how often to check for changed groups.
        outage_ns_max: the longest ruler outage after which alert states are restored.
        grace_ns: the minimum time an alert stays pending after an outage.
        resend_ns: how often a firing alert is resent to Alertmanager.
        enabled_tenants, disabled_tenants: comma-separated; if empty, all tenants are
            enabled and none is disabled.
    """

    zero_means: ClassVar[ZeroMeans] = {
        **AlertmanagerConfig.zero_means,
        "evaluation_interval": None,
        "poll_interval": None,
    }

    external_url: str = ""
    ui_url: Annotated[str, AfterValidator(_check_url)] = ""
    datasource_uid: str = ""
    external_labels: dict[str, str] = Field(default_factory=dict)
    evaluation_ns: PositiveNs = Field(MINUTE_NS, alias="evaluation_interval")
    poll_ns: PositiveNs = Field(MINUTE_NS, alias="poll_interval")
    outage_ns_max: DurationNs = Field(HOUR_NS, alias="for_outage_tolerance")
    grace_ns: DurationNs = Field(10 * MINUTE_NS, alias="for_grace_period")
    resend_ns: DurationNs = Field(MINUTE_NS, alias="resend_delay")
    enable_api: bool = True
    enabled_tenants: str = ""
    disabled_tenants: str = ""
    wal: RulerWalConfig = RulerWalConfig.model_construct()
    remote_write: RemoteWriteConfig = RemoteWriteConfig.model_construct()
    webhooks: dict[str, WebhookConfig] = Field(default_factory=dict)

    def webhooks_of(self, tenant: str) -> list[str]:
        """Return the names of the webhooks that may get a tenant's alerts."""
        return [
            name
            for name, webhook in self.webhooks.items()
            if webhook.tenants is None or {tenant, ANY_TENANT} & set(webhook.tenants)
        ]

    def serves(self, tenant: str) -> bool:
        """Return whether the rules of a tenant are evaluated."""
        names = self.enabled_tenants, self.disabled_tenants
        enabled, disabled = ({n.strip() for n in each.split(",")} for each in names)
        return tenant not in disabled and (enabled == {""} or tenant in enabled)


class LocalRulesConfig(Section):
    """`ruler_storage.local`: rule files at `<directory>/<tenant>/<namespace>`."""

    directory: str = ""


class RulerStorageConfig(Section):
    """`ruler_storage`: rules that are not set through the API."""

    local: LocalRulesConfig = LocalRulesConfig.model_construct()


def with_overrides[SectionT: Section](base: SectionT, own: SectionT) -> SectionT:
    """Return `base`, overridden by the keys that were set in `own`."""
    changes = {name: getattr(own, name) for name in own.model_fields_set}
    for name, value in changes.items():
        if isinstance(value, Section) and getattr(base, name) is not None:
            changes[name] = with_overrides(getattr(base, name), value)
    return base.model_copy(update=changes)


def with_alertmanager(
    base: AlertmanagerConfig, own: AlertmanagerConfig
) -> AlertmanagerConfig:
    """Like `with_overrides`, but credentials never go to another Alertmanager."""
    if not {*own.alertmanager_urls} <= {*base.alertmanager_urls}:
        anonymous = AlertmanagerClientConfig.model_construct()
        base = base.model_copy(update={"alertmanager_client": anonymous})
    elif own.alertmanager_client.basic_auth_username:  # a token would take its place
        no_token = {"credentials": SecretStr(""), "credentials_file": ""}
        client = base.alertmanager_client.model_copy(update=no_token)
        base = base.model_copy(update={"alertmanager_client": client})
    return with_overrides(base, own)
