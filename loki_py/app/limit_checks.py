"""Check the selectors in limits, which the configuration alone cannot parse."""

from loki_py.config.limits import Limits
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
