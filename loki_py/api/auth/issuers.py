"""Verify the JWTs that identity providers have signed."""

from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass, field
from functools import partial
from hashlib import sha256
from typing import NamedTuple

from loki_py.api.auth.discovery import Discovery
from loki_py.api.auth.jwt_claims import JwtClaims, Roles
from loki_py.api.auth.keys import ALGORITHMS, Key, KeyFile, keys_for
from loki_py.api.auth.rights import Principal
from loki_py.base.runtime.clock import Clock
from loki_py.base.runtime.lru import Lru
from loki_py.base.time_units import NS_PER_S
from loki_py.config.security_schema import IssuerConfig
from loki_py.errors import AccessDenied

TOKENS_CACHED_MAX = 10_000
"""The maximum number of verified JWTs cached until expiry; verifying takes 0.1 ms."""

_UNKNOWN_KEY = "its signing key is unknown"


class KeyUnknown(AccessDenied):
    """A token names a key that its provider may have added since the last fetch.

    Attributes:
        fetch: await it, and verify the token once more; see `Discovery.look_for`.
    """

    def __init__(self, fetch: Callable[[], Awaitable[None]]) -> None:
        super().__init__(f"token refused: {_UNKNOWN_KEY}", status=401)
        self.fetch = fetch


@dataclass(frozen=True, slots=True)
class Issuer:
    """An identity provider, with its keys and roles."""

    config: IssuerConfig
    source: KeyFile | Discovery
    roles: Roles

    def claims_of(self, token: str, *, audience: str, claim: str = "aud") -> JwtClaims:
        """Check a token's signature, issuer, audience and times; return its claims.

        Args:
            claim: has the audience if the token lacks `aud`. It never overrules `aud`.

        Raises: AccessDenied with status 401.
        """
        import jwt  # noqa: PLC0415  # slow to import, and needed only for JWTs

        header, claims = _unverified(token)
        has_stand_in = "aud" not in claims and claims.get(claim) == audience
        if str(header.get("alg")) not in ALGORITHMS:
            raise _refused("it is not signed with a public key")
        reason: object = _UNKNOWN_KEY
        keys = keys_for(header, self.source.keys)
        for key in keys:
            try:
                return jwt.decode(
                    token,
                    jwt.Key.load(key.public, header["alg"]),
                    algorithms=sorted(key.algorithms),
                    audience=None if has_stand_in else audience,
                    issuer=self.config.issuer or None,
                    leeway=self.config.leeway_ns / NS_PER_S,
                    options={"require": ["exp", "sub"]},
                )
            except jwt.InvalidSignatureError as error:
                reason = error  # another key may have signed it
            except jwt.PyJWTError as error:
                raise _refused(error) from None
        is_named = any(key.key_id == header.get("kid") for key in keys)
        if isinstance(self.source, Discovery) and not is_named:
            raise KeyUnknown(partial(self.source.look_for, header.get("kid", "")))
        raise _refused(reason)


class _Verified(NamedTuple):
    principal: Principal
    expires_ns: int
    issuer: Issuer
    keys: Sequence[Key]


@dataclass(frozen=True, slots=True)
class JwtVerifier:
    """Verifies the bearer tokens of all issuers."""

    issuers: Sequence[Issuer]
    clock: Clock
    _verified: Lru[_Verified] = field(default_factory=lambda: Lru(TOKENS_CACHED_MAX))

    def verify(self, token: str) -> Principal:
        """Return the principal that a provider issued the token to.

        Raises: AccessDenied.
        """
        digest = sha256(token.encode()).digest()
        found = self._verified.get(digest)
        if (
            found is None
            or self.clock.now_ns() >= found.expires_ns
            or found.keys is not found.issuer.source.keys
        ):
            self._verified.put(digest, found := self._checked(token))
        return found.principal

    def _checked(self, token: str) -> _Verified:
        """Try the entries for the token's issuer, which may have several audiences."""
        named = _unverified(token)[1].get("iss")
        errors = []
        for issuer in self.issuers:
            config, keys = issuer.config, issuer.source.keys
            if not config.audience or config.issuer not in ("", named):
                continue
            try:
                claims = issuer.claims_of(
                    token, audience=config.audience, claim=config.audience_claim
                )
            except AccessDenied as error:
                errors.append(error)
            else:
                principal = issuer.roles.principal_of(issuer.roles.identity_of(claims))
                return _Verified(principal, int(claims["exp"]) * NS_PER_S, issuer, keys)
        errors.sort(key=lambda error: not isinstance(error, KeyUnknown))
        raise errors[0] if errors else _refused("tokens of its issuer are not accepted")


def _unverified(token: str) -> tuple[JwtClaims, JwtClaims]:
    """Return the header and the claims, which anyone may have written."""
    import jwt  # noqa: PLC0415  # slow to import, and needed only for JWTs

    try:
        claims = jwt.decode(token, options={"verify_signature": False})
        return jwt.get_unverified_header(token), claims
    except (jwt.PyJWTError, RecursionError) as error:
        raise _refused(error) from None


def _refused(reason: object) -> AccessDenied:
    return AccessDenied(f"token refused: {reason}", status=401)
