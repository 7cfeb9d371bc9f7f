"""TLS for HTTP: handshakes before and after the certificate files change."""

import shutil
import ssl
import time

import pytest
from fakes.certificates import Authority
from fakes.slow_writer import SlowWriter
from prometheus_client import CollectorRegistry
from structlog.testing import capture_logs

from loki_py.base.runtime.clock import ManualClock
from loki_py.client.pools import tls_context
from loki_py.config.certificates import (
    ExpiryWatch,
    ServerCertificates,
    read_client_files,
)
from loki_py.config.grpc_schema import GrpcClientConfig, ServerTlsConfig
from loki_py.errors import ConfigInvalid


class Files:
    """A server's certificate files, and the settings that name them."""

    def __init__(self, folder, *, mutual=False):
        self.folder = folder
        self.authority = Authority(folder)
        self.use("first")
        self.trust(self.authority)
        self.config = ServerTlsConfig(
            cert_file=str(folder / "server.crt"),
            key_file=str(folder / "server.key"),
            client_ca_file=str(folder / "clients.pem") if mutual else "",
            client_auth_type="RequireAndVerifyClientCert" if mutual else "NoClientCert",
        )

    def use(self, name):
        """Issue a new certificate and install it as the server's certificate."""
        cert, key = self.authority.issue(name)
        shutil.copy(cert, self.folder / "server.crt")
        shutil.copy(key, self.folder / "server.key")

    def trust(self, authority):
        """Accept only clients whose certificate this authority issued."""
        shutil.copy(authority.file, self.folder / "clients.pem")

    def client(self, *, certificate=None):
        """Return an SSL context for a client."""
        context = tls_context(self.authority.file)
        context.verify_flags &= ~ssl.VERIFY_X509_STRICT
        if certificate is not None:
            context.load_cert_chain(*certificate)
        return context


def serial_seen(server, client):
    """Do a handshake; return the serial number of the server's certificate."""
    buffers = [ssl.MemoryBIO() for _ in range(2)]
    client_end = client.wrap_bio(buffers[0], buffers[1], server_hostname="localhost")
    server_end = server.wrap_bio(buffers[1], buffers[0], server_side=True)
    waiting = [client_end, server_end]
    for _ in range(10):
        for each in list(waiting):
            try:
                each.do_handshake()
                waiting.remove(each)
            except ssl.SSLWantReadError:
                continue
    assert not waiting
    return client_end.getpeercert()["serialNumber"]


def test_new_files_are_used_by_the_next_handshake(tmp_path):
    files = Files(tmp_path)
    certificates = ServerCertificates(files.config)
    first = serial_seen(certificates.context, files.client())

    files.use("second")
    certificates.load()

    assert serial_seen(certificates.context, files.client()) != first


def test_reloading_unchanged_files_keeps_the_certificate(tmp_path):
    files = Files(tmp_path)
    certificates = ServerCertificates(files.config)
    first = serial_seen(certificates.context, files.client())

    certificates.load()

    assert serial_seen(certificates.context, files.client()) == first


@pytest.mark.parametrize("name", ["server.crt", "server.key"])
def test_mismatched_certificate_and_key_are_not_used(tmp_path, name):
    files = Files(tmp_path)
    certificates = ServerCertificates(files.config)
    first = serial_seen(certificates.context, files.client())
    files.authority.issue("other")
    shutil.copy(tmp_path / name.replace("server", "other"), tmp_path / name)

    with pytest.raises(ConfigInvalid, match=r"server\.crt"):
        certificates.load()

    assert serial_seen(certificates.context, files.client()) == first


def test_mutual_tls_accepts_known_clients(tmp_path):
    files = Files(tmp_path, mutual=True)
    certificates = ServerCertificates(files.config)
    known = files.authority.issue("client", host="client")

    assert serial_seen(certificates.context, files.client(certificate=known))


def test_mutual_tls_rejects_clients_without_a_certificate(tmp_path):
    files = Files(tmp_path, mutual=True)
    certificates = ServerCertificates(files.config)

    with pytest.raises(ssl.SSLError, match="did not return a certificate"):
        serial_seen(certificates.context, files.client())


def test_clients_of_a_removed_authority_are_rejected(tmp_path):
    files = Files(tmp_path, mutual=True)
    certificates = ServerCertificates(files.config)
    known = files.authority.issue("client", host="client")
    client = files.client(certificate=known)
    assert serial_seen(certificates.context, client)

    files.trust(Authority(tmp_path, "another"))
    certificates.load()

    with pytest.raises(ssl.SSLError):
        serial_seen(certificates.context, client)


def test_half_written_list_of_authorities_locks_nobody_out(tmp_path, monkeypatch):
    files = Files(tmp_path, mutual=True)
    certificates = ServerCertificates(files.config)
    client = files.client(certificate=files.authority.issue("client", host="client"))
    authorities = Authority(tmp_path, "another"), files.authority
    parts = [each.file.read_text() for each in authorities]
    SlowWriter(monkeypatch).write(tmp_path / "clients.pem", *parts)

    certificates.load()

    assert serial_seen(certificates.context, client)


def test_client_keeps_its_files_without_waiting_while_they_change(
    tmp_path, monkeypatch
):
    writer, tls = SlowWriter(monkeypatch), GrpcClientConfig(tls_ca_path=f"{tmp_path}/a")
    writer.write(tmp_path / "a", "half", " and half")
    known = b"old", None, None

    assert (read_client_files(tls, known), writer.waits_s) == (known, [])
    assert read_client_files(tls, ()) == (b"half and half", None, None)


def test_certificate_without_its_key_is_refused():
    with pytest.raises(ValueError, match="must be set together"):
        ServerTlsConfig(cert_file="x")


def test_missing_file_is_a_configuration_error(tmp_path):
    config = ServerTlsConfig(
        cert_file=str(tmp_path / "a"), key_file=str(tmp_path / "b")
    )

    with pytest.raises(ConfigInvalid, match="No such file"):
        ServerCertificates(config)


DAY_S = 86_400


def test_expiring_certificate_is_logged_daily(tmp_path):
    cert, _ = Authority(tmp_path).issue("server", days=60)
    registry = CollectorRegistry()
    clock = ManualClock(time_ns=time.time_ns())
    watch = ExpiryWatch({"a.cert_file": str(cert)}, clock, registry)

    with capture_logs() as events:
        for _ in range(62 * 4):
            watch.load()
            clock.advance(DAY_S * 10**9 // 4)

    end_s = registry.get_sample_value(
        "loki_py_certificate_expiry_timestamp_seconds", {"setting": "a.cert_file"}
    )
    assert end_s == pytest.approx(time.time() + 60 * DAY_S, abs=60)
    days = [each["days_left"] for each in events]
    assert len(days) in {15, 16, 17}
    assert days == sorted(days, reverse=True)
    assert events[0]["event"] == "certificate expires soon"
    assert events[-1]["event"] == "certificate has expired"
    assert {each["setting"] for each in events} == {"a.cert_file"}


def test_expiry_watch_ignores_missing_and_invalid_files(tmp_path):
    (tmp_path / "odd").write_text("odd")
    files = {"a": str(tmp_path / "odd"), "b": str(tmp_path / "none")}

    with capture_logs() as events:
        ExpiryWatch(files, ManualClock(), CollectorRegistry()).load()

    assert events == []


def test_tls_1_2_can_be_refused(tmp_path):
    files = Files(tmp_path)
    client = files.client()
    client.maximum_version = ssl.TLSVersion.TLSv1_2

    assert serial_seen(ServerCertificates(files.config).context, client)
    with pytest.raises(ssl.SSLError):
        serial_seen(
            ServerCertificates(files.config, needs_tls_1_3=True).context, client
        )
