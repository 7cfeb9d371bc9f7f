"""Dynamic credentials for remote write: AWS signatures and OAuth 2 tokens.

Blocking; each authorizer is used by one thread at a time.
"""

import math
from collections.abc import Callable, Mapping
from contextlib import closing
from dataclasses import replace
from functools import cached_property
from typing import Any
from urllib.parse import quote_plus, urlencode

import msgspec

from loki_py.base.encoding.typed_json import coerced
from loki_py.base.runtime.clock import Clock
from loki_py.base.time_units import NS_PER_S
from loki_py.client.connection import RequestFailed
from loki_py.config.ruler_schema import OAuth2Config, SigV4Config
from loki_py.config.storage_schema import S3HttpConfig
from loki_py.ruler.endpoints import Endpoint, Target

EXPIRY_MARGIN_S = 10
"""A token is replaced this long before it expires."""

_FORM = {
    "Content-Type": "application/x-www-form-urlencoded",
    "Accept": "application/json",
}


class SigV4:
    """Signs requests; without configured keys, botocore looks for credentials."""

    def __init__(self, config: SigV4Config) -> None:
        self._config = config

    def headers(
        self, url: str, body: bytes, headers: Mapping[str, str]
    ) -> Mapping[str, str]:
        # Importing botocore is slow, and most rulers do not need it.
        from botocore.auth import SigV4Auth  # noqa: PLC0415
        from botocore.awsrequest import AWSRequest  # noqa: PLC0415
        from botocore.exceptions import BotoCoreError, ClientError  # noqa: PLC0415

        request = AWSRequest("POST", url, dict(headers), body)
        try:
            credentials, region = self._identity
            frozen = credentials.get_frozen_credentials()
            SigV4Auth(frozen, self._config.service_name, region).add_auth(request)
        except (BotoCoreError, ClientError) as error:
            raise RequestFailed(f"sigv4: {error}") from error
        return dict(request.headers)

    def forget(self) -> bool:
        return False

    @cached_property
    def _identity(self) -> tuple[Any, str]:
        """Credentials that refresh themselves, and the region."""
        from botocore import credentials as aws  # noqa: PLC0415

        from loki_py.storage.s3.aws_credentials import (  # noqa: PLC0415
            FoundCredentials,
            credentials_session,
        )

        config = self._config

        def new_session() -> Any:
            session = credentials_session(S3HttpConfig(), config.region, config.profile)
            if config.access_key:
                secret = config.secret_key.get_secret_value()
                session.set_credentials(config.access_key, secret)
            return session

        session = new_session()
        region = session.get_config_variable("region")
        if not region:
            raise RequestFailed("sigv4: no region is set")
        own = FoundCredentials(new_session)
        if not config.role_arn:
            return own, region
        if config.use_fips_sts_endpoint:
            session.set_config_variable("use_fips_endpoint", value=True)
        extra = {"ExternalId": config.external_id} if config.external_id else {}
        role = aws.AssumeRoleCredentialFetcher(
            session.create_client, own, config.role_arn, extra
        )
        assumed = aws.DeferredRefreshableCredentials(role.fetch_credentials, "role")
        return assumed, region


class _Token(msgspec.Struct):
    access_token: str
    expires_in: float | None = None


class OAuth2:
    """Gets bearer tokens by the grant `client_credentials`, and caches them.

    Args:
        target_of: returns the token URL and the client's secret, re-read on each call.
    """

    def __init__(
        self,
        config: OAuth2Config,
        target_of: Callable[[], tuple[Target, str]],
        clock: Clock,
    ) -> None:
        self._config = config
        self._target_of = target_of
        self._clock = clock
        self._token = ""
        self._expires_s = 0.0

    def headers(
        self,
        url: str,  # noqa: ARG002  # required by the protocol
        body: bytes,  # noqa: ARG002
        headers: Mapping[str, str],  # noqa: ARG002
    ) -> Mapping[str, str]:
        now_s = self._clock.monotonic_ns() / NS_PER_S
        if not self._token or now_s >= self._expires_s:
            try:
                token = coerced(self._fetch(), _Token)
            except (RequestFailed, OSError, ValueError, msgspec.DecodeError) as error:
                # The error has no HTTP status, so the samples are retried, not dropped.
                raise RequestFailed(f"oauth2: no token: {error}") from error
            if not (token.access_token.isascii() and token.access_token.isprintable()):
                raise RequestFailed("oauth2: the token cannot be sent in a header")
            self._token = token.access_token
            self._expires_s = now_s + (token.expires_in or math.inf) - EXPIRY_MARGIN_S
        return {"Authorization": f"Bearer {self._token}"}

    def forget(self) -> bool:
        self._token = ""
        return True

    def _fetch(self) -> bytes:
        """Request a token with basic auth; if refused, send the secret in the body."""
        config, (target, secret) = self._config, self._target_of()
        form = {"grant_type": "client_credentials", **config.endpoint_params}
        if config.scopes:
            form["scope"] = " ".join(config.scopes)
        auth = quote_plus(config.client_id), quote_plus(secret)
        try:
            return _post(
                replace(target, server=replace(target.server, auth=auth)), form
            )
        except RequestFailed as error:
            if error.is_retryable:
                raise
        form |= {"client_id": config.client_id, "client_secret": secret}
        return _post(replace(target, follows_redirects=False), form)


def _post(target: Target, form: Mapping[str, str]) -> bytes:
    with closing(Endpoint(target)) as endpoint:
        return endpoint.post(urlencode(form).encode(), _FORM)
