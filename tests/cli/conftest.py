"""Fixtures that run the command line in this process against a fake server."""

import json
import sys
from urllib.parse import parse_qsl, urlsplit

import pytest

from loki_py.cli import main
from loki_py.client.connection import Connections


@pytest.fixture
def run(monkeypatch, capsys):
    """Return a function that runs a command and returns (status, stdout, stderr)."""

    def run(*arguments):
        monkeypatch.setattr(sys, "argv", ["loki-py", *map(str, arguments)])
        with pytest.raises(SystemExit) as ended:
            main.main()
        captured = capsys.readouterr()
        return ended.value.code or 0, captured.out, captured.err

    return run


class FakeServer:
    """Returns a prepared response for each path; records the requests and pushes."""

    def __init__(self):
        self.responses = {}
        self.requests = []
        self.pushed = []
        self.refusals = []

    def call(self, method, path, body, _headers):
        parts = urlsplit(path)
        self.requests.append((parts.path, dict(parse_qsl(parts.query))))
        if method == "POST" and parts.path not in self.responses:
            if self.refusals:
                raise self.refusals.pop(0)
            self.pushed.append(json.loads(body))
            return b""
        response = self.responses[parts.path]
        if isinstance(response, Exception):
            raise response
        return json.dumps(response).encode()


@pytest.fixture
def server(monkeypatch):
    server = FakeServer()
    monkeypatch.setattr(Connections, "_request_once", server.call)
    monkeypatch.setattr("time.sleep", lambda _: None)
    return server
