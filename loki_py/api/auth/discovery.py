"""Fetch the keys and endpoints of an identity provider, by OIDC discovery.

They are fetched in the background. The last good ones stay in use while the provider
fails, and a copy on disk carries them over a restart.
"""

import asyncio
import contextlib
import ssl
from collections.abc import Awaitable, Callable, Sequence
from hashlib import sha256
from pathlib import Path
from typing import Any

import msgspec

from loki_py.api.auth.keys import Key, keys_of
from loki_py.api.auth.provider_requests import fetch_document
from loki_py.base.encoding.typed_json import decoder_of
from loki_py.base.runtime.logs import logger_of
from loki_py.base.runtime.lru import Lru
from loki_py.base.runtime.reloading import Contents, ReloadStatus, read_settled
from loki_py.base.runtime.tasks import TaskService, in_own_thread
from loki_py.base.time_units import NS_PER_S
from loki_py.client.pools import tls_context
from loki_py.config.security_schema import IssuerConfig, check_secure_url
from loki_py.errors import AccessDenied, ConfigInvalid

FETCH_S_MAX = 10.0
INTERVAL_S_MIN = 2.0
"""The shortest pause between fetches, however many unknown keys callers name."""

RETRY_S = 5.0
WAIT_S_MAX = 5.0
"""How long a request with an unknown key waits for a fetch."""

MISSING_KEYS_MAX = 1_000
"""The maximum number of key ids that are remembered as unknown to the provider."""

_ACCEPT = "application/json, application/jwk-set+json"
"""Kubernetes serves its keys only as the second type, and otherwise responds 406."""

_FAILURES = OSError, ValueError, msgspec.MsgspecError, ConfigInvalid

_log = logger_of("discovery")


class Endpoints(msgspec.Struct, frozen=True):
    """What we use of a provider's `/.well-known/openid-configuration`."""

    issuer: str
    jwks_uri: str
    authorization_endpoint: str = ""
    token_endpoint: str = ""
    userinfo_endpoint: str | None = None
    token_endpoint_auth_methods_supported: tuple[str, ...] = ("client_secret_basic",)


class _Fetched(msgspec.Struct, frozen=True):
    """The responses of a provider; also the format of the copy on disk."""

    endpoints: Endpoints
    jwks: dict[str, Any]


def tls_context_of(config: IssuerConfig) -> ssl.SSLContext:
    """Return the TLS settings for calls to a provider. Blocking. Raises: OSError."""
    return tls_context(config.ca_file)


class Discovery(TaskService):
    """Keeps the keys of one provider up to date. Used on one event loop.

    Args:
        folder: for the copy on disk.
        look_in_main: replaces `look_for` in a worker, which does not start the service.

    Attributes:
        keys: replaced only if they have changed.
        contents: the last responses, in the format of the copy.
    """

    is_essential = False

    def __init__(
        self,
        config: IssuerConfig,
        folder: Path,
        status: ReloadStatus,
        look_in_main: Callable[[str], Awaitable[None]] | None = None,
    ) -> None:
        self._look_in_main = look_in_main
        self.keys: Sequence[Key] = ()
        self.contents: Contents = ()
        self._config, self._status = config, status
        self._copy = folder / f"{sha256(config.issuer.encode()).hexdigest()[:32]}.json"
        self._fetched: _Fetched | None = None
        self._is_failing = False
        self._begun_count = self._ended_count = 0
        self._is_wanted, self._has_ended = asyncio.Event(), asyncio.Event()
        self._missing = Lru[bool](MISSING_KEYS_MAX)

    async def start(self) -> None:
        """Load the copy on disk, if there is one; the provider is not waited for."""
        with contextlib.suppress(*_FAILURES):
            self.use((await asyncio.to_thread(self._copy.read_bytes),))
        await super().start()

    def use(self, contents: Contents) -> None:
        self._use(decoder_of(_Fetched).decode(contents[0]))

    async def endpoints(self) -> Endpoints:
        """Return the provider's endpoints. Raises: AccessDenied with status 503."""
        if self._fetched is None:
            await self._wait_for_fetch()
        assert self._fetched is not None
        return self._fetched.endpoints

    async def look_for(self, key_id: str) -> None:
        """Fetch the keys because a token names an unknown one, which may be new.

        Raises: AccessDenied with status 503 if the provider cannot say. Agents send
            their lines again after that status, but drop them after a 401.
        """
        digest = sha256(ascii(key_id).encode()).digest()
        if self._look_in_main is not None:
            await self._look_in_main(key_id)
        elif self._missing.get(digest) and not self._is_failing:
            self._is_wanted.set()
        else:
            await self._wait_for_fetch()
            self._missing.put(digest, True)

    async def _wait_for_fetch(self) -> None:
        """Wait until the keys change, or a new fetch has confirmed them."""
        keys, count = self.keys, self._begun_count + 1
        self._is_wanted.set()
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(WAIT_S_MAX):
                while not self._is_failing:
                    if self.keys is not keys or self._ended_count >= count:
                        return
                    await self._has_ended.wait()
        raise AccessDenied(
            f"the keys of {self._config.issuer} cannot be fetched; try again",
            status=503,
        )

    async def _run(self) -> None:
        while True:
            self._is_wanted.clear()
            self._begun_count += 1
            await self._refresh()
            self._ended_count = self._begun_count
            self._has_ended.set()
            self._has_ended = asyncio.Event()
            await asyncio.sleep(RETRY_S if self._is_failing else INTERVAL_S_MIN)
            if not self._is_failing:
                with contextlib.suppress(TimeoutError):
                    async with asyncio.timeout(self._config.refresh_ns / NS_PER_S):
                        await self._is_wanted.wait()

    async def _refresh(self) -> None:
        issuer, before = self._config.issuer, self._fetched
        try:
            async with asyncio.timeout(FETCH_S_MAX):
                fetched = await self._fetch()
            self._use(fetched)
        except _FAILURES as error:
            text = f"keys of {issuer}: {str(error) or 'timed out'}"
            if not self._is_failing:
                _log.error("cannot fetch keys; the last ones stay valid", error=text)
            self._is_failing = True
            self._status.note_failure(issuer, text)
            return
        if self._is_failing or fetched != before:
            _log.info("fetched keys", issuer=issuer, keys=len(self.keys))
        self._is_failing = False
        self._status.note_success(issuer)
        if fetched != before:
            await asyncio.to_thread(self._save, fetched)

    def _use(self, fetched: _Fetched) -> None:
        if self._fetched is None or fetched.jwks != self._fetched.jwks:
            self.keys = keys_of(fetched.jwks)
        self._fetched, self.contents = fetched, (msgspec.json.encode(fetched),)

    async def _fetch(self) -> _Fetched:
        issuer = self._config.issuer
        headers, tls = await in_own_thread(self._read_credentials, name="discovery")
        url = f"{issuer.rstrip('/')}/.well-known/openid-configuration"
        found = decoder_of(Endpoints).decode(await fetch_document(url, headers, tls))
        if found.issuer != issuer:
            raise ValueError(f"the provider calls itself {found.issuer!r}")
        for each in (
            found.jwks_uri,
            found.authorization_endpoint,
            found.token_endpoint,
        ):
            if each:
                check_secure_url(each)
        jwks = await fetch_document(found.jwks_uri, headers, tls)
        return _Fetched(found, decoder_of(dict[str, Any]).decode(jwks))

    def _read_credentials(self) -> tuple[dict[str, str], ssl.SSLContext]:
        """Return the headers and the TLS settings of a fetch. Blocking."""
        headers = {"Accept": _ACCEPT}
        if path := self._config.bearer_token_file:
            token = "".join(read_settled([Path(path)])[0].decode().split())
            headers["Authorization"] = f"Bearer {token}"
        return headers, tls_context_of(self._config)

    def _save(self, fetched: _Fetched) -> None:
        try:
            self._copy.parent.mkdir(parents=True, exist_ok=True)
            self._copy.write_bytes(msgspec.json.encode(fetched))  # ignored if torn
        except OSError as error:
            _log.warning("cannot save keys for a restart", error=str(error))
