"""The kinds of remote object stores. A directory is used if none is configured."""

from collections.abc import Callable, Iterator, Sequence
from importlib import import_module
from itertools import groupby
from typing import TypeAlias

from prometheus_client import CollectorRegistry

from loki_py.config.storage_schema import StorageConfig
from loki_py.storage.abc import Bucket

NewBuckets: TypeAlias = Callable[
    [Sequence[StorageConfig], CollectorRegistry], Sequence[Bucket]
]
"""Returns a client for each place, not yet connected. They share their metrics."""

BUCKETS = {"s3": "loki_py.storage.s3"}
"""By `BucketConfig.scheme`, the module whose `new_buckets` is a `NewBuckets`. Only
the one in use is imported, because the libraries of clouds are slow to load."""


def buckets_of(
    places: Sequence[StorageConfig], registry: CollectorRegistry
) -> Iterator[Bucket]:
    """Yield a client for each of some remote places."""
    for scheme, alike in groupby(places, _scheme_of):
        new_buckets: NewBuckets = import_module(BUCKETS[scheme]).new_buckets
        yield from new_buckets(list(alike), registry)


def _scheme_of(place: StorageConfig) -> str:
    assert place.remote is not None
    return place.remote.scheme
