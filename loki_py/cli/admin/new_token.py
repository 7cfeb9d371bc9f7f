"""Create a token: a random secret, and the line for the server's configuration."""

import secrets
from collections.abc import Sequence
from hashlib import sha256
from typing import Any, get_args

import yaml

from loki_py.api.auth.rights import selector_of
from loki_py.config.security_schema import ScopeName
from loki_py.errors import ConfigInvalid, QueryInvalid

SECRET_BYTES = 32


def new_token(
    name: str,
    *,
    tenants: Sequence[str] = (),
    scopes: Sequence[str] = (),
    selectors: Sequence[str] = (),
) -> str:
    """Return the text to print, with the secret and the configuration that accepts it.

    Args:
        tenants: defaults to `fake`, the default of `no_auth_tenant`.
        scopes: defaults to `read`.

    Raises: ConfigInvalid if a scope does not exist, or a selector is invalid.
    """
    known = get_args(ScopeName)
    scopes = scopes or ["read"]
    if unknown := [scope for scope in scopes if scope not in known]:
        raise ConfigInvalid(f"{unknown[0]!r} is not a scope; use {', '.join(known)}")
    secret = f"lpy_{secrets.token_urlsafe(SECRET_BYTES)}"
    fields: dict[str, Any] = {
        "name": name,
        "sha256": sha256(secret.encode()).hexdigest(),
    }
    if tenants or set(scopes) != {"metrics"}:
        fields["tenants"] = list(tenants) or ["fake"]
    fields["scopes"] = list(scopes)
    if selectors:
        fields["selectors"] = list(selectors)
    for text in selectors:
        try:
            selector_of(text)
        except QueryInvalid as error:
            raise ConfigInvalid(f"selector {text!r}: {error}") from None
    line = yaml.safe_dump(
        fields,
        default_flow_style=True,
        sort_keys=False,
        width=1 << 20,
        allow_unicode=True,
    )
    return (
        f"# For the client. The store keeps no copy:\n{secret}\n"
        "# For the server, below security.tokens or in its security.tokens_file:\n"
        f"- {line.strip()}"
    )
