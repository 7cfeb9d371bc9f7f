"""The web UI on an empty store that requires tokens."""

import contextlib
import json
import threading
from hashlib import sha256
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import pytest
from playwright.sync_api import expect
from ui.conftest import Reader

from bench.support.server import Server

TOKEN = "lpy_a-token.of_a~reader"
TENANTS = ["team-a", "team-b"]


@pytest.fixture(scope="module")
def secured_store(tmp_path_factory):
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
def reader(browser, secured_store):
    reader = Reader(browser, secured_store)
    yield reader
    reader.close()


@pytest.fixture
def other_origin():
    """A page on another port of this host, from which to send cross-origin requests."""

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


def test_user_logs_in_pushes_a_sample_tails_and_switches_tenant(reader, secured_store):
    page = reader.open()
    log_in(page, "wrong")
    expect(page.get_by_role("alert")).to_contain_text("unknown")
    log_in(page, TOKEN)

    expect(page.locator("#tenant")).to_have_text("tenant team-a ▾")
    expect(page.locator(".code")).to_contain_text(f"--addr={secured_store.url}")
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
    expect(page.locator("#view h2")).to_have_text("The tenant team-b has no lines yet")
    expect(page.locator("#view")).to_contain_text("Senders also need a token")


def test_tenant_that_a_proxy_sets_is_shown(browser, secured_store):
    with contextlib.closing(Reader(browser, secured_store)) as reader:
        page = reader.open()
        page.set_extra_http_headers({"x-scope-orgid": "team-b"})

        log_in(page, TOKEN)

        expect(page.locator("#tenant")).to_have_text("tenant team-b ▾")


def test_cross_origin_pages_cannot_use_the_session_cookie(
    reader, secured_store, other_origin
):
    """SameSite ignores the port, so the browser does send the cookie."""
    window = reader.page.context.new_page()
    window.goto(other_origin)

    window.evaluate(
        """async (url) => {
          const how = { method: "POST", mode: "no-cors", credentials: "include" };
          const body = new URLSearchParams({ query: '{app="sample"}', start: "1" });
          await fetch(`${url}/loki/api/v1/push`, { ...how, body: "{}" });
          await fetch(`${url}/session`, { ...how, body });
        }""",
        secured_store.url,
    )

    refused = secured_store.log.read_text().count("status=403")
    assert refused == 2
    window.close()


def test_logout_deletes_the_session_cookie(reader):
    """The menu is opened while the first query runs, before the session is fetched."""
    reader.page.route("**/query_range?*", lambda _: None)
    page = reader.open()
    page.locator("#more").click()
    page.unroute("**/query_range?*")
    page.get_by_role("button", name="Log out ann").click()

    expect(page.get_by_label("Token")).to_be_visible()
    assert page.context.cookies() == []
