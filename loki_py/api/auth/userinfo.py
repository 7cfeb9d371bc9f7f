"""Ask a provider's UserInfo endpoint for the claims that its ID token lacks."""

import asyncio
import ssl
from typing import Any

import msgspec

from loki_py.api.auth.jwt_claims import JwtClaims
from loki_py.api.auth.provider_requests import fetch_document
from loki_py.base.encoding.typed_json import decoder_of
from loki_py.config.security_schema import check_secure_url

WAIT_S_MAX = 5.0

REQUESTS_MAX = 16
"""The maximum number of requests at once; further ones wait."""


class UserInfo:
    """Used on one event loop."""

    def __init__(self) -> None:
        self._requests = asyncio.Semaphore(REQUESTS_MAX)

    async def claims_of(
        self, subject: str, url: str, access_token: str, tls: ssl.SSLContext
    ) -> JwtClaims:
        """Return the claims of the user whose ID token has this `sub`.

        Raises: ValueError, whose message has neither the token nor the response.
        """
        check_secure_url(url)
        headers = {
            "Accept": "application/json",
            "Authorization": f"Bearer {access_token}",
        }
        try:
            async with asyncio.timeout(WAIT_S_MAX), self._requests:
                body = await fetch_document(url, headers, tls)
            claims = decoder_of(dict[str, Any]).decode(body)
        except msgspec.MsgspecError, RecursionError:
            raise ValueError("its response is not a JSON object") from None
        except TimeoutError as error:
            raise ValueError(type(error).__name__) from None
        if claims.get("sub") != subject:
            raise ValueError("its sub is not that of the ID token")
        return claims
