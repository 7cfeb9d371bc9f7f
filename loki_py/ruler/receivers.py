"""The servers that get alerts and series: their addresses, credentials, connections."""

import asyncio
from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

from pydantic import SecretStr

from loki_py.base.runtime.clock import Clock
from loki_py.base.runtime.logs import logger_of
from loki_py.base.runtime.reloading import read_settled
from loki_py.base.runtime.tasks import in_own_thread
from loki_py.base.time_units import NS_PER_S
from loki_py.client.connection import RequestFailed, Server, certificate_of
from loki_py.config.ruler_schema import (
    AlertmanagerClientConfig,
    AlertmanagerConfig,
    HttpClientTlsConfig,
    OAuth2Config,
    RemoteWriteClientConfig,
    WebhookConfig,
)
from loki_py.ruler.authorizers import OAuth2, SigV4
from loki_py.ruler.endpoints import USER_AGENT, Authorizer, Endpoint, Target

ALERTS_PATH = "/api/v2/alerts"


class Receiver:
    """Sends requests to one server.

    It reconnects periodically, to resolve names and read credential files again.

    Args:
        target_of: reads the settings; raises OSError, ValueError.
        refresh_ns: the time between reconnects.
    """

    def __init__(
        self, target_of: Callable[[], Target], clock: Clock, *, refresh_ns: int
    ) -> None:
        self._target_of = target_of
        self._clock = clock
        self._refresh_ns = refresh_ns
        self._connected_ns = 0
        self._endpoint: Endpoint | None = None
        self._is_closed = False

    async def post(self, body: bytes, headers: Mapping[str, str]) -> None:
        """Send a request.

        Raises: RequestFailed.
        """

        def send() -> None:
            endpoint = self._connected()
            try:
                endpoint.post(body, headers)
            finally:
                if self._is_closed:  # `close` was called during this request
                    endpoint.close()

        await in_own_thread(send, name="ruler-send")

    def close(self) -> None:
        """Close the connections; a connection in use is closed after its response."""
        self._is_closed = True
        if self._endpoint is not None:
            self._endpoint.close()

    def _connected(self) -> Endpoint:
        now_ns = self._clock.monotonic_ns()
        if self._endpoint is None or now_ns - self._connected_ns > self._refresh_ns:
            if self._endpoint is not None:
                self._endpoint.close()
            try:
                self._endpoint = Endpoint(self._target_of())
            except (OSError, ValueError) as error:
                raise RequestFailed(f"settings of the receiver: {error}") from error
            self._connected_ns = now_ns
        return self._endpoint


def alertmanager_target(
    url: str, client: AlertmanagerClientConfig, *, tenant: str, timeout_ns: int
) -> Target:
    """Return an Alertmanager's address and credentials, for a `Receiver`."""
    basic = client.basic_auth_username, client.basic_auth_password.get_secret_value()
    server = Server(
        url,
        tenant=tenant,
        auth=basic if basic[0] else None,
        headers=_headers_of(
            client.type, _secret(client.credentials, client.credentials_file)
        ),
        ca_file=client.tls_ca_path or None,
        certificate=certificate_of(client.tls_cert_path, client.tls_key_path),
        verify_tls=not client.tls_insecure_skip_verify,
        tls_name=client.tls_server_name or None,
        timeout_s=timeout_ns / NS_PER_S,
    )
    path = server.parts.path.rstrip("/") + ALERTS_PATH
    return Target(replace(server, url=server.parts._replace(path=path).geturl()))


def webhook_target(config: WebhookConfig, *, timeout_ns: int) -> Target:
    """Return a webhook's address and credentials, for a `Receiver`."""
    auth, url = config.authorization, _secret(config.url, config.url_file)
    headers = _headers_of(auth.type, _secret(auth.credentials, auth.credentials_file))
    try:
        server = _server_of(url, config.tls_config, timeout_ns, headers=headers)
    except ValueError:  # its message would show the URL
        raise ValueError("the URL, the credentials or tls_config is invalid") from None
    # The messages have log lines, which must go only where the operator says.
    return Target(replace(server, name="the webhook"), config, follows_redirects=False)


class RemoteWriteTargets:
    """Builds the `Target` of one queue, reusing tokens and AWS credentials.

    Args:
        tenant: None if requests carry no tenant header.
    """

    def __init__(self, clock: Clock, *, tenant: str | None) -> None:
        self._clock = clock
        self._tenant = tenant
        self._settings: object = None
        self._authorizer: Authorizer | None = None

    def of(self, client: RemoteWriteClientConfig) -> Target:
        """Return the target for the current settings. Raises: OSError, ValueError."""
        basic, auth, tenant = client.basic_auth, client.authorization, self._tenant
        password = _secret(basic.password, basic.password_file)
        token = _secret(client.bearer_token, client.bearer_token_file)
        credentials = _secret(auth.credentials, auth.credentials_file)
        own = {
            name: value
            for name, value in client.headers.items()
            if tenant is None or name.lower() != "x-scope-orgid"
        }
        kind = auth.type if credentials else "Bearer"
        server = _server_of(
            client.url,
            client.tls_config,
            client.request_ns_max,
            tenant=tenant,
            auth=(basic.username, password) if basic.username else None,
            headers={**own, **_headers_of(kind, credentials or token)},
        )
        authorizer = self._authorizer_of(client)
        return Target(server, client, client.follow_redirects, authorizer)

    def _authorizer_of(self, client: RemoteWriteClientConfig) -> Authorizer | None:
        if self._settings != (client.sigv4, client.oauth2):
            self._settings, self._authorizer = (client.sigv4, client.oauth2), None
            if client.sigv4 is not None:
                self._authorizer = SigV4(client.sigv4)
            elif client.oauth2 is not None:
                target_of = partial(_token_target, client.oauth2, client.request_ns_max)
                self._authorizer = OAuth2(client.oauth2, target_of, self._clock)
        return self._authorizer


def _token_target(config: OAuth2Config, timeout_ns: int) -> tuple[Target, str]:
    headers = _headers_of("", "")
    server = _server_of(
        config.token_url, config.tls_config, timeout_ns, headers=headers
    )
    secret = _secret(config.client_secret, config.client_secret_file)
    return Target(server, config), secret


def _server_of(
    url: str, tls: HttpClientTlsConfig, timeout_ns: int, **more: Any
) -> Server:
    return Server(
        url,
        ca_file=tls.ca_file or None,
        certificate=certificate_of(tls.cert_file, tls.key_file),
        verify_tls=not tls.insecure_skip_verify,
        tls_name=tls.server_name or None,
        timeout_s=timeout_ns / NS_PER_S,
        **more,
    )


def _headers_of(kind: str, credentials: str) -> Mapping[str, str]:
    """Return the user agent, and the authorization if there are credentials."""
    headers = {"User-Agent": USER_AGENT}
    if credentials:
        headers["Authorization"] = f"{kind} {credentials}"
    return headers


def _secret(given: SecretStr, path: str) -> str:
    """Return a secret from the settings, or else from its file; "" if there is none."""
    if given.get_secret_value() or not path:
        return given.get_secret_value()
    return read_settled([Path(path)])[0].decode().strip()


LOOKUP_S_MAX = 5.0

_log = logger_of("ruler")


def srv_hosts(name: str) -> Sequence[tuple[str, int]]:
    """Return host and port of each SRV record of a name, sorted. Blocking.

    Raises: OSError.
    """
    import dns.resolver  # noqa: PLC0415  # slow, and needed only for discovery

    try:
        found = dns.resolver.resolve(name, "SRV", search=True, lifetime=LOOKUP_S_MAX)
    except dns.exception.DNSException as error:
        raise OSError(str(error)) from error
    return sorted(
        (each.target.to_text(omit_final_dot=True), each.port) for each in found
    )


class Alertmanagers:
    """Finds the URLs of Alertmanagers, by SRV records if discovery is on.

    Args:
        look_up: returns host and port of each record of a name; raises OSError.
    """

    def __init__(
        self,
        clock: Clock,
        look_up: Callable[[str], Sequence[tuple[str, int]]] = srv_hosts,
    ) -> None:
        self._clock = clock
        self._look_up = look_up
        self._found: dict[str, tuple[Sequence[str], int]] = {}  # URLs and lookup time
        self._locks: dict[str, asyncio.Lock] = {}

    async def urls_of(self, config: AlertmanagerConfig) -> Sequence[str]:
        """Return the URL of each Alertmanager.

        SRV records are cached for `refresh_ns`. If a lookup fails, the last known URLs
        are returned.
        """
        urls = config.alertmanager_urls
        if not config.enable_alertmanager_discovery:
            return urls
        found: list[str] = []
        for url in urls:
            # One lock per name, so that a slow look-up does not delay other names.
            async with self._locks.setdefault(url, asyncio.Lock()):
                found += await self._resolved(url, config.refresh_ns)
        return found

    async def _resolved(self, url: str, refresh_ns: int) -> Sequence[str]:
        urls, looked_ns = self._found.get(url, ((), None))
        now_ns = self._clock.monotonic_ns()
        if looked_ns is not None and now_ns - looked_ns < refresh_ns:
            return urls
        parts = urlsplit(url)
        user, at, _ = parts.netloc.rpartition("@")
        name = parts.hostname or ""
        try:
            hosts = await in_own_thread(
                lambda: self._look_up(name), name="ruler-lookup"
            )
        except OSError as error:
            _log.warning(
                "Alertmanagers cannot be resolved", name=name, error=str(error)
            )
        else:
            urls = [
                parts._replace(netloc=f"{user}{at}{host}:{port}").geturl()
                for host, port in hosts
            ]
        self._found[url] = urls, now_ns
        return urls
