"""A reverse proxy in front of a bucket, which can answer wrongly in its place."""

import http.client
import re
import threading
from dataclasses import dataclass, field, replace
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

PAGE = b"<html><head><title>Welcome</title></head><body>It works</body></html>"
PAGE_HEADERS = {
    "content-type": "text/html",
    "etag": '"65f1c2a0-267"',
    "last-modified": "Wed, 13 Mar 2024 15:13:36 GMT",
}
LOGIN = "/login"


@dataclass(frozen=True)
class Answer:
    status: int
    body: bytes = b""
    headers: dict = field(default_factory=dict)


def cut_body(request):
    """The connection ends in the middle of the body."""
    answer = request.forward()
    length = {"content-length": len(answer.body), "connection": "close"}
    half = answer.body[: len(answer.body) // 2]
    return Answer(answer.status, half, answer.headers | length) if half else answer


def short_body(request):
    """The gateway got half of the body, and sends that with a matching length."""
    answer = request.forward()
    return replace(answer, body=answer.body[: len(answer.body) // 2])


def cut_listing(request):
    """A listing of S3 or GCS has no names and no token, and says that more follow."""
    answer = request.forward()
    rows = rb"<(Contents|CommonPrefixes|NextContinuationToken|NextMarker)>.*?</\1>"
    body = re.sub(rows, b"", answer.body)
    return replace(answer, body=body.replace(b"Truncated>false", b"Truncated>true"))


def lost_write(request):
    """A write gets a convincing receipt, but is not stored."""
    if request.command == "PUT":
        return Answer(200, headers={"etag": f'"{"0" * 32}"'})
    return request.forward()


WITHOUT_ROUTE = {
    "empty 200": lambda _: Answer(200),
    "page": lambda _: Answer(200, PAGE, {"content-type": "text/html"}),
    "page with ETag": lambda _: Answer(200, PAGE, PAGE_HEADERS),
    "empty file": lambda _: Answer(
        200, b"", PAGE_HEADERS | {"content-type": "text/plain"}
    ),
    "plain 404": lambda _: Answer(404, b"no route", {"content-type": "text/plain"}),
    "plain 403": lambda _: Answer(403, PAGE, {"content-type": "text/html"}),
    "redirect": lambda _: Answer(303, headers={"location": f"{LOGIN}?sig=secret"}),
}
"""The answers for which no request reaches the bucket."""


class _Request(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True

    def log_message(self, *_):
        pass

    def forward(self):
        """Return the bucket's answer."""
        far = http.client.HTTPConnection("127.0.0.1", self.server.target, timeout=30)
        try:
            far.request(self.command, self.path, self.body, dict(self.headers))
            response = far.getresponse()
            dropped = {"connection", "transfer-encoding"}
            dropped |= set() if self.command == "HEAD" else {"content-length"}
            pairs = ((name.lower(), value) for name, value in response.getheaders())
            headers = {name: value for name, value in pairs if name not in dropped}
            return Answer(response.status, response.read(), headers)
        finally:
            far.close()

    def do_GET(self):
        self.body = self.rfile.read(int(self.headers.get("content-length", 0)))
        if self.headers.get("accept-encoding", "identity") != "identity":
            del self.headers["accept-encoding"]  # so that bodies can be changed
        self.server.seen.append(f"{self.command} {self.path}")
        if self.path.startswith(LOGIN):
            answer = Answer(200, PAGE, PAGE_HEADERS)
        else:
            answer = (self.server.instead or _Request.forward)(self)
        self.send_response_only(answer.status)
        headers = {"content-length": len(answer.body)} | answer.headers
        for name, value in headers.items():
            self.send_header(name, value)
        self.end_headers()
        if self.command != "HEAD":
            self.wfile.write(answer.body)

    do_HEAD = do_PUT = do_POST = do_DELETE = do_GET  # noqa: N815


class Gateway(ThreadingHTTPServer):
    """Listens on `port` as a context manager, and forwards to the port `target`.

    Attributes:
        instead: if set, a function from a request to its `Answer`.
        seen: the method and path of each request.
    """

    request_queue_size = 128

    def __init__(self, target, tls=None):
        super().__init__(("127.0.0.1", 0), _Request)
        if tls:
            self.socket = tls.wrap_socket(self.socket, server_side=True)
        self.port, self.target = self.server_port, target
        self.instead, self.seen = None, []

    def handle_error(self, *_):
        """Ignore clients that close their connection after a wrong answer."""

    def __enter__(self):
        threading.Thread(target=self.serve_forever, args=(0.02,), daemon=True).start()
        return self

    def __exit__(self, *_):
        self.shutdown()
        self.server_close()
