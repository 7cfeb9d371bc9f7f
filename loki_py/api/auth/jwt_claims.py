"""Turn the verified claims of a JWT into rights, through the issuer's roles. Pure."""

from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass
from hashlib import blake2b
from typing import Any, get_args

import msgspec

from loki_py.api.auth.rights import Grant, Principal, grant_of
from loki_py.config.security_schema import IssuerConfig, RoleConfig, ScopeName
from loki_py.model.matchers import Matcher, MatchType, literal_regex
from loki_py.model.problems import listed

type JwtClaims = Mapping[str, Any]

ROLE_ID_BYTES = 6
NAME_CHARS_MAX = 256

_SCOPES = frozenset(get_args(ScopeName))


class Identity(msgspec.Struct, frozen=True, array_like=True):
    """What we keep of the claims; with 200 groups it still fits into a cookie.

    Attributes:
        role_ids: see `Role.role_id`.
        tenants, scopes: those that the claims give directly.
    """

    name: str
    role_ids: tuple[bytes, ...]
    tenants: frozenset[str]
    scopes: frozenset[str]
    subject: str


@dataclass(frozen=True, slots=True)
class _Wanted:
    """The values of which a claim must have one."""

    claim: str
    exact: frozenset[str]
    pattern: Matcher | None

    @classmethod
    def of(cls, claim: str, given: Sequence[str]) -> _Wanted:
        values = [each.lower() for each in given] if claim == "email" else given
        patterns = "|".join(
            ".*".join(map(literal_regex, each.split("*")))
            for each in values
            if "*" in each
        )
        pattern = Matcher(claim, MatchType.REGEXP, patterns) if patterns else None
        return cls(claim, frozenset(values), pattern)

    def is_in(self, values: frozenset[str]) -> bool:
        if not self.exact.isdisjoint(values):
            return True
        return self.pattern is not None and any(map(self.pattern.matches, values))


@dataclass(frozen=True, slots=True)
class Role:
    """A grant for the tokens with certain claims.

    Attributes:
        role_id: a digest of the required claims. A login stores it, so it gets the
            role's current rights, and ends if the required claims change.
    """

    name: str
    role_id: bytes
    wanted: Sequence[_Wanted]
    grant: Grant

    @classmethod
    def of(cls, config: RoleConfig) -> Role:
        """Raises: ConfigInvalid."""
        claims = sorted((name, sorted(each)) for name, each in config.claims.items())
        digest = blake2b(ascii(claims).encode(), digest_size=ROLE_ID_BYTES).digest()
        wanted = [_Wanted.of(name, values) for name, values in claims]
        return cls(config.name, digest, wanted, grant_of(config))


class Roles:
    """The rules of one issuer. Raises: ConfigInvalid if a selector is invalid."""

    def __init__(self, config: IssuerConfig) -> None:
        self._config = config
        self._roles = [Role.of(each) for each in config.roles]
        self._claims = {each.claim for role in self._roles for each in role.wanted}

    def identity_of(self, *sources: JwtClaims) -> Identity:
        """Match the claims of a token, and after them any others about its subject."""
        config = self._config
        values = {name: self._values_of(sources, name) for name in self._claims}
        role_ids = [
            role.role_id
            for role in self._roles
            if all(each.is_in(values[each.claim]) for each in role.wanted)
        ]
        subject = _as_text(str(sources[0]["sub"])[:NAME_CHARS_MAX])
        name = min(self._values_of(sources, config.name_claim), default=subject)
        tenants = self._values_of(sources, config.tenants_claim)
        words = " ".join(self._values_of(sources, config.scopes_claim)).split()
        name, scopes = _as_text(name[:NAME_CHARS_MAX]), _SCOPES.intersection(words)
        return Identity(name, tuple(role_ids), tenants, scopes, subject)

    def lacks_claims(self, claims: JwtClaims) -> bool:
        """Return whether another source could add to the identity."""
        config = self._config
        scopes_claim = config.scopes_claim if config.tenants_claim else ""
        names = {*self._claims, config.name_claim, config.tenants_claim, scopes_claim}
        return not all(self._values_of([claims], name) for name in names - {""})

    def described(self, *sources: JwtClaims) -> str:
        """Return what a user has in the claims that give rights, but not what they ask.

        The user reads this text, and may be anyone whom the provider knows.
        """
        config, texts = self._config, []
        for name in sorted({*self._claims, config.tenants_claim} - {""}):
            if values := self._values_of(sources, name):
                shown = listed([each[:NAME_CHARS_MAX] for each in values])
                texts.append(f"{name} is {shown}")
            elif any(any(_values_at(each, name)) for each in sources):
                texts.append(f"{name} needs {config.email_verified_claim} to be true")
            else:
                texts.append(f"{name} is missing or empty")
        return "; ".join(texts)

    def knows_roles_of(self, identity: Identity) -> bool:
        return {role.role_id for role in self._roles}.issuperset(identity.role_ids)

    def principal_of(self, identity: Identity) -> Principal:
        role_ids: Collection[bytes] = set(identity.role_ids)
        roles = [role for role in self._roles if role.role_id in role_ids]
        grants = [role.grant for role in roles]
        # Clients can often choose their own `scope`. So without tenants it gives only
        # `metrics`, and only where there are no roles to decide that.
        has_own = identity.tenants or (identity.scopes and not self._roles)
        if has_own and self._config.tenants_claim:
            grants.append(Grant(identity.tenants, identity.scopes))
        names, issuer = [role.name for role in roles], self._config.issuer
        return Principal(identity.name, grants, issuer, names, identity.subject)

    def _values_of(self, sources: Sequence[JwtClaims], name: str) -> frozenset[str]:
        """Return the values of a claim in the first source that has any.

        Anyone can enter any email address at some providers, so `email` counts only if
        the same source says that it is verified. It is returned in lower case.
        """
        for claims in sources if name else ():
            values = frozenset(_values_at(claims, name))
            if name == "email":
                verdicts = _values_at(claims, self._config.email_verified_claim)
                values = frozenset(map(str.lower, values if "true" in verdicts else ()))
            if values:
                return values
        return frozenset()


def _values_at(claims: JwtClaims, path: str) -> Iterator[str]:
    """Yield the values of a claim as strings; dots in its name may be nesting."""
    for name, value in claims.items():
        if name == path:
            for each in value if isinstance(value, list) else [value]:
                if isinstance(each, bool | int):
                    yield str(each).lower()
                elif isinstance(each, str) and each:
                    yield _as_text(each)
        elif isinstance(value, dict) and path.startswith(f"{name}."):
            yield from _values_at(value, path[len(name) + 1 :])


def _as_text(value: str) -> str:
    """Escape lone surrogates, which JSON allows but UTF-8 does not."""
    return value.encode(errors="backslashreplace").decode()
