"""A low-overhead HTTP client, so that benchmarks measure the server."""

import http.client
import json
import socket
import threading
import time
import urllib.parse
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Self

from bench.workloads.uniform_logs import Body

PUSH_PATH = "/loki/api/v1/push"
RESPONSE_S_MAX = 120


@dataclass(frozen=True)
class Target:
    """The plain HTTP address of a server, and optionally the tenant to use."""

    host: str
    port: int
    tenant: str = ""

    @classmethod
    def of(cls, url: str) -> Target:
        parts = urllib.parse.urlsplit(url)
        return cls(parts.hostname, parts.port or 80)


def push_all(
    target: Target, bodies: Sequence[Body], *, connections: int, path: str = PUSH_PATH
) -> float:
    """Push all bodies over this many connections; return the seconds it took.

    Each connection waits for a response before it sends the next body.

    Raises: RuntimeError if a response is not 2xx.
    """
    positions = iter(range(len(bodies)))
    failures: list[Exception] = []

    def run() -> None:
        try:
            with Pusher(target, path) as pusher:
                for position in positions:
                    if failures:
                        return
                    pusher.push(bodies[position])
        except (OSError, RuntimeError) as error:
            failures.append(error)

    threads = [threading.Thread(target=run) for _ in range(connections)]
    begin = time.perf_counter()
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()
    if failures:
        raise RuntimeError("push failed") from failures[0]
    return time.perf_counter() - begin


class Pusher:
    """Pushes bodies over one connection that stays open; a context manager."""

    def __init__(self, target: Target, path: str = PUSH_PATH) -> None:
        self._target = target
        self._path = path
        self._connection = socket.create_connection((target.host, target.port))
        self._connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self._connection.settimeout(RESPONSE_S_MAX)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self._connection.close()

    def push(self, body: Body) -> None:
        """Push a body and wait for its response.

        Raises: RuntimeError if the response is not 2xx.
        """
        self._connection.sendall(_head(self._target, body, self._path))
        self._connection.sendall(body.data)
        response = _response(self._connection)
        if not response.startswith(b"HTTP/1.1 2"):
            raise RuntimeError(response.decode(errors="replace"))


def _head(target: Target, body: Body, path: str) -> bytes:
    return (
        f"POST {path} HTTP/1.1\r\nHost: {target.host}:{target.port}\r\n"
        f"Content-Type: {body.content_type}\r\n"
        f"Content-Encoding: {body.encoding}\r\n"
        f"X-Scope-OrgID: {target.tenant}\r\n"
        f"Content-Length: {len(body.data)}\r\n\r\n"
    ).encode()


def _response(connection: socket.socket) -> bytes:
    """Read one complete HTTP response, with headers and body."""
    data = b""
    while b"\r\n\r\n" not in data:
        part = connection.recv(65_536)
        if not part:
            raise ConnectionError(f"closed after {len(data)} bytes: {data[:200]!r}")
        data += part
    head, _, body = data.partition(b"\r\n\r\n")
    for line in head.split(b"\r\n")[1:]:
        name, _, value = line.partition(b":")
        if name.lower() == b"content-length":
            while len(body) < int(value):
                body += connection.recv(65_536)
    return head + b"\r\n\r\n" + body


class QueryClient:
    """Sends queries over one connection that stays open.

    Args:
        uses_cache: whether the server may use its result cache.
    """

    def __init__(self, target: Target, *, uses_cache: bool = False) -> None:
        self._headers = {"X-Scope-OrgID": target.tenant} if target.tenant else {}
        if not uses_cache:
            self._headers["Cache-Control"] = "no-cache"
        self._connection = http.client.HTTPConnection(
            target.host, target.port, timeout=RESPONSE_S_MAX
        )

    def get(self, path: str, params: dict[str, str]) -> tuple[float, bytes]:
        """Send a GET; return the elapsed seconds and the response body.

        Raises: RuntimeError if the response is not 200.
        """
        query = urllib.parse.urlencode(params)
        begin = time.perf_counter()
        self._connection.request("GET", f"{path}?{query}", headers=self._headers)
        response = self._connection.getresponse()
        body = response.read()
        seconds = time.perf_counter() - begin
        if response.status != 200:
            text = body.decode(errors="replace")[:500]
            raise RuntimeError(f"{response.status} to {params}: {text}")
        return seconds, body

    def post(self, path: str) -> int:
        """Send a POST without a body; return the status."""
        self._connection.request("POST", path, headers=self._headers)
        response = self._connection.getresponse()
        response.read()
        return response.status

    def close(self) -> None:
        self._connection.close()


def report(**figures: object) -> None:
    """Print one line of JSON."""
    print(json.dumps(figures), flush=True)
