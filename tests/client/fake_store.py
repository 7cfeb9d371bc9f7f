"""A fake store that records requests and returns prepared responses in order."""

import json
from urllib.parse import parse_qsl, urlsplit

from loki_py.client.connection import Connections, RequestFailed


class FakeStore:
    """Records requests, and returns or raises the next item of `responses`."""

    def __init__(self):
        self.requests = []
        self.responses = []

    def request(self, method, path, body):
        parts = urlsplit(path)
        self.requests.append((method, parts.path, dict(parse_qsl(parts.query)), body))
        response = self.responses.pop(0) if self.responses else b""
        if isinstance(response, RequestFailed):
            raise response
        return (
            response if isinstance(response, bytes) else json.dumps(response).encode()
        )

    @property
    def pushed(self):
        """The streams of every push."""
        return [
            stream
            for method, _, _, body in self.requests
            if method == "POST"
            for stream in json.loads(body)["streams"]
        ]


def answering(monkeypatch) -> FakeStore:
    """Route all requests of this test to a new fake store, and return it."""
    store = FakeStore()
    monkeypatch.setattr(
        Connections,
        "_request_once",
        lambda _, method, path, body, _headers: store.request(method, path, body),
    )
    return store


def streams_response(*streams):
    """Return a query response; each stream is (labels, [(ns, line, metadata), …])."""
    return {
        "status": "success",
        "data": {
            "resultType": "streams",
            "encodingFlags": ["categorize-labels"],
            "result": [
                {"stream": labels, "values": [[str(ns), *rest] for ns, *rest in rows]}
                for labels, rows in streams
            ],
            "stats": {},
        },
    }


def samples_response(kind, result):
    return {"status": "success", "data": {"resultType": kind, "result": result}}
