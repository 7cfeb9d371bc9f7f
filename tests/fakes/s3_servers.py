"""S3 servers for tests: rclone, moto, and a moto that rejects checksum headers.

rclone checks request signatures.
"""

import http.client
import os
import shutil
import signal
import sys
import threading
import uuid
from collections.abc import Sequence
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

from launcher.ports import free_port
from launcher.programs import start_listening
from loki_py.config.storage_schema import S3Config

ACCESS_KEY = "AKIDEXAMPLE"
SECRET_KEY = "wJalrXUtnFEMI-K7MDENG"


class _Server:
    def __init__(self) -> None:
        self._move()
        self._process = start_listening(
            lambda: (self._command(), self.port), move=self._move
        )

    def _move(self) -> None:
        self.port = free_port()

    def _command(self) -> Sequence[str]:
        raise NotImplementedError

    def stop(self) -> None:
        self._process.send_signal(signal.SIGKILL)
        self._process.wait()

    def config(self, *, port: int | None = None, **changes: object) -> S3Config:
        """Return the settings for a bucket; `changes` uses configuration file keys."""
        settings = {
            "bucketnames": f"bucket-{uuid.uuid4().hex[:8]}",
            "endpoint": f"127.0.0.1:{port or self.port}",
            "insecure": True,
            "region": "us-east-1",
            "access_key_id": ACCESS_KEY,
            "secret_access_key": SECRET_KEY,
            "s3forcepathstyle": True,
            "backoff_config": {"min_period": "1ms", "max_period": "20ms"},
        }
        return S3Config.model_validate(settings | changes)


class RcloneServer(_Server):
    """`rclone serve s3` over a folder; every request must be signed."""

    def __init__(self, folder: Path, *extra: str) -> None:
        self._folder = folder
        self._extra = extra
        super().__init__()

    def _command(self) -> Sequence[str]:
        binary = shutil.which("rclone", path=Path(sys.executable).parent)
        assert binary, "rclone is not installed: it is in the dev dependencies"
        return [
            binary,
            "serve",
            "s3",
            f"--auth-key={ACCESS_KEY},{SECRET_KEY}",
            f"--addr=127.0.0.1:{self.port}",
            f"--config={os.devnull}",
            *self._extra,
            str(self._folder),
        ]


class MotoServer(_Server):
    """moto's S3, in a process of its own."""

    def _command(self) -> Sequence[str]:
        binary = Path(sys.executable).parent / "moto_server"
        return [str(binary), "-H", "127.0.0.1", "-p", str(self.port)]


class OldServer(MotoServer):
    """moto behind a proxy that rejects checksum headers, as Backblaze B2 does.

    Attributes:
        refused: the names of the rejected headers.
    """

    def __init__(self) -> None:
        super().__init__()
        self.refused: list[str] = []
        moto_port, refused = self.port, self.refused

        class Handler(BaseHTTPRequestHandler):
            protocol_version = "HTTP/1.1"

            def log_message(self, *_: object) -> None:
                pass

            def forward(self) -> None:
                body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
                for name in self.headers:
                    if "checksum" in name.lower():
                        refused.append(name.lower())
                        text = (
                            "<?xml version='1.0'?><Error><Code>InvalidArgument</Code>"
                            f"<Message>Unsupported header '{name.lower()}' received "
                            "for this API call.</Message></Error>"
                        )
                        self.send(400, [], text.encode())
                        return
                upstream = http.client.HTTPConnection(
                    "127.0.0.1", moto_port, timeout=30
                )
                upstream.request(self.command, self.path, body, dict(self.headers))
                found = upstream.getresponse()
                self.send(found.status, found.getheaders(), found.read())
                upstream.close()

            def send(self, status: int, headers: list, body: bytes) -> None:
                self.send_response_only(status)
                known = dict(headers)
                known.setdefault("Content-Length", str(len(body)))
                for name, value in known.items():
                    if name.lower() not in {"connection", "transfer-encoding"}:
                        self.send_header(name, value)
                self.end_headers()
                self.wfile.write(body)

            do_GET = do_PUT = do_POST = do_DELETE = do_HEAD = forward  # noqa: N815

        self._front = ThreadingHTTPServer(("127.0.0.1", 0), Handler)
        self.port = self._front.server_address[1]
        threading.Thread(target=self._front.serve_forever, daemon=True).start()

    def stop(self) -> None:
        self._front.shutdown()
        self._front.server_close()
        super().stop()
