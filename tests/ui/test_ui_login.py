"""The page of a store that asks for tokens, and that has no lines yet."""

import json
import threading
from hashlib import sha256
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import pytest
from playwright.sync_api import expect
from ui.conftest import Reader

from bench.server import Server

TOKEN = "lpy_a-token.of_a~reader"
TENANTS = ["team-a", "team-b"]


@pytest.fixture(scope="module")
def guarded(tmp_path_factory):
    tokens = tmp_path_factory.mktemp("tokens") / "tokens.yaml"
    digest = sha256(TOKEN.encode()).hexdigest()
    own = {
        "name": "ann",
        "sha256": digest,
        "tenants": TENANTS,
        "scopes": ["read", "write"],
    }
    tokens.write_text(json.dumps([own]))
    settings = {
        "auth_enabled": "true",
        "security.enabled": "true",
        "security.tokens_file": str(tokens),
    }
    with Server(settings) as server:
        server.start()
        yield server


@pytest.fixture(scope="module")
def reader(browser, guarded):
    reader = Reader(browser, guarded)
    yield reader
    reader.close()


@pytest.fixture
def neighbour():
    """Another site on this machine, which asks the store as its reader would."""

    class Page(BaseHTTPRequestHandler):
        def do_GET(self):
            self.send_response(200)
            self.send_header("content-type", "text/html")
            self.end_headers()

        def log_message(self, *_):
            pass

    with ThreadingHTTPServer(("127.0.0.1", 0), Page) as server:
        thread = threading.Thread(target=server.serve_forever)
        thread.start()
        yield f"http://127.0.0.1:{server.server_port}/"
        server.shutdown()
        thread.join()


def log_in(page, token):
    page.get_by_label("Token").fill(token)
    page.get_by_role("button", name="Log in").click()


def test_reader_logs_in_pushes_a_sample_and_follows_a_tenant(reader, guarded):
    page = reader.open()
    log_in(page, "wrong")
    expect(page.get_by_role("alert")).to_contain_text("not known")
    log_in(page, TOKEN)

    expect(page.locator("#tenant")).to_have_text("tenant team-a ▾")
    expect(page.locator(".code")).to_contain_text(f"--addr={guarded.url}")
    [cookie] = page.context.cookies()
    assert (cookie["httpOnly"], cookie["secure"], cookie["sameSite"]) == (
        True,
        True,
        "Strict",
    )
    assert page.evaluate("document.cookie") == ""

    page.get_by_role("button", name="Push a sample").click()
    expect(page.locator(".row").first).to_contain_text("POST /pay")
    page.keyboard.press("t")
    expect(page.locator(".row").last).to_contain_text("POST /pay")

    page.locator("#tenant").click()
    page.get_by_role("button", name="team-b", exact=True).click()
    page.keyboard.press("Escape")
    expect(page.locator("#view h2")).to_have_text("This store has no lines yet")


def test_pages_of_other_sites_can_not_use_the_login(reader, guarded, neighbour):
    """Ports are no part of a site, so browsers send the cookie there too."""
    window = reader.page.context.new_page()
    window.goto(neighbour)

    window.evaluate(
        """async (url) => {
          const how = { method: "POST", mode: "no-cors", credentials: "include" };
          const body = new URLSearchParams({ query: '{app="sample"}', start: "1" });
          await fetch(`${url}/loki/api/v1/push`, { ...how, body: "{}" });
          await fetch(`${url}/session`, { ...how, body });
        }""",
        guarded.url,
    )

    refused = guarded.log.read_text().count("status=403")
    assert refused == 2
    window.close()


def test_reader_logs_out(reader):
    page = reader.open()
    page.locator("#more").click()
    page.get_by_role("button", name="Log out ann").click()

    expect(page.get_by_label("Token")).to_be_visible()
    assert page.context.cookies() == []
