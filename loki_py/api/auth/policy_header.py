"""Loki's header `X-Prom-Label-Policy`, by which a proxy restricts a request. Pure.

Its values are `tenant:selector` items, separated by commas, with percent escapes in the
selectors. A stream must match one of its tenant's selectors.
"""

import re
from collections import defaultdict
from functools import lru_cache
from urllib.parse import unquote_to_bytes

from loki_py.api.auth.rights import selector_of
from loki_py.api.auth.tenants import RawHeaders
from loki_py.errors import PolicyInvalid, QueryInvalid, TenantInvalid
from loki_py.model.label_policy import UNRESTRICTED, LabelPolicy, restriction_of
from loki_py.model.matchers import Selector
from loki_py.model.tenants import check_tenant

NAME = b"x-prom-label-policy"

ITEMS_MAX = 1_000
"""The maximum number of items in a request; they are parsed on the event loop."""

CACHED_MAX = 256
"""The maximum number of parsed headers that are cached."""

_BAD_ESCAPE = re.compile(b"%(?![0-9a-fA-F]{2})")


def policy_in(headers: RawHeaders) -> LabelPolicy:
    """Return the restrictions that a request's headers put on each tenant.

    Raises: PolicyInvalid.
    """
    values = [value for name, value in headers if name == NAME]
    return _parsed(b",".join(values)) if values else UNRESTRICTED


@lru_cache(CACHED_MAX)
def _parsed(header: bytes) -> LabelPolicy:
    items = header.split(b",")
    if len(items) > ITEMS_MAX:
        raise PolicyInvalid(f"{len(items)} label policies; limit is {ITEMS_MAX}")
    selectors: dict[str, list[Selector]] = defaultdict(list)
    for number, item in enumerate(items, start=1):
        try:
            tenant, selector = _item_of(item.strip())
        except (QueryInvalid, TenantInvalid, ValueError) as error:
            raise PolicyInvalid(f"label policy {number}: {error}") from None
        selectors[tenant].append(selector)
    return {tenant: (restriction_of(each),) for tenant, each in selectors.items()}


def _item_of(item: bytes) -> tuple[str, Selector]:
    name, _, escaped = item.partition(b":")
    if not (name and escaped):
        raise ValueError("expected tenant:selector; write commas in selectors as %2C")
    if _BAD_ESCAPE.search(escaped):
        raise ValueError("invalid percent escape")
    # A policy for a name that no tenant can have would silently restrict nothing.
    check_tenant(tenant := name.decode("latin-1"))
    return tenant, selector_of(unquote_to_bytes(escaped).decode())
