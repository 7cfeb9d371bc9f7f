"""Construct the feeder of a process."""

from functools import cache, partial
from typing import TYPE_CHECKING

from loki_py.app.base import Base, Component
from loki_py.app.deletion import Deletion
from loki_py.app.distributor import backfill_of
from loki_py.app.ingester import Ingesters
from loki_py.base.runtime.lifecycle import Service
from loki_py.config.schema import Config
from loki_py.config.sections import Section
from loki_py.config.storage_schema import AzureAccount, GcsAccount
from loki_py.distributor.backfill import Backfill
from loki_py.distributor.metrics import DistributorMetrics

if TYPE_CHECKING:
    from loki_py.importing.buckets.abc import SourceBucket
    from loki_py.importing.feeder.status import FeederParts


def feeder_component(
    base: Base, ingesters: Ingesters, deletion: Deletion, backfill: Backfill | None
) -> Component[FeederParts]:
    """Return the feeder of a process with `feeder.sources`.

    Args:
        backfill: the distributor's backfill path; None without a distributor.
    """
    # Import here, so that a process without feeder sources starts without loading the
    # decoders and boto3.
    # ruff: disable[PLC0415]
    from loki_py.importing.feeder.ledger import Ledger
    from loki_py.importing.feeder.listing import Lister
    from loki_py.importing.feeder.routing import Router
    from loki_py.importing.feeder.service import Feeder, FeederMetrics
    from loki_py.importing.feeder.sqs import SqsConsumer
    from loki_py.importing.feeder.status import FeederParts
    # ruff: enable[PLC0415]

    config, own, cluster = base.config, base.config.feeder, ingesters.cluster
    if backfill is None:
        metrics = DistributorMetrics(base.registry, base.refusals)
        backfill = backfill_of(base, ingesters, deletion, metrics)
    s3 = own.s3.instead_of(config.common.storage.s3)
    feeder = Feeder(
        Router(own.sources, config.common.storage, config.no_auth_tenant),
        Ledger(base.store.store),
        FeederMetrics(base.registry),
        new_clients=partial(_source_clients, config),
        push=backfill.push,
        concurrency=own.concurrency,
    )
    services: dict[str, Service] = {**deletion.services}
    lister = Lister(feeder, base.clock, own.list_interval_ns)
    if cluster is not None:
        ring = cluster.rings.feeders
        services |= {"replication": cluster.replicas.sink, "feeder-ring": ring}
        lister = Lister(feeder, base.clock, own.list_interval_ns, ring.has)
    services |= {"feeder": feeder, "feeder-listing": lister}
    queue = None
    if own.sqs.queue_url:
        services["feeder-sqs"] = queue = SqsConsumer(feeder, own.sqs, s3)
    return Component(FeederParts(feeder, lister, queue), services)


def _source_clients(config: Config) -> dict[str, SourceBucket]:
    """Return the client for each source bucket. Raises: ConfigInvalid, Unavailable."""
    # ruff: disable[PLC0415]
    from loki_py.importing.buckets.cloud import CloudBucket
    from loki_py.importing.buckets.s3 import S3Bucket
    from loki_py.storage.cloud.client import CloudClient
    from loki_py.storage.s3.client import new_client
    # ruff: enable[PLC0415]

    def is_default(section: Section) -> bool:
        return dict(section) == dict(type(section)())

    own, store = config.feeder, config.common.storage
    accounts: dict[str, AzureAccount | GcsAccount] = {
        "az": store.azure if is_default(own.azure) else own.azure,
        "gs": store.gcs if is_default(own.gcs) else own.gcs,
    }
    s3 = cache(lambda: new_client(own.s3.instead_of(store.s3)))
    clients: dict[str, SourceBucket] = {}
    for bucket in {each.bucket for each in own.sources}:
        scheme, _, name = bucket.rpartition("://")
        clients[bucket] = (
            CloudBucket(CloudClient(accounts[scheme], name))
            if scheme
            else S3Bucket(s3(), name)
        )
    return clients
