"""What processes know of a tenant's use of its limits, and how that adds up. Pure."""

from collections.abc import Iterable, Mapping, Sequence
from typing import NamedTuple

import msgspec

WARNED_RATIO = 0.8
"""The status warns of a tenant that uses this much of a limit."""

REPORTED_RATIO = 0.01
"""A process leaves smaller ratios out of its status and its metrics."""

RATE, STREAMS = "rate", "streams"
"""The names of the limits, in a status and in metrics."""


class StreamCount(NamedTuple):
    """A tenant's active streams in one ingester.

    Attributes:
        ratio: of the count that this ingester allows; 0 without a limit.
    """

    active: int = 0
    ratio: float = 0


class TenantLoad(msgspec.Struct, omit_defaults=True):
    """The figures of one tenant in one process, or in all.

    Attributes:
        rate_ratio, streams_ratio: the used part of the limit; 0 without one.
        label, label_values: the label with the most values in one ingester.
    """

    rate_bytes: float = 0
    rate_ratio: float = 0
    streams: int = 0
    streams_ratio: float = 0
    label: str = ""
    label_values: int = 0
    refused_lines: int = 0
    refused_bytes: int = 0
    queries: int = 0
    query_ns: int = 0
    query_bytes: int = 0


class ProcessLoads(msgspec.Struct):
    """The tenants of one process; refusals and queries are counted from `since_ns`."""

    since_ns: int
    tenants: dict[str, TenantLoad]


def total_of(loads: Sequence[TenantLoad], replication_factor: int) -> TenantLoad:
    """Add up the processes; a stream counts once, also if a replica is absent."""
    streams = [each.streams for each in loads if each.streams]
    widest = max(loads, key=lambda each: each.label_values, default=TenantLoad())
    return TenantLoad(
        rate_bytes=sum(each.rate_bytes for each in loads),
        rate_ratio=sum(each.rate_ratio for each in loads),
        streams=round(sum(streams) / min(replication_factor, len(streams) or 1)),
        streams_ratio=max((each.streams_ratio for each in loads), default=0),
        label=widest.label,
        label_values=widest.label_values,
        refused_lines=sum(each.refused_lines for each in loads),
        refused_bytes=sum(each.refused_bytes for each in loads),
        queries=sum(each.queries for each in loads),
        query_ns=sum(each.query_ns for each in loads),
        query_bytes=sum(each.query_bytes for each in loads),
    )


def near_limits(processes: Iterable[Mapping[str, Mapping[str, float]]]) -> list[str]:
    """Describe the limits that are nearly reached, the fullest first.

    Args:
        processes: for each, the ratios by limit and tenant. Distributors share a rate,
            and each ingester has a limit of streams of its own.
    """
    totals: dict[tuple[str, str], float] = {}
    for ratios in processes:
        for limit, by_tenant in ratios.items():
            for tenant, ratio in by_tenant.items():
                known = totals.get(key := (tenant, limit), 0)
                totals[key] = known + ratio if limit == RATE else max(known, ratio)
    return [
        f"{tenant} uses {ratio:.0%} of its limit of {limit}"
        for (tenant, limit), ratio in sorted(totals.items(), key=lambda pair: -pair[1])
        if ratio >= WARNED_RATIO
    ]
