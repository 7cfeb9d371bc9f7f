"""The nginx configuration of docs/operate/reverse-proxy.md, with a real store."""

import asyncio
import json
import socket
import time
from pathlib import Path

import httpx
import pytest
from fakes.certificates import Authority
from fakes.nginx_server import running_nginx
from websockets.asyncio.client import connect
from websockets.exceptions import InvalidStatus

from bench.support.server import Server
from launcher.ports import free_port
from loki_py.client.pools import tls_context

CONFIG = (Path(__file__).parent / "nginx.conf").read_text()
TAIL = "/loki/api/v1/tail?query=%7Bapp=%22web%22%7D"


def first_frame(url, **options):
    """Use asyncio, because the blocking client shares a TLS socket between threads."""

    async def receive():
        async with asyncio.timeout(30), connect(url, proxy=None, **options) as tail:
            return await tail.recv()

    return asyncio.run(receive())


def check_real_host_name(client, port, tls):
    """Node.js and the tails of browsers and Grafana pass, but other sites do not."""
    language = {"Accept-Language": "*"}
    node = {"Host": "logs.example.com", "Sec-Fetch-Mode": "cors", **language}
    assert client.get("/loki/api/v1/labels", headers=node).status_code == 200

    def frame_for(origin):
        return first_frame(
            f"wss://team-a:secret@logs.example.com{TAIL}",
            sock=socket.create_connection(("127.0.0.1", port)),
            ssl=tls,
            server_hostname="localhost",
            origin=origin,
            additional_headers=language,
        )

    assert "hello" in frame_for("https://logs.example.com")
    assert "hello" in frame_for(None)
    with pytest.raises(InvalidStatus, match="403"):
        frame_for("https://evil.example")


def test_proxy_confines_users_to_their_tenant_and_blocks_admin_routes(tmp_path):
    authority, port = Authority(tmp_path), free_port()
    certificate, key = authority.issue("proxy")
    (tmp_path / "users").write_text("team-a:{PLAIN}secret\nteam-b:{PLAIN}secret\n")
    server = Server({"auth_enabled": "true"})
    replacements = {
        "FOLDER": str(tmp_path),
        "listen 443": f"listen 127.0.0.1:{port}",
        "/etc/ssl/logs.crt": str(certificate),
        "/etc/ssl/logs.key": str(key),
        "/etc/nginx/logs.htpasswd": str(tmp_path / "users"),
        "http://127.0.0.1:3100": server.url,
    }
    tls = tls_context(authority.file)
    address = f"team-a:secret@localhost:{port}"
    client = httpx.Client(
        base_url=f"https://{address}", verify=tls, trust_env=False, timeout=30
    )
    streams = [{"stream": {"app": "web"}, "values": [[str(time.time_ns()), "hello"]]}]
    apps = "/loki/api/v1/label/app/values"
    tail_url = f"wss://{address}{TAIL}"

    with server, client, running_nginx(CONFIG, replacements, tmp_path, port):
        server.start()
        client.post(
            "/loki/api/v1/push",
            json={"streams": streams},
            headers={"Origin": f"https://localhost:{port}", "X-Scope-OrgID": "team-b"},
        ).raise_for_status()

        assert client.get(apps).json()["data"] == ["web"]
        assert not client.get(apps, auth=("team-b", "secret")).json().get("data")
        frame = first_frame(tail_url, ssl=tls)
        assert json.loads(frame)["streams"][0]["values"][0][1] == "hello"
        check_real_host_name(client, port, tls)
        assert client.get("/session").json()["tenant"] == "team-a"
        assert client.get("/").status_code == 200
        assert client.get("/", auth=("team-a", "wrong")).status_code == 401
        assert client.post("/flush").status_code == 404
