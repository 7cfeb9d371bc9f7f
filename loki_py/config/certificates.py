"""Reload TLS certificates while the process runs, and warn before they expire."""

import contextlib
import os
import ssl
from collections.abc import Callable, Mapping
from importlib import resources
from pathlib import Path
from typing import Any, NamedTuple

from prometheus_client import CollectorRegistry, Gauge

from loki_py.base.runtime.clock import Clock
from loki_py.base.runtime.logs import logger_of
from loki_py.base.runtime.reloading import Contents, read_settled, settling_s
from loki_py.base.system.authorities import authorities_with
from loki_py.base.system.file_errors import explained
from loki_py.base.system.shared_memory import SharedMemory
from loki_py.base.time_units import DAY_S, NS_PER_S
from loki_py.config.grpc_schema import GrpcClientConfig, ServerTlsConfig
from loki_py.config.ring_schema import EtcdConfig
from loki_py.errors import ConfigInvalid

WARN_BEFORE_S = 14 * DAY_S
"""How long before a certificate's expiry the daily warnings begin."""

WARN_LIFE_SHARE = 4
"""No warning is logged while more than 1/WARN_LIFE_SHARE of a certificate's lifetime is
left, because some certificates last only hours."""

type ClientFiles = tuple[bytes | None, ...]
"""The arguments of `grpc.ssl_channel_credentials`."""

_log = logger_of("certificates")


def read_client_files(
    tls: GrpcClientConfig | EtcdConfig, known: ClientFiles
) -> ClientFiles:
    """Read a gRPC client's TLS files.

    Args:
        known: is returned while the files are changing; if it is empty, the call waits.

    Raises: OSError, also if key and certificate do not belong together, as while they
    are being replaced.
    """
    names = tls.tls_ca_path, tls.tls_key_path, tls.tls_cert_path
    paths = [Path(name) for name in names if name]
    if known and settling_s(paths):
        return known
    contents = iter(read_settled(paths))
    if tls.tls_cert_path:
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        context.load_cert_chain(tls.tls_cert_path, tls.tls_key_path)
    authorities, *own = (next(contents) if name else None for name in names)
    return (authorities if tls.tls_ca_path else _default_authorities(), *own)


def _default_authorities() -> bytes:
    """Return the system's authorities, and those that gRPC trusts by itself."""
    bundled = resources.files("grpc") / "_cython/_credentials/roots.pem"
    own = os.environ.get("GRPC_DEFAULT_SSL_ROOTS_FILE_PATH") or str(bundled)
    return authorities_with(own)


class ServerCertificates:
    """One TLS context for a listener; each handshake uses the newest files.

    If client certificates are required, sessions cannot be resumed, so that removing a
    CA takes effect at once.

    Args:
        is_one_way: clients never read. They then get no session tickets, because a
            socket that is closed with unread bytes discards what it has not sent yet.
        needs_tls_1_3: refuse TLS 1.2; gRPC has no such option.
        given: see `use`; the files are then not read.

    Attributes:
        on_new_authorities: called on any thread when the client CAs have changed.
    """

    def __init__(
        self,
        config: ServerTlsConfig,
        *,
        is_one_way: bool = False,
        needs_tls_1_3: bool = False,
        given: Contents = (),
    ) -> None:
        self._config, self._is_one_way = config, is_one_way
        versions = ssl.TLSVersion
        self._version_min = versions.TLSv1_3 if needs_tls_1_3 else versions.TLSv1_2
        names = config.cert_file, config.key_file, config.client_ca_file
        self._paths = [Path(name) for name in names if name]
        self.contents: Contents = ()
        self.on_new_authorities: list[Callable[[], object]] = []
        if given:
            self.use(given)
        else:
            self.load()
        self.context = self._new_context()
        self.context.sni_callback = self._choose

    def load(self) -> None:
        """Read the files, and use them if they changed. Blocking.

        Raises: ConfigInvalid; the last valid files then stay in use.
        """
        try:
            if (files := read_settled(self._paths)) != self.contents:
                self._switch_to(files)
        except (OSError, ValueError) as error:
            raise ConfigInvalid(
                f"{self._config.cert_file}: {explained(error)}"
            ) from None

    def use(self, contents: Contents) -> None:
        """Use what another process has read, whatever the files hold by now."""
        # `ssl` takes a key only from a path.
        self._copies = [SharedMemory([each]) for each in contents]
        self._paths = [each.address.path for each in self._copies]
        self._switch_to(contents)

    def _switch_to(self, files: Contents) -> None:
        newest = self._new_context()
        is_trust_new = self._config.is_mutual and files[2:] != self.contents[2:]
        self.contents, self._newest = files, newest
        for call in self.on_new_authorities if is_trust_new else ():
            call()

    def grpc_credentials(self) -> Any:
        """Return credentials that give gRPC the newest files at each handshake."""
        import grpc  # noqa: PLC0415  # slow to import, and only needed with gRPC

        def configured() -> Any:
            if not settling_s(self._paths):  # a handshake must not wait for a writer
                with contextlib.suppress(ConfigInvalid):
                    self.load()
            cert, key, *authority = self.contents
            return grpc.ssl_server_certificate_configuration(
                [(key, cert)], root_certificates=authority[0] if authority else None
            )

        return grpc.dynamic_ssl_server_credentials(
            configured(), configured, self._config.is_mutual
        )

    def _new_context(self) -> ssl.SSLContext:
        config = self._config
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        context.minimum_version = self._version_min
        context.set_alpn_protocols(["http/1.1"])
        context.load_cert_chain(self._paths[0], self._paths[1])
        if config.is_mutual:
            context.verify_mode = ssl.CERT_REQUIRED
            context.load_verify_locations(self._paths[2])
        if config.is_mutual or self._is_one_way:
            context.options |= ssl.OP_NO_TICKET
            context.num_tickets = 0
        return context

    def _choose(
        self, connection: ssl.SSLObject, _name: str | None, _first: ssl.SSLContext
    ) -> None:
        connection.context = self._newest


class Certificates(NamedTuple):
    """The certificates of the listeners; None without TLS."""

    http: ServerCertificates | None = None
    syslog: ServerCertificates | None = None


class ExpiryWatch:
    """Reports when certificates expire: a metric for each file, and advance warnings.

    Args:
        files: the path of each certificate file, by the key of its setting.
    """

    def __init__(
        self, files: Mapping[str, str], clock: Clock, registry: CollectorRegistry
    ) -> None:
        self._files = files
        self._clock = clock
        self._last_checked: dict[str, tuple[bytes, int]] = {}
        self._ends = Gauge(
            "loki_py_certificate_expiry_timestamp_seconds",
            "When the first certificate in a file expires.",
            ("setting",),
            registry=registry,
        )

    def load(self) -> None:
        """Check every file; an invalid one is reported by the code that uses it."""
        for setting, path in self._files.items():
            with contextlib.suppress(OSError, ValueError):
                self._check_file(setting, Path(path))

    def _check_file(self, setting: str, path: Path) -> None:
        pem = path.read_bytes()
        now_s = self._clock.now_ns() // NS_PER_S
        if self._last_checked.get(setting) == (pem, now_s // DAY_S):
            return
        from cryptography import x509  # noqa: PLC0415  # only needed with TLS

        first = min(
            x509.load_pem_x509_certificates(pem),
            key=lambda one: one.not_valid_after_utc,
        )
        end_s = int(first.not_valid_after_utc.timestamp())
        life_s = end_s - int(first.not_valid_before_utc.timestamp())
        self._ends.labels(setting).set(end_s)
        self._last_checked[setting] = pem, now_s // DAY_S
        left_s = end_s - now_s
        if left_s > min(WARN_BEFORE_S, life_s // WARN_LIFE_SHARE):
            return
        _log.warning(
            "certificate expires soon" if left_s > 0 else "certificate has expired",
            setting=setting,
            file=str(path),
            end=first.not_valid_after_utc.isoformat(),
            days_left=left_s // DAY_S,
        )
