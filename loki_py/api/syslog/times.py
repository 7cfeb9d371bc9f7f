"""Decide whether a syslog message can keep its own time. Pure."""

from datetime import tzinfo

import numpy as np
import pyarrow.compute as pc

from loki_py.base.time_units import NS_PER_S
from loki_py.config.limits import Limits
from loki_py.importing.times.names import ZONE_ABBREVIATIONS, zone_named
from loki_py.importing.times.stamps import OFFSET_STEP_S
from loki_py.importing.times.zones import offsets_at
from loki_py.model.batch import Timestamps
from loki_py.model.results import Mask
from loki_py.wire.syslog.messages import NAMED_ZONE, NO_ZONE, Messages

AGE_SHARE_MAX = 0.9
"""The share of a limit on age that is used, because a message may wait to be stored."""


def times_of(messages: Messages, zone: tzinfo | None, now_ns: int) -> Timestamps:
    """Return the messages' own times in unix nanoseconds; 0 for none.

    Args:
        zone: of times that name none, or an unknown or ambiguous one.
    """
    times, is_local = messages.time_ns.copy(), messages.zone == NO_ZONE
    if len(named := np.flatnonzero(messages.zone == NAMED_ZONE)):
        is_local[named] = True
        stamps = messages.stamp.take(named)
        names = pc.replace_substring_regex(stamps, "^.*[0-9 ]([A-Z]+)[ 0-9]*$", r"\1")
        for name in ZONE_ABBREVIATIONS.intersection(names.unique().to_pylist()):
            rows = named[np.asarray(pc.equal(names, name))]
            times[rows] = _from_local(times[rows], zone_named(name) or zone, now_ns)
            is_local[rows] = False
    if is_local.any():
        times[is_local] = _from_local(times[is_local], zone, now_ns)
    return times


def _from_local(local: Timestamps, zone: tzinfo | None, now_ns: int) -> Timestamps:
    """Of the two passes of the hour that repeats in autumn, take the nearer to now."""
    steps, at = np.unique(local // (OFFSET_STEP_S * NS_PER_S), return_inverse=True)
    offsets_s = [offsets_at(step * OFFSET_STEP_S, zone) for step in steps.tolist()]
    first, second = local - np.array(offsets_s)[at].T * NS_PER_S
    is_first: Mask = abs(first - now_ns) <= abs(second - now_ns)
    times: Timestamps = np.where(is_first, first, second)
    return times


def are_storable(
    times: Timestamps,
    newest_ns: Timestamps,
    limits: Limits,
    *,
    window_ns: int,
    now_ns: int,
) -> Mask:
    """Return which times are neither refused, nor hidden at once by retention.

    Args:
        newest_ns: for each message, the newest time that its stream had before.
        window_ns: how far a time may be behind that; 0 for no limit.
    """
    fits = (times > 0) & (times <= now_ns + limits.creation_grace_ns)
    age_ns_max = limits.sample_age_ns_max if limits.reject_old_samples else 0
    for age_ns in filter(None, (age_ns_max, limits.retention_period_ns)):
        fits &= times >= now_ns - int(age_ns * AGE_SHARE_MAX)
    if window_ns and not limits.shard_streams.accepts_any_order:
        fits &= times >= newest_ns - window_ns
    return fits
