"""Whether a store separates tenants, and how that is decided. Pure.

The rules are in docs/operate/tenants.md, and the record in docs/formats/store-marks.md.
"""

from collections.abc import Collection
from enum import Enum

import msgspec

from loki_py.errors import ConfigInvalid
from loki_py.model.problems import listed

VERSION = 1


class Mode(Enum):
    """What `X-Scope-OrgID` means; the values are stored."""

    SEPARATE = "separate"
    """It names the tenant."""
    SHARED = "shared"
    """All lines belong to `no_auth_tenant`, for which clients may use one more name."""
    OFF = "off"
    """All lines belong to `no_auth_tenant`, and the header is ignored."""


class TenancyRecord(msgspec.Struct, frozen=True):
    """The mode of a store.

    Attributes:
        name: in a shared store, the first name that a client has sent.
    """

    mode: Mode
    name: str = ""
    version: int = VERSION


def tenancy_of(
    written: Mode | None,
    recorded: TenancyRecord | None,
    tenants: Collection[str],
    no_auth_tenant: str,
) -> TenancyRecord:
    """Return the mode in force.

    Args:
        written: the mode that the settings ask for.
        tenants: those that have data.

    Raises: ConfigInvalid if that mode would hide a tenant's lines.
    """
    others = sorted({*tenants} - {no_auth_tenant})
    if recorded is not None and written in {None, recorded.mode}:
        found = recorded
    elif written is not None:
        found = TenancyRecord(written)
    else:
        found = TenancyRecord(Mode.SHARED if tenants and not others else Mode.SEPARATE)
    if others and found.mode is not Mode.SEPARATE:
        raise ConfigInvalid(
            f"tenancy is off, which would hide the lines of {listed(others)}, because "
            f"every request would belong to {no_auth_tenant!r}. Start with --tenants "
            "(tenants_enabled: true), or set no_auth_tenant to the only tenant"
        )
    return found
