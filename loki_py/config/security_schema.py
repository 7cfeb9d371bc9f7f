"""`security`: access tokens and their permissions."""

import re
from collections.abc import Mapping, Sequence
from typing import Annotated, Literal, Self

from pydantic import Field, TypeAdapter, ValidationError, model_validator

from loki_py.config.redaction import kind_of
from loki_py.config.sections import HIDDEN, DurationNs, PositiveNs, Section
from loki_py.config.units import NS_PER_S
from loki_py.config.validation_errors import error_messages
from loki_py.config.yaml_text import parse_yaml
from loki_py.errors import ConfigInvalid

ANY_TENANT = "*"

_SHA256 = re.compile(r"[0-9a-f]{64}")

ScopeName = Literal["read", "write", "metrics", "admin"]


class TokenConfig(Section):
    """One of `security.tokens`: a client's secret and its rights.

    Attributes:
        name: the client's name in the audit log.
        sha256: the hash of the secret, as 64 lower-case hex digits. A fast hash is
            enough because secrets are 256 random bits, made by `loki-py token`.
        tenants: the tenants that the token is valid for. `*` covers all tenants and the
            admin routes. May be empty if the token's only scope is `metrics`.
    """

    name: str = Field(min_length=1)
    sha256: Annotated[str, HIDDEN]
    tenants: tuple[str, ...] = ()
    scopes: tuple[ScopeName, ...] = Field(min_length=1)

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
        if not self.tenants and set(self.scopes) != {"metrics"}:
            raise ValueError("tenants are missing")
        return self


class JwtConfig(Section):
    """`security.jwt`: tokens that an identity provider signs.

    Attributes:
        jwks_file: the provider's public keys, read again while running. If empty, all
            JWTs are refused.
        issuer: the required `iss`; if empty, any.
        audience: the required `aud`.
        tenants_claim: the claim with the tenants: a list, or a single tenant's name.
        scopes_claim: the claim with the scopes: a list, or names separated by spaces.
        leeway_ns: how far the provider's clock may differ from ours.
    """

    jwks_file: str = ""
    issuer: str = ""
    audience: str = ""
    tenants_claim: str = "tenants"
    scopes_claim: str = "scope"
    leeway_ns: DurationNs = Field(30 * NS_PER_S, alias="leeway")

    @model_validator(mode="after")
    def _check(self) -> Self:
        if self.jwks_file and not self.audience:
            raise ValueError("jwks_file needs an audience")
        return self


class SecurityConfig(Section):
    """`security`: with `enabled`, requests need a token.

    Only `/ready` and the description of the API need no token.

    Attributes:
        tokens_file: more tokens, as a YAML list; read again while running.
        reload_ns: how often key and certificate files are checked for changes.
        audit_file: gets a JSON line for each admin call; by default, the server log.
        group_may_read: whether the process's Unix group may read our files, for example
            for backups. Works without `enabled` too.
    """

    enabled: bool = False
    tokens: tuple[TokenConfig, ...] = ()
    tokens_file: str = ""
    jwt: JwtConfig = JwtConfig.model_construct()
    reload_ns: PositiveNs = Field(10 * NS_PER_S, alias="reload_period")
    audit_file: str = ""
    group_may_read: bool = False

    @model_validator(mode="after")
    def _check(self) -> Self:
        has_any = bool(self.tokens or self.tokens_file or self.jwt.jwks_file)
        if self.enabled and not has_any:
            raise ValueError(
                "enabled, but neither tokens, tokens_file nor jwt.jwks_file are set"
            )
        if has_any and not self.enabled:
            raise ValueError(
                "tokens, tokens_file or jwt.jwks_file are set, but enabled is not true"
            )
        check_unique_tokens(self.tokens)
        return self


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
