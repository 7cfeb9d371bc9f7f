"""Fixtures for the web UI tests: a store with an hour of logs, and a browser."""

import contextlib
import json
import os
import time
import urllib.request
from pathlib import Path
from urllib.parse import parse_qs, urlencode, urlsplit

import pytest
from fakes.required import require
from fakes.waiting import until
from playwright.sync_api import expect, sync_playwright
from ui.shop_logs import shop_streams

from bench.support.server import Server

AXE = Path(__file__).parents[2] / "node_modules/axe-core/axe.min.js"
TEST_S_MAX = 300
RESPONSE_MS_MAX = 30_000
QUERY_LIMITS = {
    "limits_config.max_entries_limit_per_query": "5000",
    "limits_config.max_query_length": "30d1h",
    "limits_config.max_query_series": "500",
}
"""The default query limits; the test helper `Server` otherwise sets higher ones."""
expect.set_options(timeout=RESPONSE_MS_MAX)


def pytest_collection_modifyitems(items):
    for item in items:
        if "/tests/ui/" in str(item.path):
            item.add_marker(pytest.mark.slow)
            item.add_marker(pytest.mark.timeout(TEST_S_MAX))


def push(server, streams, **headers):
    """Push [(labels, [(timestamp ns, line), …]), …]; metadata may follow a line."""
    body = {
        "streams": [
            {"stream": labels, "values": [[str(ns), *rest] for ns, *rest in pairs]}
            for labels, pairs in streams
        ]
    }
    push_json(server, json.dumps(body).encode(), **headers)


def push_json(server, data, **headers):
    request = urllib.request.Request(
        f"{server.url}/loki/api/v1/push",
        data,
        {"Content-Type": "application/json", **headers},
    )
    with urllib.request.urlopen(request) as response:
        assert response.status == 204


def state_of(page):
    """Return the UI state from the page's URL."""
    query = urlsplit(page.url).query
    return {name: values[0] for name, values in parse_qs(query).items()}


def query_in(page):
    return page.get_by_role("textbox", name="Query", exact=True)


def search(page, text):
    query_in(page).fill(text)
    page.keyboard.press("Enter")


def hold(page, url):
    """Leave the requests for a URL unanswered; return a wait for the first's route."""
    held = []
    page.route(url, lambda route: held.append(route))  # noqa: PLW0108

    def first_route():
        # Playwright calls the handler only during one of its own calls.
        return until(lambda: page.wait_for_timeout(1) or held, f"no request: {url}")[0]

    return first_route


def violations(page):
    """Return all that axe finds, also by WCAG 2.2, in light and in dark mode."""
    require("npm")
    expect(page.locator("#run")).to_have_text("Run")
    if not page.evaluate("'axe' in window"):
        page.evaluate(AXE.read_text())
    found, sizes = [], {"rules": {"target-size": {"enabled": True}}}
    for scheme, options in (("dark", {"runOnly": "color-contrast"}), ("light", sizes)):
        page.emulate_media(color_scheme=scheme)
        options |= {"resultTypes": ["violations"], "preload": False}
        found += [
            (scheme, rule["id"], [node["html"] for node in rule["nodes"][:3]])
            for rule in page.evaluate(
                "async o => (await axe.run(o)).violations", options
            )
        ]
    return found


class Reader:
    """A browser window that records errors; `close` fails the test if there are any.

    Args:
        also: another site that it may visit.

    Attributes:
        errors: script errors, CSP violations and requests to other hosts.
    """

    def __init__(self, browser, server, *, also="blob:", **options):
        self.server = server
        self._allowed = server.url, "blob:", also
        self.errors = []
        context = browser.new_context(
            **{"viewport": {"width": 1345, "height": 860}, **options}
        )
        context.grant_permissions(["clipboard-read", "clipboard-write"])
        self.page = context.new_page()
        self.page.set_default_timeout(RESPONSE_MS_MAX)
        self.page.on("pageerror", lambda error: self.errors.append(str(error)))
        self.page.on("console", lambda message: self._check_console(message.text))
        self.page.on("request", lambda request: self._check_request(request.url))

    def open(self, **state):
        """Open the web UI with this state in its URL."""
        self.page.goto(f"{self.server.url}/?{urlencode(state)}")
        return self.page

    def close(self):
        self.page.context.close()
        assert self.errors == []

    def _check_console(self, text):
        if "Content Security Policy" in text or "Trusted" in text:
            self.errors.append(text)

    def _check_request(self, url):
        if not url.startswith(self._allowed):
            self.errors.append(f"asked {url}")


@contextlib.contextmanager
def launched(*arguments):
    program = require("chromium")
    # As root, Chromium does not start with its sandbox.
    args = [*arguments, "--no-sandbox"] if os.geteuid() == 0 else [*arguments]
    with sync_playwright() as playwright:
        browser = playwright.chromium.launch(executable_path=program, args=args)
        yield browser
        browser.close()


# Playwright's event loop runs in this thread until it is stopped. With a wider scope,
# tests in other modules could not run their own event loop.
@pytest.fixture(scope="module")
def browser():
    with launched() as browser:
        yield browser


@pytest.fixture(scope="module")
def store():
    with Server(QUERY_LIMITS | {"limits_config.max_line_size": "20MB"}) as server:
        server.start()
        push(server, shop_streams(time.time_ns()))
        yield server


@pytest.fixture(scope="module")
def window(browser, store):
    reader = Reader(browser, store)
    yield reader
    reader.close()


@pytest.fixture
def open_page(window):
    """Open the web UI with a state, as a new user with an empty localStorage."""
    yield window.open
    window.page.evaluate("localStorage.clear()")
