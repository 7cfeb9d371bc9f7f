"""`common.ring`: how processes find each other."""

from typing import Annotated, ClassVar, Literal, Self

from pydantic import AfterValidator, Field, SecretStr, model_validator

from loki_py.base.time_units import NS_PER_S
from loki_py.config.sections import DurationNs, PositiveNs, Secret, Section, ZeroMeans


class EtcdConfig(Section):
    """`common.ring.kvstore.etcd`: the connection to etcd.

    Attributes:
        endpoints: `host:port`; tried in order.
        call_ns_max: the deadline of a call; then the next endpoint is tried.
        tls_server_name: the name in the server's certificate, if it is not the host of
            the endpoint.
    """

    zero_means: ClassVar[ZeroMeans] = {"dial_timeout": None}

    endpoints: tuple[str, ...] = ()
    call_ns_max: PositiveNs = Field(5 * NS_PER_S, alias="dial_timeout")
    tls_enabled: bool = False
    tls_ca_path: str = ""
    tls_cert_path: str = ""
    tls_key_path: str = ""
    tls_server_name: str = ""
    username: str = ""
    password: Secret = SecretStr("")

    @model_validator(mode="after")
    def _check_pairs(self) -> Self:
        if bool(self.tls_cert_path) != bool(self.tls_key_path):
            raise ValueError("tls_cert_path and tls_key_path must be set together")
        if bool(self.username) != bool(self.password.get_secret_value()):
            raise ValueError("username and password must be set together")
        for number, endpoint in enumerate(self.endpoints):
            host, _, port = endpoint.rpartition(":")
            if not host or "/" in endpoint or not port.isdecimal():
                raise ValueError(f"endpoints.{number} is not host:port")
        return self


def _with_slash(prefix: str) -> str:
    return prefix if prefix.endswith("/") else f"{prefix}/"


class KvStoreConfig(Section):
    """`common.ring.kvstore`: the store that all processes of a cluster share.

    Attributes:
        store: `inmemory` for one process, `etcd` for a cluster.
        prefix: the prefix of all our keys in the store.
    """

    zero_means: ClassVar[ZeroMeans] = {"prefix": None}

    store: Literal["inmemory", "etcd"] = "inmemory"
    prefix: Annotated[str, AfterValidator(_with_slash)] = "collectors/"
    etcd: EtcdConfig = EtcdConfig.model_construct()

    @model_validator(mode="after")
    def _check_store(self) -> Self:
        if self.store == "etcd" and not self.etcd.endpoints:
            raise ValueError("kvstore.store is etcd; kvstore.etcd.endpoints is empty")
        return self


class RingConfig(Section):
    """`common.ring`: heartbeats and zones of the instances.

    Attributes:
        heartbeat_timeout_ns: after this long without a heartbeat from an instance,
            other instances take over its work. After twice this time, the instance is
            removed from the ring. 0 means never.
        zone: the failure domain of this instance.
        zone_awareness_enabled: replicas of a stream are in different zones.
    """

    kvstore: KvStoreConfig = KvStoreConfig.model_construct()
    heartbeat_period_ns: PositiveNs = Field(5 * NS_PER_S, alias="heartbeat_period")
    heartbeat_timeout_ns: DurationNs = Field(60 * NS_PER_S, alias="heartbeat_timeout")
    zone: str = Field("", alias="instance_availability_zone")
    zone_awareness_enabled: bool = False

    @model_validator(mode="after")
    def _check_beats(self) -> Self:
        if 0 < self.heartbeat_timeout_ns <= self.heartbeat_period_ns:
            raise ValueError("heartbeat_timeout must be longer than heartbeat_period")
        return self
