"""A fake Alertmanager or Prometheus that records requests and can return errors."""

import ssl
import threading
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from functools import partial
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Self


@dataclass(frozen=True)
class Received:
    """A received request, and the status of its response."""

    path: str
    headers: Mapping[str, str]
    body: bytes
    status: int


@dataclass
class HttpReceiver:
    """Serves on a loopback port until the context exits.

    Attributes:
        statuses: status codes for the next responses; afterwards the default is 204.
        refuses: returns whether a body gets `refusal_status`.
        headers: added to every response.
        response_body: the body of responses other than 204.
        port: 0 for any free port.
        certificate: the certificate and key files; None for plain HTTP.
    """

    statuses: list[int] = field(default_factory=list)
    refuses: Callable[[bytes], bool] = lambda _: False
    refusal_status: int = 400
    received: list[Received] = field(default_factory=list)
    headers: Mapping[str, str] = field(default_factory=dict)
    response_body: bytes = b""
    port: int = 0
    certificate: tuple[Path, Path] | None = None

    def __enter__(self) -> Self:
        receiver = self
        self._unblocked = threading.Event()
        self._unblocked.set()

        class Handler(BaseHTTPRequestHandler):
            protocol_version = "HTTP/1.1"

            def do_POST(self) -> None:
                body = self.rfile.read(int(self.headers["Content-Length"]))
                receiver._unblocked.wait(60)
                status = receiver._status_of(body)
                headers = dict(self.headers.items())
                receiver.received.append(Received(self.path, headers, body, status))
                self.send_response(status)
                response_body = b"" if status == 204 else receiver.response_body
                for header in receiver.headers.items():
                    self.send_header(*header)
                self.send_header("Content-Length", str(len(response_body)))
                self.end_headers()
                self.wfile.write(response_body)

            def log_message(self, *_: object) -> None:
                pass

        self._server = ThreadingHTTPServer(("127.0.0.1", self.port), Handler)
        self._server.daemon_threads = True
        if self.certificate is not None:
            context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
            context.load_cert_chain(*self.certificate)
            plain = self._server.socket
            self._server.socket = context.wrap_socket(plain, server_side=True)
        self.port = self._server.server_port
        serve = partial(self._server.serve_forever, poll_interval=0.01)
        threading.Thread(target=serve, daemon=True).start()
        return self

    def __exit__(self, *_: object) -> None:
        self._unblocked.set()
        self._server.shutdown()
        self._server.server_close()

    @property
    def url(self) -> str:
        scheme = "https" if self.certificate else "http"
        return f"{scheme}://127.0.0.1:{self.port}"

    def hang(self) -> None:
        """Hold back all responses until `resume` is called."""
        self._unblocked.clear()

    def resume(self) -> None:
        self._unblocked.set()

    def bodies(self) -> list[bytes]:
        """Return the bodies of the accepted requests."""
        return [each.body for each in self.received if each.status < 300]

    def _status_of(self, body: bytes) -> int:
        if self.statuses:
            return self.statuses.pop(0)
        return self.refusal_status if self.refuses(body) else 204
