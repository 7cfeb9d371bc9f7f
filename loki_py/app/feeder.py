"""Construct the feeder of a process."""

from functools import partial

from loki_py.app.parts import Brought, Parts
from loki_py.runtime.lifecycle import Service
from loki_py.runtime.logs import logger_of

_log = logger_of("feeder")


def feeder_brings(parts: Parts) -> Brought:
    """Bring only routes if there are no sources."""
    if parts.config.feeder.sources:
        return _with_sources(parts)
    if parts.roles == {"feeder"}:
        _log.warning("feeder.sources is empty, so this process does nothing")
    return Brought({}, asked={"feeder": None})


def _with_sources(parts: Parts) -> Brought:
    # A start without sources needs neither the decoders nor boto3.
    # ruff: disable[PLC0415]
    from loki_py.feeder.ledger import Ledger
    from loki_py.feeder.listing import Lister
    from loki_py.feeder.routing import Router
    from loki_py.feeder.service import Feeder, FeederMetrics
    from loki_py.feeder.sqs import SqsConsumer
    from loki_py.feeder.status import FeederParts
    from loki_py.storage.s3 import new_client
    # ruff: enable[PLC0415]

    config, own, cluster = parts.config, parts.config.feeder, parts.cluster
    s3 = own.s3.instead_of(config.common.storage.s3)
    feeder = Feeder(
        Router(own.sources, config.common.storage, config.no_auth_tenant),
        Ledger(parts.store.store),
        FeederMetrics(parts.registry),
        new_client=partial(new_client, s3),
        push=parts.backfill.push,
        concurrency=own.concurrency,
    )
    services: dict[str, Service] = {**parts.deletion.services} if parts.deletion else {}
    lister = Lister(feeder, parts.clock, own.list_interval_ns)
    if cluster is not None:
        ring = cluster.member_of("feeder")
        services |= {"backfill-replication": cluster.backfill_sink, "feeder-ring": ring}
        lister = Lister(feeder, parts.clock, own.list_interval_ns, ring.has)
    services |= {"feeder": feeder, "feeder-listing": lister}
    queue = None
    if own.sqs.queue_url:
        services["feeder-sqs"] = queue = SqsConsumer(feeder, own.sqs, s3)
    return Brought(services, asked={"feeder": FeederParts(feeder, lister, queue)})
