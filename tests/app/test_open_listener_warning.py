"""Startup warnings about settings that allow more access than may be intended."""

import pytest

from loki_py.app.security import security_warnings
from loki_py.config.loader import parse_config

HTTP = "server.http_listen_address"
ADMIN = "server.admin_listen_address"
OTLP = "otlp.grpc_listen_address"
GRPC = "server.grpc_listen_address"
TLS = "server.http_tls_config"
CERT = (f"{TLS}.cert_file=a", f"{TLS}.key_file=b", f"{TLS}.client_ca_file=c")
MUTUAL = (*CERT, f"{TLS}.client_auth_type=RequireAndVerifyClientCert")
TOKENS = ("security.enabled=true", "security.tokens_file=x")
CLUSTER = (
    "common.ring.kvstore.store=etcd",
    "common.ring.kvstore.etcd.endpoints=[a:1]",
    f"{GRPC}=fd00::1",
)


@pytest.mark.parametrize(
    ("assignments", "settings"),
    [
        ([], []),
        ([f"{HTTP}=0.0.0.0"], [HTTP]),
        ([f"{HTTP}=10.0.0.7", f"{OTLP}=fd00::1"], [HTTP, OTLP]),
        ([f"{ADMIN}=logs.example"], [ADMIN]),
        ([f"{HTTP}=0.0.0.0", *TOKENS], []),
        ([f"{HTTP}=0.0.0.0", *MUTUAL], []),
        ([f"{HTTP}=127.0.0.9", *CERT], [f"{TLS}.client_ca_file"]),
        ([f"{GRPC}=fd00::1"], []),
        (CLUSTER, [GRPC]),
    ],
)
def test_open_listener_warning_names_the_setting(assignments, settings):
    config = parse_config("", assignments=assignments)

    assert [key for key, _ in security_warnings(config)] == settings
