"""Work that ends after the user has gone on leaves the newer view alone."""

import pytest
from playwright.sync_api import expect
from ui.conftest import hold, search

QUERY = '{app="shop"}'
RANGE = {"from": "now-5m"}


@pytest.fixture
def page(window):
    yield window.page
    window.page.unroute_all(behavior="ignoreErrors")


def show_lines(page):
    search(page, QUERY)
    expect(page.locator(".row").first).to_be_visible()
    expect(page.locator("#run")).to_have_text("Run")


def deliver(page, route):
    """Send a module that was held, and wait until its importers have continued."""
    route.continue_()
    page.evaluate(
        "url => import(url).then(() => new Promise(requestAnimationFrame))",
        route.request.url,
    )


@pytest.mark.nightly
@pytest.mark.parametrize(
    ("module", "state"),
    [
        ("hints", {"query": '{app="shop"} |'}),
        ("trace", {"view": "trace", "trace": "4bf92f3577b34da6a3ce929d0e0e4736"}),
        ("running", {"view": "running"}),
    ],
)
def test_module_that_loads_late_does_not_draw(open_page, page, module, state):
    url = f"**/{module}.js"
    first_route = hold(page, url)
    open_page(**state, **RANGE)
    route = first_route()
    show_lines(page)

    deliver(page, route)

    assert page.locator("#wrong").is_hidden()
    assert page.locator(".row").count() > 0
    assert page.locator("#view > *").count() == 0
