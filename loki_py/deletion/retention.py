"""Validate a tenant's retention limits, and convert them to a `Retention`. Pure."""

from functools import partial

from loki_py.config.limits import Limits
from loki_py.errors import ConfigInvalid, QueryInvalid
from loki_py.logql.parser import parse_selector
from loki_py.model.tombstones import FOR_EVER, Retention, StreamRetention


def check_retention(limits: Limits) -> None:
    """Validate the `retention_stream` selectors, unless the limits only inherit them.

    Raises: ConfigInvalid, naming the limit and the selector.
    """
    if "retention_stream" not in limits.given:
        return
    for rule in limits.retention_stream:
        try:
            parse_selector(rule.selector, allows_any=True)
        except QueryInvalid as error:
            raise ConfigInvalid(
                f"retention_stream: selector {rule.selector!r}: {error}"
            ) from None


def retention_of(limits: Limits) -> Retention:
    """Return the retention of limits that have passed `check_retention`."""
    if not limits.retention_period_ns and not limits.retention_stream:
        return FOR_EVER
    matchers_of = partial(parse_selector, allows_any=True)
    streams = tuple(
        StreamRetention(matchers_of(rule.selector), rule.period, rule.priority)
        for rule in limits.retention_stream
    )
    return Retention(limits.retention_period_ns, streams)
