"""Construct the Iceberg and ClickHouse exports; imported only with `lake.enabled`."""

from collections.abc import Callable
from functools import partial

from prometheus_client import Counter

from loki_py.app.base import Base
from loki_py.base.system.extras import require_extra
from loki_py.compaction.process import JobRunner
from loki_py.lake.publishing import Publisher
from loki_py.lake.sink import Sink


def tables_of(
    base: Base, jobs: JobRunner, failures: Counter, owns: Callable[[str], bool | None]
) -> tuple[Publisher, list[Sink]]:
    """Return the publisher of Iceberg tables, and a sink for each ClickHouse database.

    Raises: ConfigInvalid if an optional library is missing.
    """
    config = base.config
    require_extra("lake", "pyiceberg", needed_by="lake.enabled")
    if config.lake.clickhouse:
        require_extra("lake", "clickhouse_connect", needed_by="lake.clickhouse")
    new_runner = partial(base.environment.job_runner_of, config, base.instance_id)
    sinks = [
        Sink(dsn.get_secret_value(), new_runner(), failures, owns)
        for dsn in config.lake.clickhouse
    ]

    def on_current(tenant: str, name: str) -> None:
        for sink in sinks:
            sink.note(tenant, name)

    publisher = Publisher(
        base.store.store,
        jobs,
        base.clock,
        base.store.location,
        flush_ns=config.ingester.chunk_age_ns_max + config.ingester.head_age_ns_max,
        delay_ns=config.compactor.grace_ns,
        on_current=on_current,
    )
    return publisher, sinks
