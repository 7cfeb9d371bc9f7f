"""Check each server of etcd, because the rings fail over without noticing the loss."""

import asyncio

from loki_py.app.base import Base
from loki_py.app.checks.probes import Probe
from loki_py.config.schema import Config


class EtcdProbe(Probe):
    """A probe with a connection to each endpoint."""

    def __init__(self, base: Base) -> None:
        super().__init__(self._read_all, base.clock)
        kvstore = base.config.common.ring.kvstore
        configs = (_with_endpoint(base.config, each) for each in kvstore.etcd.endpoints)
        self._clients = [*map(base.environment.kv_of, configs)]
        self._key = f"{kvstore.prefix}probe"

    @staticmethod
    def is_needed(config: Config) -> bool:
        endpoints = config.common.ring.kvstore.etcd.endpoints
        return config.is_clustered and len(endpoints) > 1

    async def stop(self) -> None:
        await super().stop()
        for client in self._clients:
            await client.close()

    async def _read_all(self) -> None:
        reads = (client.read(self._key) for client in self._clients)
        for outcome in await asyncio.gather(*reads, return_exceptions=True):
            if isinstance(outcome, BaseException):
                raise outcome


def _with_endpoint(config: Config, endpoint: str) -> Config:
    common, ring = config.common, config.common.ring
    etcd = ring.kvstore.etcd.model_copy(update={"endpoints": (endpoint,)})
    kvstore = ring.kvstore.model_copy(update={"etcd": etcd})
    common = common.model_copy(
        update={"ring": ring.model_copy(update={"kvstore": kvstore})}
    )
    return config.model_copy(update={"common": common})
