"""Construct what the compactor needs to keep the lake up to date."""

from loki_py.app.parts import Brought, Parts
from loki_py.compaction.process import JobRunner
from loki_py.lake.extra import require_extra
from loki_py.lake.publishing import Publisher


def tables_of(parts: Parts, jobs: JobRunner) -> tuple[Publisher, Brought]:
    """Raise ConfigInvalid if a library is missing."""
    config = parts.config
    require_extra("pyiceberg", needed_by="lake.enabled")
    publisher = Publisher(
        parts.store.store,
        jobs,
        parts.clock,
        parts.store.location,
        flush_ns=config.ingester.chunk_age_ns_max + config.ingester.head_age_ns_max,
        delay_ns=config.compactor.grace_ns,
    )
    return publisher, Brought()
