"""Files that only a connection or an event reads are checked for the status."""

from types import SimpleNamespace

import pytest
from fakes.certificates import Authority

from loki_py.app.checks.file_checks import file_checks_of, run_checks
from loki_py.config.loader import parse_config
from loki_py.errors import ConfigInvalid

ETCD = "common.ring.kvstore.etcd"
CLUSTER = "common.ring.kvstore.store=etcd", f"{ETCD}.endpoints=['127.0.0.1:1']"
URL = "http://127.0.0.1:1"


def check(*assignments, roles=("ruler",)):
    config = parse_config("", assignments=assignments)
    run_checks(list(file_checks_of(SimpleNamespace(config=config, roles=roles))))


@pytest.mark.parametrize(
    "key", ["server.grpc_tls_config", "ingester_client.grpc_client_config", ETCD]
)
def test_key_of_another_certificate_is_reported(tmp_path, key):
    def check_with(private):
        given = "tls_enabled=true", f"tls_cert_path={public}", f"tls_key_path={private}"
        if key.startswith("server"):
            given = f"cert_file={public}", f"key_file={private}"
        check(*CLUSTER, *(f"{key}.{each}" for each in given))

    authority = Authority(tmp_path)
    (public, own), (_, other) = authority.issue("a"), authority.issue("b")
    check_with(own)

    with pytest.raises(ConfigInvalid, match=f"^{key}: .*mismatch"):
        check_with(other)


def test_url_file_without_a_url_is_reported_but_not_shown(tmp_path):
    (path := tmp_path / "url").write_text("a secret")

    with pytest.raises(ConfigInvalid, match=r"chat\.url_file: the URL") as caught:
        check(f"ruler.webhooks={{chat: {{url_file: {path}}}}}")

    assert "secret" not in str(caught.value)


def test_missing_file_of_a_receiver_counts_only_where_it_is_used(tmp_path):
    client = f"{{url: '{URL}', bearer_token_file: {tmp_path}/gone}}"
    clients, on = (
        f"ruler.remote_write.clients={{a: {client}}}",
        "ruler.remote_write.enabled=true",
    )
    check(clients)
    check(clients, on, roles=("querier",))

    with pytest.raises(ConfigInvalid, match=r"clients\.a\.bearer_token_file: .*gone"):
        check(clients, on)
