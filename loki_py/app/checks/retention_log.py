"""Log which retention is in force, and warn about settings that look like errors."""

from collections.abc import Iterator, Mapping
from typing import Any

from loki_py.base.runtime.logs import logger_of
from loki_py.config.limits import RETENTION_LIMITS, Limits
from loki_py.config.schema import Config
from loki_py.config.units import print_bytes, print_duration
from loki_py.deletion.retention import is_brief

TENANTS_MAX = 20
"""The maximum number of tenants whose retention is logged individually."""

log = logger_of("retention")


def log_retention(config: Config, tenants: Mapping[str, Limits]) -> None:
    """Log the default retention settings and the tenants' overrides."""
    own = {
        f"overrides.{tenant}": limits
        for tenant, limits in sorted(tenants.items())
        if limits.given & RETENTION_LIMITS
    }
    sections = {"limits_config": config.limits, **own}
    if not config.compactor.retention_enabled:
        log.info("retention is off: entries never expire and cannot be deleted")
        if keys := list(_limiting_keys(config, sections)):
            log.warning(
                "retention is set, but off; compactor.retention_enabled turns it on",
                keys=",".join(keys[:TENANTS_MAX]),
            )
        return
    share = config.storage.disk_share_max
    disk = {"disk_share_max": share} if share else {}
    log.info("retention enabled", **_described(config.limits), **disk, tenants=len(own))
    for section, limits in list(own.items())[:TENANTS_MAX]:
        log.info("retention enabled", section=section, **_described(limits))
    for section, limits in sections.items():
        if "retention_period" in limits.given and is_brief(limits.retention_period_ns):
            log.warning(
                "retention period is below a day; m means minutes, not months",
                key=f"{section}.retention_period",
                period=print_duration(limits.retention_period_ns),
            )


def _limiting_keys(config: Config, sections: Mapping[str, Limits]) -> Iterator[str]:
    if config.storage.disk_share_max:
        yield "storage.disk_share_max"
    for section, limits in sections.items():
        values = {
            "retention_period": limits.retention_period_ns,
            "retention_stream": limits.retention_stream,
            "retention_bytes": limits.retention_bytes,
        }
        given = (name for name in values if name in limits.given and values[name])
        yield from (f"{section}.{name}" for name in given)


def _described(limits: Limits) -> dict[str, Any]:
    period_ns = limits.retention_period_ns
    fields: dict[str, Any] = {
        "period": print_duration(period_ns) if period_ns else "unlimited"
    }
    if limits.retention_stream:
        fields["stream_rules"] = len(limits.retention_stream)
    if limits.retention_bytes:
        fields["size"] = print_bytes(limits.retention_bytes)
    return fields
