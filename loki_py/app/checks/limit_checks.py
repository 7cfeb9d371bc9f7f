"""Check the selectors in limits, which the configuration alone cannot parse."""

from pathlib import Path

from prometheus_client import CollectorRegistry

from loki_py.config.limits import Limits
from loki_py.config.overrides import FileOverrides
from loki_py.config.schema import Config
from loki_py.errors import ConfigInvalid, QueryInvalid
from loki_py.logql.parser import parse_selector


def check_selectors(limits: Limits) -> None:
    """Validate the selectors of retention and policies, except inherited ones.

    Raises: ConfigInvalid, naming the limit and the selector.
    """
    policies = limits.policy_stream_mapping.values()
    selectors = {
        "retention_stream": [rule.selector for rule in limits.retention_stream],
        "policy_stream_mapping": [rule.selector for each in policies for rule in each],
    }
    for name in sorted(limits.given & selectors.keys()):
        for selector in selectors[name]:
            try:
                parse_selector(selector, allows_any=True)
            except QueryInvalid as error:
                raise ConfigInvalid(f"{name}: selector {selector!r}: {error}") from None


def overrides_of(config: Config, registry: CollectorRegistry) -> FileOverrides:
    """Return the tenants' limits, which pass these checks whenever they are read."""
    return FileOverrides(
        [Path(path) for path in config.runtime.file.split(",") if path],
        config.limits,
        period_ns=config.runtime.period_ns,
        registry=registry,
        check=check_selectors,
    )
