"""The shipped configurations of nginx keep pushes going, whatever queries get."""

import contextlib
import re
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

import httpx
import pytest
import yaml
from fakes.nginx_server import running_nginx
from fakes.waiting import WAIT_S_MAX

from launcher.ports import free_port

ROOT = Path(__file__).parents[2]
COMPOSE = yaml.safe_load((ROOT / "compose.yaml").read_text())
CONFIGS = {
    "deploy": (ROOT / "deploy/nginx.conf").read_text(),
    "compose": COMPOSE["configs"]["nginx"]["content"].replace("$$", "$"),
}
TEMPORARY = ("client_body", "proxy", "fastcgi", "uwsgi", "scgi")
ROUNDS = 6
"""Enough requests for each entry of the upstream to be the first choice."""


class Member(BaseHTTPRequestHandler):
    """A member whose bucket is down, and that cannot take pushes of one tenant."""

    def do_GET(self):
        self.respond(503)

    def do_POST(self):
        self.rfile.read(int(self.headers["Content-Length"]))
        if self.server.state == "hanging":
            self.rfile.read(1)  # until nginx gives up
        elif self.server.state != "stopping":  # which closes the connection
            is_refused = self.headers["X-Scope-OrgID"] == "overloaded"
            self.respond(503 if is_refused or self.server.state == "starting" else 204)

    def respond(self, status):
        self.send_response_only(status)
        self.send_header("Content-Length", "0")
        self.send_header("Connection", "close")
        self.end_headers()


@contextlib.contextmanager
def member_in(state):
    with ThreadingHTTPServer(("127.0.0.1", 0), Member) as server:
        server.state = state
        threading.Thread(target=server.serve_forever, args=(0.01,)).start()
        try:
            yield server
        finally:
            server.shutdown()


@contextlib.contextmanager
def balancer(name, folder, first_state):
    """Yield a client of nginx in front of three members."""
    with contextlib.ExitStack() as stack:
        members = [stack.enter_context(member_in(s)) for s in (first_state, "", "")]
        ports, port = [each.server_port for each in members], free_port()
        if first_state == "down":
            ports[0] = free_port()
        text = re.sub(
            r"(?:10\.0\.0\.|logs-)(\d):3100",
            lambda found: f"127.0.0.1:{ports[int(found[1]) - 1]}",
            re.sub(r"(ssl_cert|resolver ).*| resolve\b", "", CONFIGS[name]),
        )
        if first_state == "hanging":
            text = text.replace("proxy_read_timeout 15s", "proxy_read_timeout 1s")
        text = re.sub(r"listen .*", f"listen 127.0.0.1:{port};", text)
        paths = "".join(f"{kind}_temp_path {folder}/{kind};" for kind in TEMPORARY)
        config = f"pid {folder}/pid; events {{}} http {{access_log off; {paths}{text}}}"
        stack.enter_context(running_nginx(config, {}, folder, port))
        url = f"http://127.0.0.1:{port}/loki/api/v1/"
        with httpx.Client(
            base_url=url, trust_env=False, verify=False, timeout=WAIT_S_MAX
        ) as client:
            yield client


def pushed(client, tenant="a"):
    return client.post("push", json={}, headers={"X-Scope-OrgID": tenant}).status_code


@pytest.mark.parametrize("state", ["ready", "starting", "stopping", "down"])
@pytest.mark.parametrize("name", CONFIGS)
def test_pushes_pass_a_member_while_other_requests_fail(name, state, tmp_path):
    with balancer(name, tmp_path, state) as client:
        assert [pushed(client) for _ in range(ROUNDS)] == [204] * ROUNDS
        for _ in range(ROUNDS):
            # If the last try finds the member that is down, nginx's own 502 remains.
            failed = client.get("query_range").status_code
            assert failed == 503 or (state, failed) == ("down", 502)
            assert pushed(client) == 204
            assert pushed(client, "overloaded") >= 500
            assert [pushed(client) for _ in range(3)] == [204] * 3


@pytest.mark.parametrize("name", CONFIGS)
def test_push_passes_a_member_that_hangs(name, tmp_path):
    with balancer(name, tmp_path, "hanging") as client:
        client.timeout = 60
        assert [pushed(client) for _ in range(3)] == [204] * 3


@pytest.mark.parametrize("name", CONFIGS)
def test_query_for_hundreds_of_pods_reaches_a_member(name, tmp_path):
    pods = "|".join(f"checkout-7d9f8b6c5d-{number:05}" for number in range(800))

    with balancer(name, tmp_path, "ready") as client:
        response = client.get("query_range", params={"query": f'{{pod=~"{pods}"}}'})

    assert response.status_code == 503


def test_configurations_differ_only_in_addresses_and_tls():
    def directives(text):
        own = r"#.*|(resolver|zone|listen|server_name|ssl_cert\w+) .*| resolve\b"
        return re.sub(own, "", text.replace("10.0.0.", "logs-")).split()

    assert directives(CONFIGS["compose"]) == directives(CONFIGS["deploy"])
