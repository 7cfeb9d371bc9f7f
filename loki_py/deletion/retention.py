"""A tenant's `Retention`: what its limits say, and what of that is in force. Pure."""

from dataclasses import replace
from functools import partial

from loki_py.base.time_units import DAY_NS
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


def is_brief(period_ns: int) -> bool:
    """Return whether a period is so short that it may be `90m` for `90d`."""
    return 0 < period_ns < DAY_NS


def until_confirmed(new: Retention, accepted: Retention) -> Retention:
    """Return `new`, but with no stream that falls from days to less than a day.

    For example, after `30d` the period `90m` counts as `30d`, but `7d` counts as it is.
    The rules of streams are never that short.
    """
    if not is_brief(new.period_ns):
        return new
    if not is_brief(accepted.period_ns):
        return replace(new, period_ns=accepted.period_ns)
    kept = {rule.matchers for rule in new.streams}
    removed = (rule for rule in accepted.streams if rule.matchers not in kept)
    return replace(new, streams=(*new.streams, *removed))
