"""All settings with their defaults, except limits.

The alias of a field is its key in configuration files; settings that Loki also has use
Loki's key. The name of the field includes the unit.

`loader` reads files and finds unknown keys; the limits of tenants are in `limits`.
"""

import re
from collections.abc import Mapping
from typing import Annotated, ClassVar, Literal, Self

from pydantic import (
    AfterValidator,
    Field,
    PlainSerializer,
    PlainValidator,
    model_validator,
)

from loki_py.base.time_units import DAY_NS, HOUR_NS, MINUTE_NS, NS_PER_MS, NS_PER_S
from loki_py.config.cache_schema import ChunkStoreConfig
from loki_py.config.feeder_schema import FeederConfig
from loki_py.config.grpc_schema import IngesterClientConfig, ServerTlsConfig
from loki_py.config.lake_schema import LakeConfig
from loki_py.config.limits import Limits
from loki_py.config.otlp import DefaultOtlpRules
from loki_py.config.redaction import kind_of
from loki_py.config.ring_schema import RingConfig
from loki_py.config.ruler_schema import RulerConfig, RulerStorageConfig
from loki_py.config.sections import (
    Count,
    DurationNs,
    Port,
    PositiveNs,
    Ratio,
    Section,
    SignedNs,
    SizeBytes,
    ZeroMeans,
)
from loki_py.config.security_schema import LbacConfig, SecurityConfig
from loki_py.config.storage_schema import StorageConfig
from loki_py.config.syslog_schema import SyslogConfig
from loki_py.config.units import MIB
from loki_py.errors import TenantInvalid
from loki_py.model.tenancy import Mode
from loki_py.model.tenants import check_tenant

_ORIGIN = re.compile(r"[a-z][a-z0-9+.-]*://[^/\s]+")
_PATH = re.compile(r"(/[\w~-][\w.~-]*)*", re.ASCII)


def _check_origin(text: str) -> str:
    if not _ORIGIN.fullmatch(text):
        raise ValueError(
            f"{text!r} is not an origin: scheme, host and port of an address, as "
            "https://logs.example.com"
        )
    return text


def _check_path(text: str) -> str:
    path = f"/{text.strip('/')}".rstrip("/")
    if not _PATH.fullmatch(path):
        raise ValueError("not a path such as /logs, of letters, digits and . _ ~ -")
    return path


def _check_files(text: str) -> str:
    if re.search(r"(^|,) *https?://", text):
        raise ValueError("only files are read, not URLs")
    return text


Origin = Annotated[str, AfterValidator(str.lower), AfterValidator(_check_origin)]
"""The origin of a web page, as browsers send it."""


def _limits_of(value: object) -> Limits:
    if isinstance(value, Limits):
        return value
    if value is None or isinstance(value, Mapping):
        return Limits.from_mapping(value or {})
    raise ValueError(f"not a mapping of limits: {kind_of(value)}")


LimitsSection = Annotated[
    Limits, PlainValidator(_limits_of), PlainSerializer(Limits.to_mapping)
]


WORKERS_MAX = 64


def _parse_workers(given: object) -> int | Literal["auto"]:
    if given == "auto":
        return "auto"
    if str(given) not in map(str, range(WORKERS_MAX + 1)):
        raise ValueError(
            f"must be auto or a number from 0 to {WORKERS_MAX}, not {given!r}"
        )
    return int(str(given))


class ServerConfig(Section):
    """`server`: where the process listens, and its timeouts.

    Attributes:
        http_read_ns_max: the longest time for a whole request with its body.
        http_write_ns_max: the longest time for a client to read buffered response data.
        http_idle_ns_max: the longest time without a request on a connection.
        http_path_prefix: every route is also served below this path.
        admin_listen_address: the address of a separate listener for the admin routes,
            which the main listener then does not serve. Empty disables it.
        http_allowed_origins: other sites whose pages may send requests. Their host
            names also pass the check of the `Host` header against DNS rebinding.
        workers: how many further processes serve pushes and queries.
        cache_scale: multiplies the limits of the caches that have no setting.
    """

    zero_means: ClassVar[ZeroMeans] = {
        "grpc_server_max_concurrent_streams": None,
        "http_server_idle_timeout": None,
        "log_format": None,
        "tls_min_version": None,
        "http_server_read_timeout": "1d",
        "http_server_write_timeout": "1d",
    }

    http_listen_address: str = "127.0.0.1"
    http_listen_port: Port = 3100
    http_path_prefix: Annotated[str, AfterValidator(_check_path)] = ""
    http_tls_config: ServerTlsConfig = ServerTlsConfig.model_construct()
    tls_min_version: Literal[
        "VersionTLS10", "VersionTLS11", "VersionTLS12", "VersionTLS13"
    ] = "VersionTLS12"
    admin_listen_address: str = ""
    admin_listen_port: Port = 3101
    http_allowed_origins: tuple[Origin, ...] = ()
    grpc_listen_address: str = "127.0.0.1"
    grpc_listen_port: Port = 9095
    grpc_message_bytes_max: SizeBytes = Field(
        256 * MIB, alias="grpc_server_max_recv_msg_size"
    )
    grpc_calls_max: Count = Field(1_000, alias="grpc_server_max_concurrent_streams")
    grpc_tls_config: ServerTlsConfig = ServerTlsConfig.model_construct()
    http_read_ns_max: PositiveNs = Field(
        30 * NS_PER_S, alias="http_server_read_timeout"
    )
    http_write_ns_max: PositiveNs = Field(
        30 * NS_PER_S, alias="http_server_write_timeout"
    )
    http_idle_ns_max: PositiveNs = Field(
        120 * NS_PER_S, alias="http_server_idle_timeout"
    )
    shutdown_ns_max: DurationNs = Field(
        30 * NS_PER_S, alias="graceful_shutdown_timeout"
    )
    log_level: Literal["debug", "info", "warn", "error"] = "info"
    log_format: Literal["logfmt", "json"] = "logfmt"
    workers: Annotated[int | Literal["auto"], PlainValidator(_parse_workers)] = 0
    cache_scale: float = Field(1.0, ge=0.01, le=100)


CLUSTER_REPLICAS = 3


class CommonConfig(Section):
    """`common`: settings that several components use.

    Attributes:
        replication_factor: the number of ingesters that store each stream. If a member
            has none, its ring decides; see `app.member.replication`.
        instance_addr: the host at which other processes reach this one. If empty, the
            address that gRPC listens on, or else the host name's IP address.
    """

    path_prefix: str = "./data"
    replication_factor: Count = 1
    instance_id: str = ""
    instance_addr: str = ""
    ring: RingConfig = RingConfig.model_construct()
    storage: StorageConfig = StorageConfig.model_construct()

    @model_validator(mode="after")
    def _follow_ring(self) -> Self:
        is_clustered = self.ring.kvstore.store != "inmemory"
        if is_clustered and "replication_factor" not in self.model_fields_set:
            object.__setattr__(self, "replication_factor", CLUSTER_REPLICAS)
        return self


GROUP_WAIT_NS_MAX = 200 * NS_PER_MS


class DistributorConfig(Section):
    """`distributor`: limits on the size of pushes, and on their batching delay.

    Attributes:
        body_bytes_max: the maximum size of a body as received.
        decoded_bytes_max: the maximum size of a body after decompression.
        inflight_bytes_max: the maximum decompressed size of all pushes in flight;
            further pushes get 503.
        group_wait_ns_max: how long a push may wait while the previous group is stored.
    """

    zero_means: ClassVar[ZeroMeans] = {
        "max_recv_msg_size": None,
        "max_decompressed_size": None,
    }

    body_bytes_max: SizeBytes = Field(100 * MIB, alias="max_recv_msg_size")
    decoded_bytes_max: SizeBytes = Field(256 * MIB, alias="max_decompressed_size")
    inflight_bytes_max: SizeBytes = Field(512 * MIB, alias="max_inflight_size")
    group_wait_ns_max: DurationNs = Field(GROUP_WAIT_NS_MAX, alias="max_group_wait")
    otlp_config: DefaultOtlpRules = DefaultOtlpRules.model_construct()


class OtlpConfig(Section):
    """`otlp`: the gRPC listener for OpenTelemetry's logs.

    Attributes:
        grpc_listen_address: if empty, the HTTP listen address.
        grpc_listen_port: 0 turns the listener off. If the port is in use, startup
            fails; if the port was left at its default, only a warning is logged.
        message_bytes_max: the maximum size of a message as received.
    """

    grpc_listen_address: str = ""
    grpc_listen_port: Port = 4317
    message_bytes_max: SizeBytes = Field(
        16 * MIB, alias="grpc_server_max_recv_msg_size"
    )

    @property
    def is_port_given(self) -> bool:
        return "grpc_listen_port" in self.model_fields_set


class WalConfig(Section):
    """`ingester.wal`: when an acknowledged entry is on disk.

    Attributes:
        sync: `always`: before the push is acknowledged, so that nothing is lost.
            `interval`: every `sync_interval_ns`, so that a crash of the machine can
            lose the entries since then. `never`: when the system decides. A crash of
            only the process never loses entries.
    """

    directory: str = Field("", alias="dir")
    sync: Literal["always", "interval", "never"] = "always"
    sync_interval_ns: DurationNs = Field(100 * NS_PER_MS, alias="sync_interval")


class StatefulSetConfig(Section):
    """`ingester.stateful_set`: lets a stopping pod tell a scale-down from a restart.

    Attributes:
        name: the name of the pod's StatefulSet; empty outside Kubernetes.
        credentials_directory: has the files `token`, `ca.crt` and `namespace`.
    """

    name: str = Field("", pattern=r"^[a-z0-9.-]*$")
    credentials_directory: str = Field(
        "/var/run/secrets/kubernetes.io/serviceaccount", alias="credentials_dir"
    )


class IngesterConfig(Section):
    """`ingester`: how long entries stay in memory and on local disk.

    Attributes:
        head_bytes_max: bytes of lines in memory at which a generation is sealed.
        head_age_ns_max: the age at which a generation is sealed regardless of its size.
        block_bytes_target: bytes of lines in one block of a block file.
        pack_bytes_target: bytes of unflushed lines at which a tenant is flushed.
        hot_tier_bytes_max: bytes of flushed block files retained for fast reads.
        chunk_idle_ns, chunk_age_ns_max: a tenant's data is flushed when nothing
            arrived for this long, or when its oldest unflushed data has this age.
        chunk_retain_ns: the minimum time that block files stay after their flush,
            whatever their size.
        handover_bytes_max: when an ingester leaves permanently, it sends a stream's
            unflushed lines to the next owners if they are at most this large, and
            uploads them otherwise; 0 uploads all.
        unordered_window_ns: how far behind its stream's newest entry an entry may be; 0
            means no window, every entry is accepted. If it is not set, it is half of
            `chunk_age_ns_max`, as in Loki.
        memory_bytes_max: the memory limit of all heads, including sealed heads that
            wait to be cut. `head_bytes_max` is capped at a third of this limit. At the
            limit, pushes wait and are then refused. 0 means a quarter of the available
            memory.
        disk_ratio_max: share of the file system in use beyond which pushes
            are refused.
    """

    zero_means: ClassVar[ZeroMeans] = {
        "flush_check_period": None,
        "disk_ceiling_ratio": 1,
    }

    head_bytes_max: SizeBytes = Field(32 * MIB, alias="head_size")
    head_age_ns_max: DurationNs = Field(5 * MINUTE_NS, alias="head_max_age")
    block_bytes_target: SizeBytes = Field(4 * MIB, alias="block_size")
    block_directory: str = Field("", alias="block_dir")
    pack_bytes_target: SizeBytes = Field(256 * MIB, alias="pack_target_size")
    hot_tier_bytes_max: SizeBytes = Field(2_048 * MIB, alias="hot_tier_size")
    flush_check_ns: PositiveNs = Field(10 * NS_PER_S, alias="flush_check_period")
    flush_on_shutdown: bool = False
    chunk_idle_ns: DurationNs = Field(30 * MINUTE_NS, alias="chunk_idle_period")
    chunk_age_ns_max: DurationNs = Field(2 * HOUR_NS, alias="max_chunk_age")
    chunk_retain_ns: DurationNs = Field(0, alias="chunk_retain_period")
    handover_bytes_max: SizeBytes = Field(0, alias="handover_max_size")
    unordered_window_ns: DurationNs = Field(HOUR_NS, alias="unordered_writes_window")
    memory_bytes_max: SizeBytes = Field(0, alias="memory_ceiling")
    disk_ratio_max: Ratio = Field(0.95, alias="disk_ceiling_ratio")
    wal: WalConfig = WalConfig.model_construct()
    stateful_set: StatefulSetConfig = StatefulSetConfig.model_construct()

    @model_validator(mode="after")
    def _follow_chunk_age(self) -> Self:
        if "unordered_window_ns" not in self.model_fields_set:
            object.__setattr__(self, "unordered_window_ns", self.chunk_age_ns_max // 2)
        return self


class QuerierConfig(Section):
    """`querier`: how queries run.

    Attributes:
        concurrent_max: the most queries that this process runs at the same time.
        threads_count: threads that read and evaluate; 0 means one per core.
        memory_bytes_max: the total memory of running queries; one tenant gets at most
            three quarters of it. 0 means half of the available memory.
        tail_ns_max: how long a tail may last; its client then opens a new one.
        takes_several_tenants: whether a query may name several tenants, as `a|b`.
    """

    zero_means: ClassVar[ZeroMeans] = {
        "max_concurrent": None,
        "tail_max_duration": None,
    }

    concurrent_max: Count = Field(4, alias="max_concurrent")
    threads_count: int = Field(0, alias="worker_threads", ge=0)
    memory_bytes_max: SizeBytes = Field(0, alias="memory_ceiling")
    tail_ns_max: PositiveNs = Field(HOUR_NS, alias="tail_max_duration")
    takes_several_tenants: bool = Field(
        default=False, alias="multi_tenant_queries_enabled"
    )


class CompactorConfig(Section):
    """`compactor`: merging, deletion and retention.

    Attributes:
        interval_ns: how often the compactor looks for work; 0 for only on request.
        closed_ns: how long after the end of a UTC day its packs are merged.
        grace_ns: how long replaced objects are kept before they are deleted.
        retention_enabled: whether limits make data expire, and tenants may delete.
        cancel_ns: how long a delete request can be cancelled; afterwards its data is
            removed from the object store.
        delete_interval_ns_max: the largest `max_interval` parameter that a delete
            request with a filter may have.
    """

    zero_means: ClassVar[ZeroMeans] = {"delete_max_interval": "100y"}

    interval_ns: DurationNs = Field(10 * MINUTE_NS, alias="compaction_interval")
    closed_ns: DurationNs = Field(HOUR_NS, alias="compaction_delay")
    grace_ns: DurationNs = Field(2 * HOUR_NS, alias="retention_delete_delay")
    retention_enabled: bool = True
    cancel_ns: DurationNs = Field(DAY_NS, alias="delete_request_cancel_period")
    delete_interval_ns_max: PositiveNs = Field(DAY_NS, alias="delete_max_interval")


class DiskConfig(Section):
    """`storage`: what may remove old objects, besides retention.

    Attributes:
        disk_share_max: beyond this share, the oldest days are deleted; 0 for no limit.
        object_lifetime_ns: the age from which a lifecycle rule of the bucket deletes
            objects; older ones are no loss if they vanish. 0 if there is no such rule.
    """

    disk_share_max: float = Field(0.0, ge=0, le=1)
    object_lifetime_ns: DurationNs = Field(0, alias="objects_expire_after")


class FrontendConfig(Section):
    """`frontend`: the queue and the log of queries, and the compression of responses.

    Attributes:
        slow_query_ns: slower queries are logged; none if 0, and all if negative.
    """

    zero_means: ClassVar[ZeroMeans] = {"max_outstanding_per_tenant": None}

    outstanding_max: Count = Field(2_048, alias="max_outstanding_per_tenant")
    compress_responses: bool = True
    slow_query_ns: SignedNs = Field(5 * NS_PER_S, alias="log_queries_longer_than")


class PatternsConfig(Section):
    """`pattern_ingester`: whether `/loki/api/v1/patterns` is served."""

    enabled: bool = True


class OperationalConfig(Section):
    """`operational_config`: whether refused pushes are logged, at a limited rate."""

    limited_log_push_errors: bool = True


class UiConfig(Section):
    """`ui`: whether the web UI is served at `/`."""

    enabled: bool = True


class RuntimeConfig(Section):
    """`runtime_config`: files with tenants' limits, read again while running."""

    zero_means: ClassVar[ZeroMeans] = {"period": None}

    file: Annotated[str, AfterValidator(_check_files)] = ""
    period_ns: PositiveNs = Field(10 * NS_PER_S, alias="period")


class Config(Section):
    """All sections of a configuration file.

    Attributes:
        is_lokis: whether the file or the command line was written for Loki; not a key.
        tenants_enabled: with `auto` the store decides (`model.tenancy`). If it is not
            set, a written `auth_enabled: false` makes it false, as in Loki.
    """

    is_lokis: bool = Field(default=False, exclude=True)
    target: str = "all"
    auth_enabled: bool = False
    tenants_enabled: bool | Literal["auto"] = "auto"
    no_auth_tenant: str = "fake"
    server: ServerConfig = ServerConfig.model_construct()
    security: SecurityConfig = SecurityConfig.model_construct()
    lbac: LbacConfig = LbacConfig.model_construct()
    common: CommonConfig = CommonConfig.model_construct()
    distributor: DistributorConfig = DistributorConfig.model_construct()
    otlp: OtlpConfig = OtlpConfig.model_construct()
    syslog: SyslogConfig = SyslogConfig.model_construct()
    ingester: IngesterConfig = IngesterConfig.model_construct()
    ingester_client: IngesterClientConfig = IngesterClientConfig.model_construct()
    querier: QuerierConfig = QuerierConfig.model_construct()
    chunk_store: ChunkStoreConfig = Field(
        ChunkStoreConfig.model_construct(), alias="chunk_store_config"
    )
    compactor: CompactorConfig = CompactorConfig.model_construct()
    lake: LakeConfig = LakeConfig.model_construct()
    storage: DiskConfig = DiskConfig.model_construct()
    frontend: FrontendConfig = FrontendConfig.model_construct()
    pattern_ingester: PatternsConfig = PatternsConfig.model_construct()
    ruler: RulerConfig = RulerConfig.model_construct()
    ruler_storage: RulerStorageConfig = RulerStorageConfig.model_construct()
    operational_config: OperationalConfig = OperationalConfig.model_construct()
    feeder: FeederConfig = FeederConfig.model_construct()
    ui: UiConfig = UiConfig.model_construct()
    limits: LimitsSection = Field(Limits.model_construct(), alias="limits_config")
    runtime: RuntimeConfig = Field(
        RuntimeConfig.model_construct(), alias="runtime_config"
    )

    @model_validator(mode="after")
    def _check_tenants(self) -> Self:
        given = self.model_fields_set
        if "auth_enabled" in given and "tenants_enabled" not in given:
            object.__setattr__(self, "tenants_enabled", self.auth_enabled and "auto")
        is_separate = self.tenancy_mode is not Mode.OFF
        if is_separate and not self.auth_enabled:
            try:
                check_tenant(self.no_auth_tenant)
            except TenantInvalid as error:
                raise ValueError(f"no_auth_tenant: {error}") from None
        self.check_sources(is_separate=is_separate)
        return self

    def check_sources(self, *, is_separate: bool) -> None:
        """Raise ValueError unless queries reach the lines of syslog and the feeder."""
        only = None if is_separate else self.no_auth_tenant
        self.feeder.check_tenants(only, is_required=self.auth_enabled)
        self.syslog.check_tenant(only, is_required=self.auth_enabled)

    def as_reread(self) -> Config:
        """Return the settings with `Limits.is_reread` set for all tenants."""
        return self.model_copy(update={"limits": self.limits.as_reread()})

    @property
    def tenancy_mode(self) -> Mode | None:
        """The mode that the settings ask for; None if they leave it to the store."""
        if self.auth_enabled or self.tenants_enabled is True:
            return Mode.SEPARATE
        return None if self.tenants_enabled else Mode.OFF

    @property
    def syslog_address(self) -> str:
        return self.syslog.listen_address or self.server.http_listen_address

    @property
    def is_clustered(self) -> bool:
        return self.common.ring.kvstore.store != "inmemory"

    @property
    def wal_directory(self) -> str:
        return self.ingester.wal.directory or self._below_prefix("wal")

    @property
    def block_directory(self) -> str:
        return self.ingester.block_directory or self._below_prefix("blocks")

    @property
    def chunks_directory(self) -> str:
        return self.directory_of(self.common.storage)

    def directory_of(self, storage: StorageConfig) -> str:
        """Return the directory that has the objects of a store without a bucket."""
        root = storage.filesystem.chunks_directory or self._below_prefix("chunks")
        return f"{root.rstrip('/')}/{storage.prefix[:-1]}" if storage.prefix else root

    def place_of(self, storage: StorageConfig) -> str:
        """Return the URL of a store's bucket and prefix, or else its directory."""
        if (remote := storage.remote) is None:
            return self.directory_of(storage)
        return f"{remote.address}/{storage.prefix}"

    @property
    def ruler_wal_directory(self) -> str:
        return self.ruler.wal.directory or self._below_prefix("ruler-wal")

    @property
    def pattern_directory(self) -> str:
        """Where releases up to 0.4.0 kept counts until their upload."""
        return self._below_prefix("patterns")

    @property
    def issuers_directory(self) -> str:
        return self._below_prefix("issuers")

    def _below_prefix(self, name: str) -> str:
        return f"{self.common.path_prefix.rstrip('/')}/{name}"
