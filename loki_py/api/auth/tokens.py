"""Access tokens: our own, and those signed by an identity provider."""

import contextlib
import json
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from hashlib import sha256
from pathlib import Path
from typing import Any, get_args

from loki_py.api.auth.access import Principal
from loki_py.base.encoding.text import text_of
from loki_py.base.runtime.clock import Clock
from loki_py.base.runtime.lru import Lru
from loki_py.config.security_schema import (
    JwtConfig,
    ScopeName,
    TokenConfig,
    check_unique_tokens,
    parse_tokens,
)
from loki_py.config.units import NS_PER_S
from loki_py.errors import AccessDenied, ConfigInvalid

ALGORITHMS = (
    *("RS256", "RS384", "RS512", "PS256", "PS384", "PS512"),
    *("ES256", "ES384", "ES512", "EdDSA"),
)
"""The accepted JWT algorithms. All are asymmetric, so the public keys that we verify
tokens with cannot be used to forge tokens."""

TOKENS_CACHED_MAX = 10_000
"""The maximum number of verified JWTs cached until expiry; verifying takes 0.1 ms."""

_RSA_ALGORITHMS = frozenset(each for each in ALGORITHMS if each[:2] in {"RS", "PS"})
"""The algorithms allowed for an RSA key without `alg`; other key types imply theirs."""

_SCOPES = frozenset(get_args(ScopeName))


class TokenRegistry:
    """The tokens that the server is configured with, keyed by their secrets' hashes.

    Args:
        fixed: the tokens in the settings.
        path: a file with more tokens, "" if there is none; `load` reads it.
    """

    def __init__(self, fixed: Iterable[TokenConfig], path: str = "") -> None:
        self._fixed = tuple(fixed)
        self._path = path
        self._principals = principals_of(self._fixed)

    def find(self, digest: bytes) -> Principal | None:
        """Return the owner of the secret with this SHA-256."""
        return self._principals.get(digest)

    def load(self) -> None:
        """Read the file; tokens that are no longer in it are refused from now on.

        Raises: ConfigInvalid, in which case the previous tokens stay in use.
        """
        try:
            tokens = self._fixed + parse_tokens(text_of(Path(self._path).read_bytes()))
            check_unique_tokens(tokens)
        except (OSError, ValueError, ConfigInvalid) as error:
            raise ConfigInvalid(f"{self._path}: {error}") from None
        self._principals = principals_of(tokens)


def principals_of(tokens: Iterable[TokenConfig]) -> Mapping[bytes, Principal]:
    """Return a map from the SHA-256 of each token's secret to the token's owner."""
    return {
        bytes.fromhex(token.sha256): Principal(
            token.name, frozenset(token.tenants), frozenset(token.scopes)
        )
        for token in tokens
    }


@dataclass(frozen=True, slots=True)
class _Key:
    """One of the provider's public keys; `key_id` is "" if it has no id."""

    key_id: str
    algorithms: frozenset[str]
    public: Any


@dataclass(slots=True)
class JwtVerifier:
    """Checks signature, issuer, audience and times of JWTs.

    Call `load` before `verify`, and again when the key file may have changed.
    """

    config: JwtConfig
    clock: Clock
    _text: str = ""
    _keys: Sequence[_Key] = ()
    _verified: Lru[tuple[Principal, int]] = field(
        default_factory=lambda: Lru(TOKENS_CACHED_MAX)
    )

    def load(self) -> None:
        """Read the key file; if it has changed, every token is checked again.

        Raises: ConfigInvalid, in which case the previous keys stay in use.
        """
        path = Path(self.config.jwks_file)
        try:
            text = text_of(path.read_bytes())
            if text == self._text:
                return
            keys = _keys_of(json.loads(text))
        except (OSError, ValueError) as error:
            raise ConfigInvalid(f"{path}: {error}") from None
        self._text, self._keys = text, keys
        self._verified.clear()

    def verify(self, token: str) -> Principal:
        """Return the principal that the provider issued the token to.

        Raises: AccessDenied.
        """
        digest = sha256(token.encode()).digest()
        cached = self._verified.get(digest)
        if cached is not None and self.clock.now_ns() < cached[1]:
            return cached[0]
        claims = self._claims_of(token)
        principal = self._principal_of(claims)
        self._verified.put(digest, (principal, int(claims["exp"]) * NS_PER_S))
        return principal

    def _claims_of(self, token: str) -> Mapping[str, Any]:
        import jwt  # noqa: PLC0415  # slow to import, and needed only for JWTs

        reason: Exception = AccessDenied("its signing key is unknown")
        try:
            for key in self._keys_for(jwt.get_unverified_header(token)):
                try:
                    return jwt.decode(
                        token,
                        key.public,
                        algorithms=sorted(key.algorithms),
                        audience=self.config.audience,
                        issuer=self.config.issuer or None,
                        leeway=self.config.leeway_ns / NS_PER_S,
                        options={"require": ["exp", "sub"]},
                    )
                except jwt.InvalidSignatureError as error:
                    reason = error  # another key may have signed it
        except jwt.PyJWTError as error:
            reason = error
        raise AccessDenied(f"token refused: {reason}", status=401) from None

    def _keys_for(self, header: Mapping[str, Any]) -> Sequence[_Key]:
        """Return the keys that may have signed a token with this header.

        If the header has a key id, these are the keys with that id or, failing that,
        the keys without an id. Otherwise all keys are candidates.
        """
        key_id = header.get("kid")
        named = [key for key in self._keys if key_id in {None, key.key_id}]
        found = named or [key for key in self._keys if not key.key_id]
        return [key for key in found if str(header.get("alg")) in key.algorithms]

    def _principal_of(self, claims: Mapping[str, Any]) -> Principal:
        tenants = _strings_of(claims.get(self.config.tenants_claim), split=False)
        scopes = _strings_of(claims.get(self.config.scopes_claim), split=True)
        return Principal(str(claims["sub"]), tenants, scopes & _SCOPES)


def _strings_of(claim: object, *, split: bool) -> frozenset[str]:
    if isinstance(claim, str):
        return frozenset(claim.split() if split else [claim] if claim else [])
    if isinstance(claim, list):
        return frozenset(each for each in claim if isinstance(each, str))
    return frozenset()


def _keys_of(document: object) -> Sequence[_Key]:
    """Return the keys of a JWK set that can verify signatures.

    `kid`, `alg`, `use` and `key_ops` may be missing, and keys of unknown kinds are
    ignored, as RFC 7517 says.

    Raises: ValueError if there is no such key.
    """
    import jwt  # noqa: PLC0415  # slow to import, and needed only for JWTs

    given = document.get("keys") if isinstance(document, dict) else None
    if not isinstance(given, list):
        raise ValueError("not a JSON object with a list of keys")  # noqa: TRY004
    found = []
    for each in given:
        if not isinstance(each, dict) or each.get("use", "sig") != "sig":
            continue
        if "verify" not in each.get("key_ops", ["verify"]):
            continue
        with contextlib.suppress(jwt.PyJWTError):
            key = jwt.PyJWK(each)
            is_any_rsa = key.key_type == "RSA" and not each.get("alg")
            candidates = (
                _RSA_ALGORITHMS if is_any_rsa else frozenset({key.algorithm_name})
            )
            if algorithms := candidates.intersection(ALGORITHMS):
                found.append(_Key(key.key_id or "", algorithms, key.key))
    if not found:
        raise ValueError(f"none of its {len(given)} keys can verify signatures")
    return found
