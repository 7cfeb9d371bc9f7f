"""Tokens that expire or are revoked while a real server runs."""

import contextlib
import http.client
import json
import time
import urllib.parse
from hashlib import sha256

import jwt
import pytest
from cryptography.hazmat.primitives.asymmetric import ec
from e2e.harness import NS_PER_S, PUSH, Server, push_body
from fakes.moved_clock import MovedClock
from fakes.waiting import until
from websockets.exceptions import ConnectionClosed, InvalidStatus
from websockets.sync.client import connect

TAIL = "/loki/api/v1/tail"
RANGE = "/loki/api/v1/query_range"
NAMES = ("kept", "lost", "writer")
LINES, LINE_BYTES = 1_500, 20_000


class Guarded:
    """A server that requires tokens, which can be revoked while it runs."""

    def __init__(self, folder):
        self.tokens, self.keys = folder / "tokens.yaml", folder / "keys.json"
        self.audit = folder / "audit.jsonl"
        self.key = ec.generate_private_key(ec.SECP256R1())
        public = jwt.algorithms.ECAlgorithm.to_jwk(self.key.public_key(), as_dict=True)
        self.keys.write_text(json.dumps({"keys": [public]}))
        self.allow(*NAMES)
        self.server = Server(
            {
                "security.enabled": "true",
                "security.tokens_file": str(self.tokens),
                "security.jwt.jwks_file": str(self.keys),
                "security.jwt.audience": "logs",
                "security.jwt.leeway": "0s",
                "security.reload_period": "100ms",
                "security.audit_file": str(self.audit),
                "server.http_server_write_timeout": "10m",
            }
        )
        self.clock = MovedClock(folder, time.time_ns())
        self.server.prefix = self.clock.prefix

    def allow(self, *names):
        """Replace the tokens file with one that has only these tokens."""
        (new := self.tokens.with_suffix(".new")).write_text(
            json.dumps(
                [
                    {
                        "name": name,
                        "sha256": sha256(name.encode()).hexdigest(),
                        "tenants": ["fake"],
                        "scopes": ["write" if name == "writer" else "read"],
                    }
                    for name in names
                ]
            )
        )
        new.replace(self.tokens)

    @contextlib.contextmanager
    def send(self, method, path, token, *, body=None, **params):
        """Send a request and yield the response with its body still unread."""
        connection = http.client.HTTPConnection(
            "127.0.0.1", self.server.port, timeout=60
        )
        headers = {
            "Authorization": f"Bearer {token}",
            "Content-Type": "application/json",
        }
        target = f"{path}?{urllib.parse.urlencode(params)}"
        with contextlib.closing(connection):
            connection.request(method, target, body=body, headers=headers)
            with connection.getresponse() as response:
                yield response

    def status_of(self, *arguments, **params):
        with self.send(*arguments, **params) as response:
            return response.status

    def push(self, lines):
        now_ns = time.time_ns()
        pairs = [(now_ns + i, line) for i, line in enumerate(lines)]
        body = json.dumps(push_body([({"app": "a"}, pairs)]))
        assert self.status_of("POST", PUSH, "writer", body=body) == 204

    def tail(self, token):
        query = urllib.parse.urlencode({"query": '{app="a"}'})
        return connect(
            f"ws://127.0.0.1:{self.server.port}{TAIL}?{query}",
            additional_headers={"Authorization": f"Bearer {token}"},
            open_timeout=60,
        )

    def expiring_tail(self):
        """Return a tail and its JWT's expiry, on the real clock, which PyJWT uses."""
        claims = {"sub": "someone", "aud": "logs", "scope": "read", "tenants": "fake"}
        for lifetime_s in (2, 8, 32):
            claims["exp"] = int(time.time()) + lifetime_s
            with contextlib.suppress(InvalidStatus):  # it has expired on the way
                token = jwt.encode(claims, jwt.Key.load(self.key, "ES256"))
                return self.tail(token), claims["exp"]
        raise AssertionError("no JWT is accepted")


@pytest.fixture(scope="module")
def running(tmp_path_factory):
    guarded = Guarded(tmp_path_factory.mktemp("guarded"))
    with guarded.server as server:
        server.start()
        yield guarded


@pytest.fixture
def guarded(running):
    running.allow(*NAMES)
    until(lambda: running.status_of("GET", RANGE, "lost") != 401)
    return running


def close_reason(tail):
    try:
        while True:
            tail.recv(timeout=120)
    except ConnectionClosed as ended:
        return ended.rcvd.reason


def test_only_tails_with_an_expired_or_revoked_token_are_closed(guarded):
    with guarded.tail("kept") as kept, guarded.tail("lost") as lost:
        expiring, expires_s = guarded.expiring_tail()
        with expiring:
            assert close_reason(expiring) == "token refused: Signature has expired"
        assert expires_s < time.time()
        guarded.allow("kept", "writer")
        assert close_reason(lost) == "unknown token"

        guarded.push(["still there"])
        assert "still there" in until(lambda: kept.recv(timeout=30))


def test_long_response_is_aborted_when_its_token_is_revoked(guarded):
    """The abort keeps the client from mistaking a partial body for a complete one."""
    guarded.push(["x" * LINE_BYTES] * LINES)
    params = {"query": '{app="a"}', "limit": LINES}
    with (
        guarded.send("GET", RANGE, "kept", **params) as kept,
        guarded.send("GET", RANGE, "lost", **params) as lost,
    ):
        assert kept.read(1) == lost.read(1) == b"{"
        guarded.allow("kept", "writer")
        until(lambda: guarded.status_of("GET", RANGE, "lost") == 401)
        guarded.clock.advance(2 * NS_PER_S)  # the token is rechecked once a second

        with pytest.raises(http.client.IncompleteRead):
            lost.read()
        assert len(kept.read()) > LINES * LINE_BYTES


def test_audit_log_names_refused_callers_and_logs_anonymous_ones_once(guarded):
    before = len(guarded.audit.read_text()) if guarded.audit.exists() else 0
    for _ in range(5):
        guarded.status_of("POST", PUSH, "lpy_guessed", body=b"{}")
    guarded.status_of("POST", PUSH, "kept", body=b"{}", access="lpy_guessed")
    guarded.status_of("GET", RANGE, "writer", query="{a=`b`}")

    def first_records():
        """Leave out the counts of repeated refusals, which come at any time."""
        lines = guarded.audit.read_text()[before:].split("\n")[:-1]
        return [each for each in map(json.loads, lines) if not each.get("repeats")]

    until(lambda: len(first_records()) >= 3)  # records are written after the response
    records = first_records()
    assert "guessed" not in guarded.audit.read_text()
    assert [(each["who"], each["route"], each["status"]) for each in records] == [
        ("anonymous", "loki_api_v1_push", 401),
        ("kept", "loki_api_v1_push", 403),
        ("writer", "loki_api_v1_query_range", 403),
    ]
