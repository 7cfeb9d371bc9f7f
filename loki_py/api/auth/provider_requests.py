"""Fetch a document from an identity provider."""

import ssl
from collections.abc import Mapping
from urllib.parse import urlsplit
from urllib.request import getproxies, proxy_bypass

DOCUMENT_BYTES_MAX = 1 << 20

_HEADERS = {"Accept-Encoding": "identity", "User-Agent": "loki-py"}


async def fetch_document(
    url: str, headers: Mapping[str, str], tls: ssl.SSLContext
) -> bytes:
    """Return the body of a GET; the caller sets the time limit.

    It follows no redirect, which could lead to plain HTTP, or send a token to another
    host.

    Raises: ValueError, whose message has neither a header nor the response.
    """
    import httpx2  # noqa: PLC0415  # slow to import

    # httpx2 would also follow ALL_PROXY, and fail if that names a SOCKS proxy.
    parts = urlsplit(url)
    proxy = None if proxy_bypass(parts.netloc) else getproxies().get(parts.scheme)
    if proxy and "://" not in proxy:
        proxy = f"http://{proxy}"
    try:
        async with (
            httpx2.AsyncClient(
                verify=tls, timeout=None, proxy=proxy, trust_env=False
            ) as client,
            client.stream("GET", url, headers={**_HEADERS, **headers}) as response,
        ):
            if not response.is_success:
                raise ValueError(f"{url} responds with status {response.status_code}")
            body = bytearray()
            async for part in response.aiter_raw():
                body += part
                if len(body) > DOCUMENT_BYTES_MAX:
                    raise ValueError(f"{url} has more than {DOCUMENT_BYTES_MAX} bytes")
    except httpx2.ConnectError as error:
        raise ValueError(f"{url}: {error}") from None
    except (httpx2.HTTPError, httpx2.InvalidURL, UnicodeError) as error:
        raise ValueError(f"{url}: {type(error).__name__}") from None
    return bytes(body)
