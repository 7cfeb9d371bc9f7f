"""The kinds of remote object stores. A directory is used if none is configured."""

from collections.abc import Callable, Iterator, Sequence
from importlib import import_module
from itertools import groupby

from prometheus_client import CollectorRegistry

from loki_py.config.storage_schema import StorageConfig
from loki_py.storage.abc import Bucket

type NewBuckets = Callable[
    [Sequence[StorageConfig], CollectorRegistry], Sequence[Bucket]
]
"""Returns an unconnected client per storage config; the clients share metrics."""

BUCKETS = {
    "s3": "loki_py.storage.s3.store",
    "az": "loki_py.storage.cloud.store",
    "gs": "loki_py.storage.cloud.store",
}
"""For each `BucketConfig.scheme`, the module whose `new_buckets` is a `NewBuckets`.
Only the module in use is imported, because cloud SDKs are slow to load."""


def buckets_of(
    configs: Sequence[StorageConfig], registry: CollectorRegistry
) -> Iterator[Bucket]:
    """Yield a client for each remote storage config."""
    for scheme, group in groupby(configs, _scheme_of):
        new_buckets: NewBuckets = import_module(BUCKETS[scheme]).new_buckets
        yield from new_buckets(list(group), registry)


def _scheme_of(config: StorageConfig) -> str:
    assert config.remote is not None
    return config.remote.scheme
