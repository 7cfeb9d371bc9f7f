"""Construct the HTTP server's authentication, TLS and origin checks."""

import ipaddress
import socket
from collections.abc import Callable, Iterator, Mapping
from typing import NamedTuple
from urllib.parse import urlsplit

from loki_py.api.auth.audit import AuditLog
from loki_py.api.auth.sites import Sites
from loki_py.api.context import ApiContext
from loki_py.api.http.errors import Headers
from loki_py.app.base import Base
from loki_py.app.checks.file_checks import files_in
from loki_py.app.credentials import Credentials
from loki_py.app.listeners import LISTENERS
from loki_py.base.runtime.lifecycle import Hooks, Service
from loki_py.base.runtime.logs import logger_of
from loki_py.base.runtime.metrics import RequestMetrics
from loki_py.base.runtime.reloading import Reloader, ReloadStatus
from loki_py.config.certificates import Certificates, ExpiryWatch, ServerCertificates
from loki_py.config.key_paths import find
from loki_py.config.schema import Config
from loki_py.config.security_schema import ANY_TENANT
from loki_py.model.problems import listed
from loki_py.model.tenancy import Mode

_PAGES = (
    "default-src 'none'; style-src 'self' 'unsafe-inline'; script-src 'self';"
    " connect-src 'self'; form-action 'self'; frame-ancestors 'none'"
)
SAFE_HEADERS: Headers = (
    ("x-content-type-options", "nosniff"),
    ("x-frame-options", "DENY"),
    # With "no-referrer", forms on our own pages would not send their origin.
    ("referrer-policy", "same-origin"),
    ("content-security-policy", _PAGES),
    ("cache-control", "no-store"),
)
_CERTIFICATES = ("cert_file", "ca_file", "cert_path", "ca_path")
"""The name suffixes of the settings whose value is the path of a certificate file."""

_log = logger_of("security")

TLS_HEADERS: Headers = (("strict-transport-security", "max-age=31536000"),)


def sites_of(config: Config) -> Sites:
    """Return which web pages may send requests.

    With tokens any name will do, because a foreign page has no token.
    """
    server = config.server
    names = (
        socket.gethostname(),
        server.http_listen_address,
        server.admin_listen_address,
        config.common.instance_addr,
        urlsplit(config.ruler.ui_url).hostname or "",
    )
    return Sites(
        frozenset(server.http_allowed_origins),
        checks_names=not config.security.enabled,
        names=frozenset(map(str.lower, names)),
    )


class Security(NamedTuple):
    """The API's context, and what keeps its tokens, keys and certificates current.

    Attributes:
        errors: why some of those could not be read.
    """

    api: ApiContext
    certificates: Certificates
    services: Mapping[str, Service]
    errors: Mapping[str, str]
    credentials: Credentials


def security_of(base: Base, is_running: Callable[[], bool]) -> Security:
    """Raises: ConfigInvalid if a certificate or a selector cannot be used."""
    config, clock, registry = base.config, base.clock, base.registry
    settings, tls = config.security, config.server.http_tls_config
    tenancy = base.tenancy
    for key, why in security_warnings(config):
        _log.warning(why, setting=key)
    status = ReloadStatus(registry)
    loads: dict[str, Callable[[], None]] = {}
    if files := dict(files_in(config.model_dump(by_alias=True), _CERTIFICATES)):
        loads["expiry"] = ExpiryWatch(files, clock, registry).load
    certificates = _certificates_of(base)
    names = "certificates", "syslog_certificates"
    loads |= {n: each.load for n, each in zip(names, certificates, strict=True) if each}
    of_main = base.main.proxy(AuditLog) if base.main else None
    audit = AuditLog(
        settings.audit_file, clock, has_reads=settings.audit_reads, of_main=of_main
    )
    if audit.file and audit.has_reads:
        loads["audit"] = audit.check_file
    credentials = Credentials(base, status)
    loads |= credentials.loads
    services = dict(credentials.services)
    if settings.enabled:
        services["audit"] = Hooks(stop=audit.flush)
    if loads:
        reloader = Reloader(loads, period_ns=settings.reload_ns, status=status)
        services = {"security": reloader, **services}
    headers: Headers = ()
    if settings.enabled or tls.is_on:
        headers = (*SAFE_HEADERS, *(TLS_HEADERS if tls.is_on else ()))
    context = ApiContext(
        tenancy,
        clock,
        RequestMetrics(registry),
        is_running,
        compress_responses=config.frontend.compress_responses,
        guard=credentials.guard_of(tenancy) if settings.enabled else None,
        audit=audit,
        headers=headers,
        refusals=base.refusals,
        login=credentials.login,
        honours_policy_header=config.lbac.enabled,
        quotas=base.quotas,
        queries=base.queries,
    )
    return Security(context, certificates, services, status.errors, credentials)


def _certificates_of(base: Base) -> Certificates:
    server, http, syslog = base.config.server, None, None
    if server.http_tls_config.is_on:
        http = ServerCertificates(
            server.http_tls_config,
            needs_tls_1_3=server.tls_min_version == "VersionTLS13",
            given=base.mirror.received.get("certificates", ()),
        )
        base.mirror.add_files("certificates", http)
    if base.config.syslog.tls_config.is_on and base.main is None:
        syslog = ServerCertificates(base.config.syslog.tls_config, is_one_way=True)
    return Certificates(http, syslog)


def security_warnings(config: Config) -> Iterator[tuple[str, str]]:
    """Yield the key and a warning for each setting that has an unexpected effect."""
    server, settings = config.server, config.model_dump(by_alias=True)
    keys = ["server.http_listen_address", "server.admin_listen_address"]
    keys += [each.address_key for each in LISTENERS if each.takes_tokens]
    if not (config.security.enabled or server.http_tls_config.is_mutual):
        for key in dict.fromkeys(keys):
            address = str(find(settings, key))
            # Of the others, an empty address is that of HTTP, or no listener.
            if (address or key == keys[0]) and _is_remotely_reachable(address):
                yield key, "anyone who can reach this address has full access"
    if config.security.enabled and config.tenancy_mode is Mode.OFF:
        yield from _unusable_tokens(config)
    for key, tls in (
        ("server.http_tls_config", server.http_tls_config),
        ("server.grpc_tls_config", server.grpc_tls_config),
        ("syslog.tls_config", config.syslog.tls_config),
    ):
        if tls.client_ca_file and not tls.is_mutual:
            yield f"{key}.client_ca_file", "clients are not asked for a certificate"
    syslog = config.syslog
    takes_anyone = syslog.udp_listen_port or not syslog.tls_config.is_mutual
    if syslog.is_on and takes_anyone and _is_remotely_reachable(config.syslog_address):
        yield "syslog.listen_address", "anyone who can reach this address can send logs"
    is_open = _is_remotely_reachable(server.grpc_listen_address)
    is_guarded = config.security.enabled or server.grpc_tls_config.is_mutual
    if config.is_clustered and is_open and not is_guarded:
        yield (
            "server.grpc_listen_address",
            "anyone who can reach this address can act as a cluster member",
        )


def _unusable_tokens(config: Config) -> Iterator[tuple[str, str]]:
    """Yield a warning if tokens name only tenants that do not exist without tenancy."""
    tenant = config.no_auth_tenant
    if names := [
        each.name
        for each in config.security.all_rights
        if each.tenants and {tenant, ANY_TENANT}.isdisjoint(each.tenants)
    ]:
        why = f"all logs belong to the tenant '{tenant}', to which these tokens have "
        yield "auth_enabled", f"tenancy is off, so {why}no access: {listed(names)}"


def _is_remotely_reachable(address: str) -> bool:
    try:
        return not ipaddress.ip_address(address).is_loopback
    except ValueError:
        return address != "localhost"
