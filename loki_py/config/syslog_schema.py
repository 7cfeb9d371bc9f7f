"""`syslog`: the listeners for routers, rsyslog and other senders of syslog."""

from typing import Annotated

from pydantic import AfterValidator, Field, field_validator

from loki_py.config.grpc_schema import ServerTlsConfig
from loki_py.config.sections import Count, Port, Section, SizeBytes
from loki_py.config.units import MIB
from loki_py.config.zones import LOCAL, checked_zone
from loki_py.errors import TenantInvalid
from loki_py.model.tenants import check_tenant


class SyslogConfig(Section):
    """`syslog`: off unless a port is set.

    Attributes:
        listen_address: if empty, the HTTP listen address.
        tls_config: for the TCP port.
        labels: added to all streams.
        timezone: of timestamps that name none.
        streams_max: further pairs of host and program share one stream.
    """

    listen_address: str = ""
    tcp_listen_port: Port = 0
    udp_listen_port: Port = 0
    tls_config: ServerTlsConfig = ServerTlsConfig.model_construct()
    tenant: str = ""
    labels: dict[str, str] = Field(default_factory=dict)
    timezone: Annotated[str, AfterValidator(checked_zone)] = LOCAL
    use_incoming_timestamp: bool = True
    connections_max: Count = Field(500, alias="max_connections")
    message_bytes_max: SizeBytes = Field(
        64 << 10, alias="max_message_size", ge=480, le=MIB
    )
    streams_max: Count = Field(2_000, alias="max_streams")

    @property
    def is_on(self) -> bool:
        return bool(self.tcp_listen_port or self.udp_listen_port)

    @field_validator("labels")
    @classmethod
    def _check_labels(cls, labels: dict[str, str]) -> dict[str, str]:
        for name in labels:
            if not (name.isascii() and name.isidentifier()):
                raise ValueError(f"{name!r} is not a label name")
            if name in {"host", "service_name"}:
                raise ValueError(f"{name} comes from each message")
        return labels

    def check_tenant(self, only: str | None, *, is_required: bool) -> None:
        """Raise ValueError unless queries can reach the tenant.

        Args:
            only: the only tenant, or None with tenancy.
            is_required: whether there is no default tenant.
        """
        if only is not None:
            if self.tenant not in {"", only}:
                raise ValueError(
                    f"syslog.tenant is set, but tenancy is off, so all logs belong to "
                    f"{only!r}; start with --tenants (tenants_enabled: true)"
                )
        elif self.is_on and (self.tenant or is_required):
            if not self.tenant:
                raise ValueError("with auth_enabled, syslog needs syslog.tenant")
            try:
                check_tenant(self.tenant)
            except TenantInvalid as error:
                raise ValueError(f"syslog.tenant: {error}") from None
