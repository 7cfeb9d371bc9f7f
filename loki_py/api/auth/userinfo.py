"""Ask a provider's UserInfo endpoint for the claims that its ID token lacks."""

import asyncio
import ssl
from typing import Any

import msgspec

from loki_py.api.auth.discovery import DOCUMENT_BYTES_MAX
from loki_py.api.auth.jwt_claims import JwtClaims
from loki_py.base.encoding.typed_json import decoder_of
from loki_py.config.security_schema import check_secure_url

WAIT_S_MAX = 5.0

REQUESTS_MAX = 16
"""The maximum number of requests at once; further ones wait."""

_HEADERS = {
    "Accept": "application/json",
    "Accept-Encoding": "identity",
    "User-Agent": "loki-py",
}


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
        import httpx2  # noqa: PLC0415  # an extra

        check_secure_url(url)
        try:
            async with asyncio.timeout(WAIT_S_MAX), self._requests:
                body = await _get(url, access_token, tls)
            claims = decoder_of(dict[str, Any]).decode(body)
        except msgspec.MsgspecError, RecursionError:
            raise ValueError("its response is not a JSON object") from None
        except (
            httpx2.HTTPError,
            httpx2.InvalidURL,
            TimeoutError,
            UnicodeError,
        ) as error:
            raise ValueError(type(error).__name__) from None
        if claims.get("sub") != subject:
            raise ValueError("its sub is not that of the ID token")
        return claims


async def _get(url: str, access_token: str, tls: ssl.SSLContext) -> bytes:
    """Follows no redirect, which could send the token to another host."""
    import httpx2  # noqa: PLC0415  # an extra

    headers = _HEADERS | {"Authorization": f"Bearer {access_token}"}
    async with (
        httpx2.AsyncClient(verify=tls, timeout=WAIT_S_MAX) as client,
        client.stream("GET", url, headers=headers) as response,
    ):
        if not response.is_success:
            raise ValueError(f"it responds with status {response.status_code}")
        body = bytearray()
        async for part in response.aiter_raw():
            body += part
            if len(body) > DOCUMENT_BYTES_MAX:
                raise ValueError(f"it sends more than {DOCUMENT_BYTES_MAX} bytes")
    return bytes(body)
