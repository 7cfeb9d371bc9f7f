"""Construct the services of the lake; imported only if one is configured."""

from collections.abc import Mapping
from typing import Any

from prometheus_client import Counter

from loki_py.app.parts import Brought, Parts
from loki_py.compaction.process import JobRunner, MergeProcess
from loki_py.lake.extra import require_extra
from loki_py.lake.publishing import Publisher
from loki_py.lake.sink import Sink
from loki_py.runtime.lifecycle import Service


def flight_of(parts: Parts, components: Mapping[str, Any]) -> Service:
    from loki_py.api.flight import FlightService  # noqa: PLC0415  # loads a gRPC

    return FlightService(
        parts.api,
        parts.config.server,
        parts.config.lake.flight_listen_port,
        components.get("queries"),
        components.get("batches"),
    )


def tables_of(
    parts: Parts, jobs: JobRunner, failures: Counter
) -> tuple[Publisher, Brought]:
    """Raise ConfigInvalid if a library is missing."""
    config = parts.config
    require_extra("pyiceberg", needed_by="lake.enabled")
    if config.lake.clickhouse:
        require_extra("clickhouse_connect", needed_by="lake.clickhouse")
    sinks = [
        Sink(
            dsn.get_secret_value(), MergeProcess((config, parts.instance_id)), failures
        )
        for dsn in config.lake.clickhouse
    ]

    def on_current(tenant: str, name: str) -> None:
        for sink in sinks:
            sink.note(tenant, name)

    publisher = Publisher(
        parts.store.store,
        jobs,
        parts.clock,
        parts.store.location,
        flush_ns=config.ingester.chunk_age_ns_max + config.ingester.head_age_ns_max,
        delay_ns=config.compactor.grace_ns,
        on_current=on_current,
    )
    services = {f"clickhouse-{number}": sink for number, sink in enumerate(sinks)}
    return publisher, Brought(services, asked={"sinks": sinks})
