"""`chunk_store_config`: the caches in front of the object store."""

from typing import Self

from pydantic import Field, SecretStr, ValidationInfo, field_validator, model_validator

from loki_py.base.time_units import HOUR_NS, NS_PER_MS, NS_PER_S
from loki_py.config.sections import (
    DurationNs,
    NonNegativeInt,
    Secret,
    Section,
    SizeBytes,
)
from loki_py.config.units import MIB

REDIS_PORT = 6379


class _CacheSection(Section):
    """A section in which 0 means the default.

    In Loki, 0 means a library's default or no limit; here, every limit has a value.
    """

    @field_validator("*")
    @classmethod
    def _default_for_zero(cls, value: object, info: ValidationInfo) -> object:
        is_zero = type(value) is int and not value
        return cls.model_fields[str(info.field_name)].default if is_zero else value


class MemcachedConfig(_CacheSection):
    """`…chunk_cache_config.memcached_client`: memcached servers; none by default.

    Attributes:
        host: a DNS name; every address that it resolves to is a server.
        service: the port of `host`, as a number or as a name in /etc/services;
            any other name means 11211.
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
    call_ns_max: DurationNs = Field(100 * NS_PER_MS, alias="timeout")
    connections_max: NonNegativeInt = Field(16, alias="max_idle_conns")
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


class RedisConfig(_CacheSection):
    """`…chunk_cache_config.redis`: Redis or Valkey; none by default.

    Attributes:
        endpoint: `host:port`, separated by commas: one server, nodes of a cluster, or
            sentinels.
        master_name: if set, the endpoints are sentinels of this group.
        call_ns_max: how long a query waits for a response.
        expiration_ns: how long a value is stored.
        pool_size: connections and threads that stay open.
        route_randomly: read from the replicas of a cluster too.
    """

    endpoint: str = ""
    master_name: str = ""
    call_ns_max: DurationNs = Field(500 * NS_PER_MS, alias="timeout")
    expiration_ns: DurationNs = Field(HOUR_NS, alias="expiration")
    db: NonNegativeInt = 0
    pool_size: NonNegativeInt = 16
    username: str = ""
    password: Secret = SecretStr("")
    tls_enabled: bool = False
    tls_insecure_skip_verify: bool = False
    route_randomly: bool = False

    @property
    def addresses(self) -> list[tuple[str, int]]:
        """The host and the port of each endpoint."""
        found = []
        for text in filter(None, map(str.strip, self.endpoint.split(","))):
            host, colon, port = text.rpartition(":")
            if not colon:
                host, port = text, str(REDIS_PORT)
            if not host or "/" in host or not port.isdecimal():
                raise ValueError("endpoint is not host:port, or a list of them")
            found.append((host.strip("[]"), int(port)))
        return found

    @model_validator(mode="after")
    def _check(self) -> Self:
        if not self.addresses and self.master_name:
            raise ValueError("master_name needs the endpoint of a sentinel")
        return self


class EmbeddedCacheConfig(_CacheSection):
    """`…chunk_cache_config.embedded_cache`: a cache in the memory of this process."""

    enabled: bool = False
    mib_max: NonNegativeInt = Field(100, alias="max_size_mb")


class CacheConfig(Section):
    """`chunk_store_config.chunk_cache_config`: caches in front of a bucket."""

    memcached: MemcachedConfig = Field(
        MemcachedConfig.model_construct(), alias="memcached_client"
    )
    redis: RedisConfig = RedisConfig.model_construct()
    embedded: EmbeddedCacheConfig = Field(
        EmbeddedCacheConfig.model_construct(), alias="embedded_cache"
    )


class ChunkStoreConfig(Section):
    """`chunk_store_config`: how flushed data is read."""

    cache: CacheConfig = Field(
        CacheConfig.model_construct(), alias="chunk_cache_config"
    )
