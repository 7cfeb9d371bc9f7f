"""An identity provider that tests can make misbehave, and stores that rely on it."""

import contextlib
import json
import threading
import time
from base64 import urlsafe_b64encode
from hashlib import sha256
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from urllib.parse import parse_qsl, urlsplit

import httpx
import jwt
from cryptography.hazmat.primitives.asymmetric import ec

from loki_py.app.environment import SYSTEM
from loki_py.app.wiring import wire
from loki_py.base.runtime.logs import LogLevel
from loki_py.config.loader import parse_config

DISCOVERY = "/.well-known/openid-configuration"


class IdentityProvider:
    """A context manager that serves discovery, keys, the token endpoint and UserInfo.

    Attributes:
        broken: a (status, body) that replaces the response to a path.
        userinfo: the claims at UserInfo, besides `sub`.
        requests: the path and the headers of each request.
    """

    def __init__(self):
        self.keys, self.broken, self.requests, self._codes = {}, {}, [], {}
        self.userinfo = {}
        self.add_key("first")
        provider = self

        class Handler(BaseHTTPRequestHandler):
            def do_GET(self):
                provider.requests.append((self.path, self.headers))
                form = self.rfile.read(int(self.headers.get("content-length", 0)))
                status, body = provider.broken.get(self.path) or provider._response(
                    self.path, dict(parse_qsl(form.decode()))
                )
                self.send_response(status)
                self.send_header("content-type", "application/json")
                self.end_headers()
                is_raw = isinstance(body, bytes)
                self.wfile.write(body if is_raw else json.dumps(body).encode())

            do_POST = do_GET  # noqa: N815

            def log_message(self, *_):
                pass

        self._server = ThreadingHTTPServer(("127.0.0.1", 0), Handler)
        self.issuer = f"http://127.0.0.1:{self._server.server_port}"

    def __enter__(self):
        threading.Thread(target=self._server.serve_forever, args=(0.01,)).start()
        return self

    def __exit__(self, *_):
        self._server.shutdown()
        self._server.server_close()

    def add_key(self, key_id):
        """Publish a new key, and sign with it from now on."""
        self.keys[key_id] = ec.generate_private_key(ec.SECP256R1())

    def token(self, **claims):
        *_, (key_id, key) = self.keys.items()
        now_s = int(time.time())
        usual = {"iss": self.issuer, "aud": "logs", "sub": "user", "iat": now_s}
        given = usual | {"exp": now_s + 600} | claims
        claims = {name: value for name, value in given.items() if value is not None}
        return jwt.encode(claims, jwt.Key.load(key, "ES256"), headers={"kid": key_id})

    def authorize(self, url, **claims):
        """Do what a user does at the provider; return the callback's parameters."""
        asked = dict(parse_qsl(urlsplit(url).query))
        own = {"aud": asked["client_id"], "nonce": asked["nonce"]}
        code = f"code-{len(self.requests)}-{len(self._codes)}"
        self._codes[code] = asked["code_challenge"], self.token(**own | claims)
        return {"code": code, "state": asked["state"]}

    def document(self):
        paths = {"authorization_endpoint": "/auth", "token_endpoint": "/token"}
        paths["userinfo_endpoint"] = "/userinfo"
        urls = {name: self.issuer + path for name, path in paths.items()}
        return {"issuer": self.issuer, "jwks_uri": f"{self.issuer}/keys", **urls}

    def _response(self, path, form):
        if path == DISCOVERY:
            return 200, self.document()
        if path == "/userinfo":
            return 200, {"sub": "user"} | self.userinfo
        if path == "/keys":
            to_jwk = jwt.algorithms.ECAlgorithm.to_jwk
            keys = [
                to_jwk(key.public_key(), as_dict=True) | {"kid": key_id}
                for key_id, key in self.keys.items()
            ]
            return 200, {"keys": keys}
        challenge, token = self._codes.pop(form["code"], ("", ""))
        digest = sha256(form["code_verifier"].encode()).digest()
        if urlsafe_b64encode(digest).decode().rstrip("=") != challenge:
            return 400, {"error": "invalid_grant"}
        return 200, {"access_token": "a", "token_type": "Bearer", "id_token": token}


@contextlib.asynccontextmanager
async def running_store(folder, settings, environment=SYSTEM):
    """Yield a client of a store in this process; its `wired` is that store."""
    given = {"common": {"path_prefix": str(folder)}, "otlp": {"grpc_listen_port": 0}}
    wired = wire(parse_config(json.dumps(given | settings)), LogLevel(), environment)
    transport = httpx.ASGITransport(wired.app)
    try:
        await wired.lifecycle.start()
        async with httpx.AsyncClient(
            transport=transport, base_url="https://logs.test"
        ) as client:
            client.wired = wired
            yield client
    finally:
        await wired.lifecycle.stop()


def bearer(token, **headers):
    return {"Authorization": f"Bearer {token}", **headers}
