"""Read byte ranges of S3 objects through presigned URLs.

boto3 takes 3 ms of CPU for a request, all under the GIL, and a query may send
thousands. So it signs one URL for an object, and urllib3 fetches the ranges. This is
only a shortcut: if anything but the range comes back, the caller repeats the request
through boto3, which knows about retries, redirects and errors. If the server was busy,
that is a retry like any other, with its pause. Does I/O.
"""

import socket
import ssl
import time
import urllib.request
from collections.abc import Callable
from dataclasses import dataclass
from http import HTTPStatus

import urllib3

from loki_py.base.time_units import NS_PER_S
from loki_py.client.pools import tls_context
from loki_py.config.storage_schema import S3Config
from loki_py.storage.evidence import Reply
from loki_py.storage.retries import Retries
from loki_py.storage.s3.aws_clients import authorities_of
from loki_py.storage.s3.codes import is_busy

URL_VALID_S = 120
"""How long a URL is valid. It is used for half of that time, as clocks may differ."""

PAUSE_S = 60
"""How long the shortcut is not used after it was refused, as a bucket policy may do."""

_OPERATION = "S3.GetObject"


class RangeBusy(Exception):
    """The server responded with an error that a retry may overcome."""


@dataclass(slots=True)
class SignedUrl:
    """The URL of one object, signed again when it gets old. Threads may race."""

    sign: Callable[[], str]
    _known: tuple[str, float] = ("", 0.0)

    def get(self) -> str:
        url, until_s = self._known
        if time.monotonic() >= until_s:
            url = self.sign()
            self._known = url, time.monotonic() + URL_VALID_S / 2
        return url


class RangeClient:
    """Fetches ranges on connections of its own. Thread-safe."""

    def __init__(self, config: S3Config, retries: Retries) -> None:
        http = config.http
        self._retries = retries
        self._paused_until_s = 0.0
        self._has_proxy = bool(
            {"http", "https", "all"} & {*urllib.request.getproxies()}
        )
        authorities = authorities_of(http)
        self._pools = urllib3.PoolManager(
            maxsize=http.connections_max,
            retries=False,
            timeout=urllib3.Timeout(
                connect=http.connect_ns_max / NS_PER_S,
                read=http.silence_ns_max / NS_PER_S,
            ),
            cert_reqs=ssl.CERT_NONE if http.insecure_skip_verify else ssl.CERT_REQUIRED,
            ssl_context=tls_context(authorities, verify=not http.insecure_skip_verify),
            ca_certs=authorities or None,  # each connection reads a renewed file
            socket_options=[
                (socket.IPPROTO_TCP, socket.TCP_NODELAY, 1),
                (socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1),
            ],
        )

    def close(self) -> None:
        self._pools.clear()

    def get(self, signed: SignedUrl, offset: int, length: int) -> bytes | None:
        """Return the bytes; None if the request must go through boto3.

        Raises: RangeBusy.
        """
        if self._retries.is_unresponsive or time.monotonic() < self._paused_until_s:
            return None
        url, wanted = signed.get(), f"{offset}-{offset + length - 1}"
        if self._has_proxy and not _bypasses_proxy(url):
            return None
        began_ns = time.monotonic_ns()
        headers = {"Range": f"bytes={wanted}", "User-Agent": "loki_py"}
        try:
            response = self._pools.urlopen(
                "GET", url, headers=headers, decode_content=False
            )
        except urllib3.exceptions.HTTPError, OSError:
            reply = Reply(0, {})
        else:
            reply = Reply(response.status, response.headers, response.data)
        status = reply.status
        self._retries.note_outcome(
            _OPERATION,
            status=status,
            tries=1,
            duration_ns=time.monotonic_ns() - began_ns,
        )
        if (
            status == HTTPStatus.PARTIAL_CONTENT
            and len(reply.body) == length
            and reply.headers.get("Content-Range", "").startswith(f"bytes {wanted}/")
            and reply.is_from_bucket("GetObject")
        ):
            return reply.body
        if status >= HTTPStatus.BAD_REQUEST and is_busy(status, reply.code):
            raise RangeBusy(f"{status} {reply.code}".rstrip())
        if status != HTTPStatus.NOT_FOUND:
            self._paused_until_s = time.monotonic() + PAUSE_S
        return None


def _bypasses_proxy(url: str) -> bool:
    return bool(urllib.request.proxy_bypass(urllib3.util.parse_url(url).netloc or ""))
