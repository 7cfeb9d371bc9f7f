"""`security` and `lbac`: tokens, identity providers, the login, and their rights."""

import ipaddress
import re
from collections.abc import Iterator, Mapping, Sequence
from typing import Annotated, Literal, Self
from urllib.parse import urlsplit

from pydantic import (
    Field,
    SecretStr,
    TypeAdapter,
    ValidationError,
    field_validator,
    model_validator,
)

from loki_py.base.time_units import HOUR_NS, MINUTE_NS, NS_PER_S
from loki_py.config.redaction import kind_of
from loki_py.config.sections import (
    HIDDEN,
    ONE_OR_MANY,
    DurationNs,
    PositiveNs,
    Secret,
    Section,
    StringList,
)
from loki_py.config.validation_errors import error_messages
from loki_py.config.yaml_text import parse_yaml
from loki_py.errors import ConfigInvalid

ANY_TENANT = "*"

AUTHORIZATION_CHARS_MAX = 32 << 10
"""The maximum length of an `Authorization` header. A JWT with 200 groups has 11 kB."""

COOKIE_SECRET_CHARS_MIN = 32

_SHA256 = re.compile(r"[0-9a-f]{64}")

_WORK_WITHOUT_ENABLED = {"reload_period", "audit_file", "audit_reads", "group_may_read"}

ScopeName = Literal["read", "write", "metrics", "admin"]


class RightsConfig(Section):
    """What a static token or a role allows.

    Attributes:
        tenants: `*` covers all tenants and the admin routes. May be empty if the only
            scope is `metrics`.
        selectors: only streams that match one of them can be read. An empty list is
            refused, because it could mean all streams or none.
    """

    name: str = Field(min_length=1)
    tenants: tuple[str, ...] = ()
    scopes: tuple[ScopeName, ...] = Field(min_length=1)
    selectors: tuple[str, ...] = Field((), exclude_if=lambda given: not given)

    @field_validator("selectors", mode="before")
    @classmethod
    def _check_selectors(cls, given: object) -> object:
        if not given:
            raise ValueError("is empty; leave the key out to allow all streams")
        return given

    @model_validator(mode="after")
    def _check_tenants(self) -> Self:
        if not self.tenants and set(self.scopes) != {"metrics"}:
            raise ValueError("tenants are missing")
        return self


class TokenConfig(RightsConfig):
    """One of `security.tokens`: a client's secret and its rights.

    Attributes:
        name: the client's name in the audit log.
        sha256: the hash of the secret, as 64 lower-case hex digits. A fast hash is
            enough because secrets are 256 random bits, made by `loki-py token`.
    """

    sha256: Annotated[str, HIDDEN]

    @model_validator(mode="before")
    @classmethod
    def _check_keys(cls, given: object) -> object:
        """Refuse unknown keys without showing them, because a key may be a secret."""
        known = cls.model_fields
        if isinstance(given, Mapping) and not given.keys() <= known.keys():
            raise ValueError(f"a key is not one of {', '.join(known)}")
        return given

    @model_validator(mode="after")
    def _check(self) -> Self:
        if not _SHA256.fullmatch(self.sha256):
            raise ValueError("sha256 is not 64 lower-case hex digits")
        return self


_ClaimValues = Annotated[tuple[str, ...], ONE_OR_MANY, Field(min_length=1)]


class RoleConfig(RightsConfig):
    """One of an issuer's `roles`: the rights of the JWTs that have certain claims.

    Attributes:
        claims: a token must have each of these claims, with one of the listed values.
            `*` in a value stands for any text.
    """

    claims: dict[str, _ClaimValues] = Field(min_length=1)


class IssuerConfig(Section):
    """One of `security.issuers`: an identity provider whose JWTs are accepted.

    Attributes:
        issuer: the required `iss`, and the URL for discovery. May be empty with
            `jwks_file`; any issuer is then accepted.
        audience: the required `aud` of bearer tokens; without it, only the login uses
            this issuer.
        audience_claim: the claim that has the audience in bearer tokens without `aud`.
        jwks_file: its public keys, read again while running; replaces discovery.
        ca_file, bearer_token_file: for requests to the provider.
        refresh_ns: how often the keys are fetched.
        name_claim: the claim that names the user in the audit log.
        email_verified_claim: `email` counts only if this claim is true.
        tenants_claim, scopes_claim: claims that give rights without a role.
        leeway_ns: how far the provider's clock may differ from ours.
    """

    issuer: str = ""
    audience: str = ""
    audience_claim: Literal["aud", "client_id"] = "aud"
    jwks_file: str = ""
    ca_file: str = ""
    bearer_token_file: str = ""
    refresh_ns: PositiveNs = Field(5 * MINUTE_NS, alias="refresh_period")
    roles: tuple[RoleConfig, ...] = ()
    name_claim: str = "sub"
    email_verified_claim: str = Field("email_verified", min_length=1)
    tenants_claim: str = ""
    scopes_claim: str = "scope"
    leeway_ns: DurationNs = Field(30 * NS_PER_S, alias="leeway")

    @model_validator(mode="after")
    def _check(self) -> Self:
        if self.jwks_file and not self.audience:
            raise ValueError("jwks_file needs an audience")
        if not self.is_on:
            return self
        if not (self.jwks_file or self.issuer):
            raise ValueError("issuer is missing")
        if not self.jwks_file:
            check_secure_url(self.issuer)
        if not (self.roles or self.tenants_claim):
            raise ValueError("nobody would have access: set roles or tenants_claim")
        return self

    @property
    def is_on(self) -> bool:
        return True


class JwtConfig(IssuerConfig):
    """`security.jwt`: an issuer whose claims `tenants` and `scope` count by default."""

    tenants_claim: str = "tenants"

    @property
    def is_on(self) -> bool:
        has_url = self.issuer.startswith("https://") or is_loopback_url(self.issuer)
        return bool(self.jwks_file or self.roles or (has_url and self.audience))


class LoginConfig(Section):
    """`security.login`: users of the web UI log in at an identity provider.

    Attributes:
        url: the address of the web UI as users open it, with any path prefix.
        issuer: which of the issuers; may be left out if only one uses discovery.
        client_secret: empty for a public client.
        cookie_secret: signs the cookies; the same on all members.
        scopes: what to ask the provider for, besides `openid`.
        session_ns: how long a login lasts.
    """

    url: str = ""
    issuer: str = ""
    client_id: str = ""
    client_secret: Secret = SecretStr("")
    cookie_secret: Secret = SecretStr("")
    scopes: StringList = ("profile", "email")
    session_ns: PositiveNs = Field(12 * HOUR_NS, alias="session_duration")

    @model_validator(mode="after")
    def _check(self) -> Self:
        if not self.is_on:
            return self
        if not (self.url and self.client_id):
            raise ValueError("url and client_id are both needed")
        check_secure_url(self.url)  # browsers would drop the cookies
        if not {"?", "#"}.isdisjoint(self.url):
            raise ValueError("url must end with its path")
        if len(self.cookie_secret.get_secret_value()) < COOKIE_SECRET_CHARS_MIN:
            raise ValueError(
                f"cookie_secret needs {COOKIE_SECRET_CHARS_MIN} random characters or "
                "more, such as those of `openssl rand -hex 32`"
            )
        return self

    @property
    def is_on(self) -> bool:
        return bool(self.url or self.client_id or self.issuer)

    @property
    def home(self) -> str:
        """The address of the web UI, with a slash at its end."""
        return f"{self.url.rstrip('/')}/"


class SecurityConfig(Section):
    """`security`: with `enabled`, requests need a token.

    Only `/ready`, the web UI's files and the description of the API need no token.

    Attributes:
        tokens_file: more tokens, as a YAML list; read again while running.
        reload_ns: how often key and certificate files are checked for changes.
        audit_file: gets the audit log as JSON lines; by default, the server log does.
        audit_reads: whether reads are audited too. Works without `enabled`.
        group_may_read: whether the process's Unix group may read our files, for example
            for backups. Works without `enabled` too.
    """

    enabled: bool = False
    tokens: tuple[TokenConfig, ...] = ()
    tokens_file: str = ""
    jwt: JwtConfig = JwtConfig.model_construct()
    issuers: tuple[IssuerConfig, ...] = ()
    login: LoginConfig = LoginConfig.model_construct()
    reload_ns: PositiveNs = Field(10 * NS_PER_S, alias="reload_period")
    audit_file: str = ""
    audit_reads: bool = False
    group_may_read: bool = False

    @model_validator(mode="after")
    def _check(self) -> Self:
        has_tokens = bool(self.tokens or self.tokens_file)
        if self.enabled and not (has_tokens or self.all_issuers):
            raise ValueError(
                "enabled, but neither tokens, tokens_file, issuers nor jwt are set"
            )
        changed = () if self.enabled else _changed_keys(self)
        if ignored := [key for key in changed if key not in _WORK_WITHOUT_ENABLED]:
            raise ValueError(
                f"enabled is not true, so {', '.join(ignored)} would have no effect, "
                "and anyone would have access"
            )
        check_unique_tokens(self.tokens)
        login_issuer = self.login_issuer if self.login.is_on else None
        for each in self.all_issuers:
            if not each.audience and each is not login_issuer:
                raise ValueError(f"the issuer {each.issuer} needs an audience")
        return self

    @property
    def all_issuers(self) -> Sequence[IssuerConfig]:
        return [each for each in (self.jwt, *self.issuers) if each.is_on]

    @property
    def all_rights(self) -> Sequence[RightsConfig]:
        return [*self.tokens, *(r for each in self.all_issuers for r in each.roles)]

    @property
    def login_issuer(self) -> IssuerConfig:
        """The entry whose roles apply to logins.

        That is the provider's entry for our client id, else the one without an
        audience, else its only one.
        """
        found = [
            each
            for each in self.all_issuers
            if not each.jwks_file and self.login.issuer in {"", each.issuer}
        ]
        if len({each.issuer for each in found}) != 1:
            raise ValueError(
                "login.issuer must name one of the issuers that have no jwks_file"
            )
        by_audience = {each.audience: each for each in reversed(found)}
        own = by_audience.get(self.login.client_id) or by_audience.get("")
        if own is None and len(found) > 1:
            raise ValueError(
                f"the issuer {found[0].issuer} has several entries; the one for the "
                "login needs login.client_id as its audience, or none"
            )
        return own or found[0]


class LbacConfig(Section):
    """`lbac`: whether the header `X-Prom-Label-Policy` restricts requests."""

    enabled: bool = False


def _changed_keys(section: Section, prefix: str = "") -> Iterator[str]:
    """Yield the keys whose values are not the defaults."""
    for name, field in type(section).model_fields.items():
        key, value = prefix + (field.alias or name), getattr(section, name)
        if isinstance(value, Section):
            yield from _changed_keys(value, f"{key}.")
        elif value != field.default:
            yield key


def is_loopback_url(url: str) -> bool:
    try:
        parts = urlsplit(url)
        host = parts.hostname or ""
        is_local = host == "localhost" or host.endswith(".localhost")
        return parts.scheme == "http" and (
            is_local or ipaddress.ip_address(host).is_loopback
        )
    except ValueError:
        return False


def check_secure_url(url: str) -> None:
    """Raise ValueError if others on the network could read or change the traffic."""
    if not (
        (url.startswith("https://") and urlsplit(url).hostname) or is_loopback_url(url)
    ):
        raise ValueError(f"{url!r} must begin with https://, unless it is on loopback")


def check_unique_tokens(tokens: Sequence[TokenConfig]) -> None:
    """Check that no two tokens have the same name or secret."""
    names = [token.name for token in tokens]
    hashes = [token.sha256 for token in tokens]
    for what, values in (("name", names), ("sha256", hashes)):
        if len(set(values)) < len(values):
            raise ValueError(f"two tokens have the same {what}")


_TOKENS = TypeAdapter(tuple[TokenConfig, ...])


def parse_tokens(text: str) -> tuple[TokenConfig, ...]:
    """Return the tokens in the text of `security.tokens_file`.

    Raises: ConfigInvalid.
    """
    try:
        given = parse_yaml(text)
        if given is not None and not isinstance(given, list):
            raise ConfigInvalid(f"not a YAML list of tokens: {kind_of(given)}")
        tokens = _TOKENS.validate_python(tuple(given or ()))
        check_unique_tokens(tokens)
    except ValidationError as error:
        raise ConfigInvalid(
            "; ".join(error_messages(error, holds_secrets=True))
        ) from None
    except ValueError as error:
        raise ConfigInvalid(f"not a YAML list of tokens: {error}") from None
    return tokens
