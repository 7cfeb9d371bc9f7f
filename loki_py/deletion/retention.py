"""Convert a tenant's retention limits to a `Retention`. Pure."""

from functools import partial

from loki_py.config.limits import Limits
from loki_py.logql.parser import parse_selector
from loki_py.model.tombstones import FOR_EVER, Retention, StreamRetention


def retention_of(limits: Limits) -> Retention:
    """Return the retention of limits whose selectors are valid."""
    if not limits.retention_period_ns and not limits.retention_stream:
        return FOR_EVER
    matchers_of = partial(parse_selector, allows_any=True)
    streams = tuple(
        StreamRetention(matchers_of(rule.selector), rule.period, rule.priority)
        for rule in limits.retention_stream
    )
    return Retention(limits.retention_period_ns, streams)
