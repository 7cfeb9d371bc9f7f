"""Construct what recognizes callers: static tokens, identity providers, the login."""

from collections.abc import Callable
from functools import partial
from pathlib import Path

from loki_py.api.auth.access import Guard
from loki_py.api.auth.discovery import Discovery
from loki_py.api.auth.issuers import Issuer, JwtVerifier
from loki_py.api.auth.jwt_claims import Roles
from loki_py.api.auth.keys import KeyFile
from loki_py.api.auth.login import Login
from loki_py.api.auth.tenants import Tenancy
from loki_py.api.auth.tokens import TokenRegistry
from loki_py.app.base import Base
from loki_py.base.runtime.lifecycle import Service
from loki_py.base.runtime.reloading import ReloadStatus
from loki_py.base.system.extras import require_extra
from loki_py.cluster.proofs.security import digest_of
from loki_py.config.security_schema import IssuerConfig

_LOCAL_FIELDS = {"jwks_file", "ca_file", "bearer_token_file", "refresh_ns"}
"""The settings of an issuer that may differ between members."""


class Credentials:
    """Raises ConfigInvalid if a selector is invalid, or the login lacks its extra.

    Attributes:
        loads: read files again, by their name in metrics.
        services: fetch the keys of providers.
    """

    def __init__(self, base: Base, status: ReloadStatus) -> None:
        config, settings, clock = base.config, base.config.security, base.clock
        self._base = base
        self.loads: dict[str, Callable[[], None]] = {}
        self.services: dict[str, Service] = {}
        self._folder, self._status = Path(config.issuers_directory), status
        self._files: dict[str, KeyFile] = {}
        self._discoveries: dict[str, Discovery] = {}
        self._tokens = TokenRegistry(settings.tokens, settings.tokens_file)
        if settings.tokens_file:
            self.loads["tokens"] = partial(self._reload, self._tokens)
        base.mirror.add_files("tokens", self._tokens)
        issuers = [
            Issuer(each, self._source_of(each), Roles(each))
            for each in (settings.all_issuers if settings.enabled else ())
        ]
        self._verifier = JwtVerifier(issuers, clock) if issuers else None
        self.login = None
        if settings.login.is_on:
            require_extra("login", "authlib", needed_by="security.login")
            issuer = next(i for i in issuers if i.config is settings.login_issuer)
            self.login = Login(settings.login, issuer, clock)
        self._update_digests()

    def guard_of(self, tenancy: Tenancy) -> Guard:
        verify = self._verifier.verify if self._verifier else None
        resume = self.login.sessions.principal_of if self.login else None
        return Guard(tenancy, self._tokens.find, verify, resume)

    async def look_for(self, issuer: str, key_id: str) -> None:
        """Fetch keys for a worker, and send them to it; see `Discovery.look_for`."""
        assert self._base.workers is not None
        await self._discoveries[issuer].look_for(key_id)
        await self._base.workers.synchronize(wait_s_max=0)

    def _reload(self, source: TokenRegistry | KeyFile) -> None:
        before = source.contents
        source.load()
        if source.contents != before:
            self._update_digests()

    def _update_digests(self) -> None:
        """Describe what the members of a cluster must agree on."""
        base, settings = self._base, self._base.config.security
        if not (settings.enabled and base.config.is_clustered):
            return
        issuers = [
            each.model_dump(exclude=_LOCAL_FIELDS) for each in settings.all_issuers
        ]
        found: dict[str, object] = {
            "security.tokens": [dict(each) for each in self._tokens.tokens],
            "security.issuers": issuers,
            "security.issuers.jwks_file": [f.document for f in self._files.values()],
        }
        if "querier" in base.roles:
            login = settings.login
            secret = login.cookie_secret.get_secret_value()
            found["security.login"] = login.model_dump() | {"cookie_secret": secret}
            found["security.audit_reads"] = settings.audit_reads
        base.security_digests.update({k: digest_of(v) for k, v in found.items()})

    def _source_of(self, config: IssuerConfig) -> KeyFile | Discovery:
        if config.jwks_file:
            if (path := config.jwks_file) not in self._files:
                name = f"jwks:{path}" if self._files else "jwks"
                self._files[path] = KeyFile(path)
                self.loads[name] = partial(self._reload, self._files[path])
                self._base.mirror.add_files(name, self._files[path])
            return self._files[path]
        if config.issuer not in self._discoveries:
            main = self._base.main
            look = (
                partial(main.proxy(Credentials).look_for, config.issuer)
                if main
                else None
            )
            found = Discovery(config, self._folder, self._status, look)
            self._base.mirror.add_files(config.issuer, found)
            self._discoveries[config.issuer] = found
            self.services[f"discovery-{len(self._discoveries)}"] = found
        return self._discoveries[config.issuer]
