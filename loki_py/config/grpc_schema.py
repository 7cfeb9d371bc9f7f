"""gRPC between the processes of a cluster: limits, deadlines, TLS."""

from typing import ClassVar, Literal, Self

from pydantic import Field, model_validator

from loki_py.base.time_units import NS_PER_S
from loki_py.config.sections import PositiveNs, Section, SizeBytes, ZeroMeans
from loki_py.config.units import MIB


class ServerTlsConfig(Section):
    """`server.http_tls_config` and `server.grpc_tls_config`: a listener's TLS files.

    The HTTP listener reloads its files at runtime and uses them for new connections.

    Attributes:
        client_auth_type: whether a client needs a certificate signed by
            `client_ca_file` (mutual TLS).
    """

    zero_means: ClassVar[ZeroMeans] = {"client_auth_type": None}

    cert_file: str = ""
    key_file: str = ""
    client_auth_type: Literal["NoClientCert", "RequireAndVerifyClientCert"] = (
        "NoClientCert"
    )
    client_ca_file: str = ""

    @model_validator(mode="after")
    def _check(self) -> Self:
        if bool(self.cert_file) != bool(self.key_file):
            raise ValueError("cert_file and key_file must be set together")
        if self.is_mutual and not (self.cert_file and self.client_ca_file):
            raise ValueError("client_auth_type needs cert_file and client_ca_file")
        return self

    @property
    def is_on(self) -> bool:
        return bool(self.cert_file)

    @property
    def is_mutual(self) -> bool:
        """Whether clients need a certificate."""
        return self.client_auth_type == "RequireAndVerifyClientCert"


class GrpcClientConfig(Section):
    """`ingester_client.grpc_client_config`: settings for calls to other processes.

    Attributes:
        message_bytes_max: the largest message, sent or received.
        tls_server_name: the name in the server's certificate, if it is not the address.
    """

    message_bytes_max: SizeBytes = Field(256 * MIB, alias="max_recv_msg_size")
    tls_enabled: bool = False
    tls_ca_path: str = ""
    tls_cert_path: str = ""
    tls_key_path: str = ""
    tls_server_name: str = ""

    @model_validator(mode="after")
    def _check(self) -> Self:
        if bool(self.tls_cert_path) != bool(self.tls_key_path):
            raise ValueError("tls_cert_path and tls_key_path must be set together")
        return self


class IngesterClientConfig(Section):
    """`ingester_client`: how distributors and queriers call ingesters.

    Attributes:
        call_ns_max: the deadline of a call.
        inflight_bytes_max: the most bytes of unacknowledged pushes to one ingester;
            beyond it, pushes to this ingester fail at once.
    """

    zero_means: ClassVar[ZeroMeans] = {"remote_timeout": None}

    call_ns_max: PositiveNs = Field(5 * NS_PER_S, alias="remote_timeout")
    inflight_bytes_max: SizeBytes = Field(128 * MIB, alias="max_inflight_size")
    grpc: GrpcClientConfig = Field(
        GrpcClientConfig.model_construct(), alias="grpc_client_config"
    )
