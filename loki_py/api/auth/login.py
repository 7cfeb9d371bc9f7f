"""Log a user in at the identity provider: authorization code flow with PKCE.

Authlib speaks the protocol. The ID token's signature is checked with the keys that
bearer tokens use, and UserInfo supplies the claims that it lacks. The provider's tokens
are then discarded.
"""

import asyncio
import secrets
from collections.abc import Mapping
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any
from urllib.parse import urljoin

import msgspec

from loki_py.api.auth.cookies import fits_cookie
from loki_py.api.auth.discovery import FETCH_S_MAX, Discovery, Endpoints, tls_context_of
from loki_py.api.auth.issuers import Issuer, KeyUnknown
from loki_py.api.auth.jwt_claims import Identity, JwtClaims
from loki_py.api.auth.rights import Principal
from loki_py.api.auth.sessions import SESSION, Sessions, Signer
from loki_py.api.auth.userinfo import UserInfo
from loki_py.base.runtime.clock import Clock
from loki_py.base.runtime.logs import logger_of
from loki_py.base.time_units import NS_PER_S
from loki_py.config.security_schema import LoginConfig
from loki_py.errors import AccessDenied, ValidationFailed

if TYPE_CHECKING:
    from authlib.integrations.httpx_client import AsyncOAuth2Client

ATTEMPT_S_MAX = 900
"""How long a user may take at the provider."""

EXCHANGES_MAX = 16
"""The maximum number of codes that are exchanged at once; further ones wait."""

SHOWN_CHARS_MAX = 300
"""The maximum length of a provider's error text in our own."""

_OVERAGE = "the provider has left out the groups, because there are too many"

_log = logger_of("login")


class Attempt(msgspec.Struct, frozen=True, array_like=True):
    """A login that has begun. `link` is the URL to open afterwards."""

    state: str
    nonce: str
    verifier: str
    link: str


@dataclass(frozen=True, slots=True)
class Begun:
    """Where to send the browser, and the signed `Attempt` that it must bring back."""

    url: str
    state: str
    attempt: str


@dataclass(frozen=True, slots=True)
class Finished:
    principal: Principal
    token: str
    link: str


class UserRefused(AccessDenied):
    """The provider has named the user, who cannot use this store."""

    def __init__(self, principal: Principal, reason: str) -> None:
        super().__init__(f"{principal.name} {reason}")
        self.principal = principal


class Login:
    """The two steps of a login; they may run on different members."""

    def __init__(self, config: LoginConfig, issuer: Issuer, clock: Clock) -> None:
        assert isinstance(issuer.source, Discovery)
        self.config = config
        self._issuer, self._discovery = issuer, issuer.source
        # With the issuer in the secret, changing the provider ends all sessions.
        secret = f"{issuer.config.issuer} {config.cookie_secret.get_secret_value()}"
        key, attempt_ns = secret.encode(), ATTEMPT_S_MAX * NS_PER_S
        self._attempts = Signer("lpy_login", Attempt, key, attempt_ns, clock)
        signer = Signer(SESSION, Identity, key, config.session_ns, clock)
        self.sessions = Sessions(signer, issuer.roles)
        self._exchanges = asyncio.Semaphore(EXCHANGES_MAX)
        self._userinfo = UserInfo()
        self._tls: Any = None

    async def begin(self, return_to: str) -> Begun:
        """Start a login that ends at a link of the web UI.

        Raises: ValidationFailed if the link leads elsewhere; AccessDenied.
        """
        link = self._link_of(return_to)
        state, nonce, verifier = (secrets.token_urlsafe(n) for n in (16, 16, 32))
        endpoints = await self._discovery.endpoints()
        if not (endpoints.authorization_endpoint and endpoints.token_endpoint):
            raise AccessDenied(f"{endpoints.issuer} offers no login", status=502)
        async with await self._client(endpoints) as client:
            url, _ = client.create_authorization_url(
                endpoints.authorization_endpoint, state, verifier, nonce=nonce
            )
        attempt = self._attempts.signed(Attempt(state, nonce, verifier, link))
        if not fits_cookie(attempt):
            home = Attempt(state, nonce, verifier, self.config.home)
            attempt = self._attempts.signed(home)
        return Begun(url, state, attempt)

    async def finish(self, response: Mapping[str, str], attempt: str) -> Finished:
        """Check the provider's response to an attempt, and return a new session.

        Raises: AccessDenied.
        """
        opened = self._attempts.opened(attempt)
        if opened is None or opened[0].state != response.get("state"):
            raise AccessDenied(
                f"this browser has not begun this login at {self.config.home}, or it "
                f"has taken more than {ATTEMPT_S_MAX // 60} minutes"
            )
        if error := response.get("error"):
            raise _refusal(error, response.get("error_description"))
        issuer = self._issuer
        if response.get("iss", issuer.config.issuer) != issuer.config.issuer:
            raise AccessDenied("the response comes from another issuer")
        tokens = await self._exchanged(response.get("code", ""), opened[0])
        claims = await self._claims_of(tokens, opened[0])
        more, failure = await self._more_claims(claims, tokens)
        identity = issuer.roles.identity_of(claims, more)
        principal = issuer.roles.principal_of(identity)
        if not principal.grants:
            overage = _OVERAGE if "_claim_names" in claims else ""
            reasons = issuer.roles.described(claims, more), overage, failure
            why = "; ".join(filter(None, reasons))
            raise UserRefused(principal, f"has no role in this store: {why}")
        if not fits_cookie(token := self.sessions.signer.signed(identity)):
            raise UserRefused(principal, "has too many roles for a cookie")
        return Finished(principal, token, opened[0].link)

    def _link_of(self, return_to: str) -> str:
        home = self.config.home
        try:
            link = urljoin(home, return_to)
        except ValueError:
            link = ""
        if not link.startswith(home):  # it ends with a slash, so this fixes the host
            raise ValidationFailed(f"return_to must be a link below {home}")
        return link

    async def _client(self, endpoints: Endpoints) -> AsyncOAuth2Client:
        if self._tls is None:
            self._tls = await asyncio.to_thread(self._prepare)
        from authlib.integrations.httpx_client import AsyncOAuth2Client  # noqa: PLC0415

        config = self.config
        secret = config.client_secret.get_secret_value()
        methods = endpoints.token_endpoint_auth_methods_supported
        kind = "basic" if "client_secret_basic" in methods else "post"
        return AsyncOAuth2Client(
            config.client_id,
            secret or None,
            token_endpoint_auth_method=f"client_secret_{kind}" if secret else "none",
            scope=" ".join(dict.fromkeys(("openid", *config.scopes))),
            redirect_uri=f"{config.home}session/callback",
            code_challenge_method="S256",
            verify=self._tls,
            timeout=FETCH_S_MAX,
        )

    def _prepare(self) -> Any:
        """Do what is slow the first time, and return the TLS settings. Blocking."""
        import authlib.integrations.httpx_client  # noqa: F401, PLC0415  # an extra

        return tls_context_of(self._issuer.config)

    async def _exchanged(self, code: str, attempt: Attempt) -> Mapping[str, Any]:
        endpoints = await self._discovery.endpoints()
        client = await self._client(endpoints)
        import httpx2  # noqa: PLC0415  # an extra
        from authlib.integrations.base_client import OAuthError  # noqa: PLC0415

        try:
            async with client, asyncio.timeout(FETCH_S_MAX), self._exchanges:
                tokens: Mapping[str, Any] = await client.fetch_token(
                    endpoints.token_endpoint,
                    grant_type="authorization_code",
                    code=code,
                    code_verifier=attempt.verifier,
                )
        except OAuthError as error:
            raise _refusal(error.error, error.description) from None
        except (httpx2.HTTPError, TimeoutError, ValueError, TypeError) as error:
            reason = f"the provider's token endpoint fails: {type(error).__name__}"
            raise AccessDenied(reason, status=502) from None
        return tokens

    async def _claims_of(
        self, tokens: Mapping[str, Any], attempt: Attempt
    ) -> JwtClaims:
        import jwt  # noqa: PLC0415  # slow to import
        from authlib.oidc.core import CodeIDToken  # noqa: PLC0415  # an extra
        from joserfc.errors import JoseError  # noqa: PLC0415

        issuer, client_id = self._issuer, self.config.client_id
        if not isinstance(token := tokens.get("id_token"), str):
            raise AccessDenied("the provider has sent no ID token", status=502)
        try:
            claims = issuer.claims_of(token, audience=client_id)
        except KeyUnknown as unknown:
            await unknown.fetch()
            claims = issuer.claims_of(token, audience=client_id)
        expected = {"nonce": attempt.nonce, "client_id": client_id}
        expected["access_token"] = tokens.get("access_token", "")
        header = jwt.get_unverified_header(token)
        try:
            CodeIDToken(dict(claims), header, params=expected).validate(
                leeway=issuer.config.leeway_ns // NS_PER_S
            )
        except JoseError as error:
            raise AccessDenied(f"token refused: {error.description}") from None
        return claims

    async def _more_claims(
        self, claims: JwtClaims, tokens: Mapping[str, Any]
    ) -> tuple[JwtClaims, str]:
        """Return the claims of UserInfo if they are needed, and why that failed.

        JwtClaims only ever add rights, so after a failure the login goes on without
        them.
        """
        url = (await self._discovery.endpoints()).userinfo_endpoint
        subject, token = claims["sub"], tokens.get("access_token")
        if not (url and token and self._issuer.roles.lacks_claims(claims)):
            return {}, ""
        try:
            return await self._userinfo.claims_of(subject, url, token, self._tls), ""
        except ValueError as error:
            text = f"the provider's UserInfo endpoint fails: {error}"
            _log.warning("only the ID token gives roles", subject=subject, error=text)
            return {}, text


def _refusal(*texts: object) -> AccessDenied:
    text = ": ".join(str(each) for each in texts if each)[:SHOWN_CHARS_MAX]
    return AccessDenied(f"the provider has refused the login: {text}")
