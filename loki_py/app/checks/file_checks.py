"""Check the files that are read only when a connection or an event needs them.

Their users keep the last valid contents, or fail much later. The status says it now.
"""

from collections.abc import Callable, Iterator, Mapping
from functools import partial
from pathlib import Path
from typing import Any

from loki_py.api.auth.audit import AuditLog
from loki_py.app.base import Base
from loki_py.config.certificates import ServerCertificates, read_client_files
from loki_py.config.ruler_schema import RulerConfig
from loki_py.errors import ConfigInvalid
from loki_py.ruler.receivers import webhook_target

type Check = tuple[str, Callable[[], object]]
"""The key of a setting, and a blocking call that fails if its files are unusable."""


def file_checks_of(base: Base) -> Iterator[Check]:
    """Yield the checks of this process, except for files that a `Reloader` reads."""
    config, is_member = base.config, base.config.is_clustered
    tls = config.server.grpc_tls_config
    if tls.is_on and (is_member or config.server.grpc_listen_port):
        yield "server.grpc_tls_config", partial(ServerCertificates, tls)
    for key, client in (
        ("ingester_client.grpc_client_config", config.ingester_client.grpc),
        ("common.ring.kvstore.etcd", config.common.ring.kvstore.etcd),
    ):
        if is_member and client.tls_enabled:
            yield key, partial(read_client_files, client, ())
    if config.security.audit_file and not config.security.audit_reads:
        audit = AuditLog(config.security.audit_file, base.clock)
        yield "security.audit_file", audit.check_file
    if "ruler" in base.roles:
        yield from _of_receivers(config.ruler)


def _of_receivers(ruler: RulerConfig) -> Iterator[Check]:
    used = {
        "alertmanager_client": bool(ruler.alertmanager_url),
        "remote_write": ruler.remote_write.enabled,
        "webhooks": True,
    }
    settings = {k: v for k, v in ruler.model_dump(by_alias=True).items() if used.get(k)}
    for key, path in files_in(settings, ("_file", "_path"), "ruler."):
        yield key, Path(path).read_bytes
    for name, webhook in ruler.webhooks.items():
        if webhook.url_file:  # what it holds must be a URL
            check = partial(webhook_target, webhook, timeout_ns=ruler.request_ns_max)
            yield f"ruler.webhooks.{name}.url_file", check


def run_checks(checks: list[Check]) -> None:
    """Raise ConfigInvalid with the first failure of each setting. Blocking."""
    errors: dict[str, str] = {}
    for key, check in checks:
        try:
            check()
        except (ConfigInvalid, OSError, ValueError) as error:
            errors.setdefault(key, str(error).removeprefix(f"{key}: "))
    if errors:
        raise ConfigInvalid("; ".join(f"{key}: {why}" for key, why in errors.items()))


def files_in(
    settings: Mapping[str, Any], suffixes: tuple[str, ...], prefix: str = ""
) -> Iterator[tuple[str, str]]:
    """Yield the key and path of each setting whose name has one of the suffixes."""
    for name, value in settings.items():
        if isinstance(value, Mapping):
            yield from files_in(value, suffixes, f"{prefix}{name}.")
        elif name.endswith(suffixes) and value:
            yield f"{prefix}{name}", value
