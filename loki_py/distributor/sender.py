"""The sender of a push, as metrics and refusals name it. Pure."""

from ipaddress import ip_address
from typing import NamedTuple

from loki_py.base.time_units import HOUR_NS


class Origin(NamedTuple):
    """Where a push came from.

    Attributes:
        address: that of the connection's peer.
        token: the name of the client's token.
        forwarded_for: the header X-Forwarded-For, which any client can set.
    """

    address: str = ""
    token: str = ""
    forwarded_for: bytes = b""

    def shown_address(self) -> str:
        """Return the address, as `client via proxy` if a proxy names its client."""
        client = self.forwarded_for.partition(b",")[0].partition(b"%")[0]
        try:
            return f"{ip_address(client.decode().strip())} via {self.address}"
        except ValueError:
            return self.address


NO_ORIGIN = Origin()


class Sender(NamedTuple):
    """The tenant, protocol and origin of a push, and the tenant's retention period."""

    tenant: str
    push_format: str
    retention_ns: int
    origin: Origin = NO_ORIGIN

    def labels(self) -> tuple[str, str, str]:
        """Return the labels `tenant`, `retention_hours` and `format`."""
        return self.tenant, str(self.retention_ns // HOUR_NS), self.push_format
