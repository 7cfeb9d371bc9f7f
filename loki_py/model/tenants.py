"""Validate tenant IDs, with Loki's rules and error messages."""

import re

from loki_py.errors import TenantInvalid

TENANT_LABEL = "__tenant_id__"
"""In a query of several tenants, the label that says whose a stream is."""

TENANT_BYTES_MAX = 150
_UNSUPPORTED = re.compile(r"[^a-zA-Z0-9!\-_.*'()]")


def check_tenant(tenant: str) -> None:
    """Raise TenantInvalid unless this is a valid tenant ID."""
    bad = _UNSUPPORTED.search(tenant)
    if bad:
        raise TenantInvalid(
            f"tenant ID '{tenant}' contains unsupported character '{bad[0]}'"
        )
    if len(tenant) > TENANT_BYTES_MAX:
        raise TenantInvalid(f"tenant ID is too long: max {TENANT_BYTES_MAX} characters")
    if tenant in {".", ".."}:
        raise TenantInvalid("tenant ID is '.' or '..'")
    if not tenant:
        raise TenantInvalid("no org id", status=401)
