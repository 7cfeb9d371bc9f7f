"""The state of logins, which only the browser stores. Pure.

It is signed with a secret that all members share, so any of them can serve any step:

    value := kind "." base64(zlib(MessagePack([issued_ns, content]))) "." base64(HMAC)
"""

import hmac
import zlib
from base64 import urlsafe_b64decode, urlsafe_b64encode
from dataclasses import dataclass, field

import msgspec

from loki_py.api.auth.jwt_claims import Identity, Roles
from loki_py.api.auth.rights import Principal
from loki_py.base.encoding.typed_json import unpacked
from loki_py.base.runtime.clock import Clock
from loki_py.base.runtime.lru import Lru
from loki_py.errors import AccessDenied

SESSION = "lpy_session"
"""The kind of a finished login. Its value is used in place of a token."""

SESSIONS_CACHED_MAX = 10_000


@dataclass(frozen=True, slots=True)
class Signer[T]:
    """Signs values of one kind, and checks them when they come back.

    Attributes:
        kind: is signed too, so that no value can pass for one of another kind.
    """

    kind: str
    content: type[T]
    secret: bytes = field(repr=False)
    age_ns_max: int
    clock: Clock

    def signed(self, content: T) -> str:
        parts = self.clock.now_ns(), msgspec.msgpack.encode(content)
        body = f"{self.kind}.{_base64(zlib.compress(msgspec.msgpack.encode(parts)))}"
        return f"{body}.{self._signature_of(body)}"

    def opened(self, value: str) -> tuple[T, int] | None:
        """Return the content and its expiry; None if it is not ours or has expired."""
        body, _, signature = value.rpartition(".")
        kind, _, text = body.partition(".")
        is_ours = hmac.compare_digest(
            signature.encode(), self._signature_of(body).encode()
        )
        if not is_ours or kind != self.kind:
            return None
        try:
            data = zlib.decompress(urlsafe_b64decode(text + "=="))
            issued_ns, encoded = unpacked(data, tuple[int, bytes])
            content = unpacked(encoded, self.content)
        except msgspec.DecodeError:  # another release has signed it
            return None
        expires_ns = issued_ns + self.age_ns_max
        return (content, expires_ns) if self.clock.now_ns() < expires_ns else None

    def _signature_of(self, body: str) -> str:
        return _base64(hmac.digest(self.secret, body.encode(), "sha256"))


@dataclass(frozen=True, slots=True)
class Sessions:
    """Recognizes the users who have logged in through the provider."""

    signer: Signer[Identity]
    roles: Roles
    _known: Lru[tuple[Principal, int]] = field(
        default_factory=lambda: Lru(SESSIONS_CACHED_MAX)
    )

    def principal_of(self, token: str) -> Principal:
        """Return the user of a session. Raises: AccessDenied with status 401."""
        known = self._known.get(token)
        if known is None or self.signer.clock.now_ns() >= known[1]:
            if (opened := self.signer.opened(token)) is None:
                raise AccessDenied("the login has expired", status=401)
            # The cookie lacks the claims, so only a new login can match changed roles.
            if not self.roles.knows_roles_of(opened[0]):
                raise AccessDenied("the roles have changed; log in again", status=401)
            known = self.roles.principal_of(opened[0]), opened[1]
            self._known.put(token, known)
        return known[0]


def _base64(data: bytes) -> str:
    return urlsafe_b64encode(data).decode().rstrip("=")
