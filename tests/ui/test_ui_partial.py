"""While ingesters are absent, the UI offers what is there, and marks it."""

import json
import re

import pytest
from playwright.sync_api import expect
from ui.conftest import violations

from loki_py.api.http.partial import ADVICE

READS = re.compile("/loki/api/v1/(query|export|label|series|index|insights)")
QUERY = '{app="shop"}'


@pytest.fixture
def page(window):
    """Return a page whose queries are answered as by a ring with absent members."""

    def respond(route):
        if "allow_partial_response=true" in route.request.url:
            warnings = ["partial response: n4 and n5 are absent"]
            if "/export" in route.request.url:
                headers = {"x-export-warnings": json.dumps(warnings)}
                route.fulfill(body=route.fetch().body(), headers=headers)
            else:
                route.fulfill(json=route.fetch().json() | {"warnings": warnings})
        elif "allow_partial_response=false" in route.request.url:
            route.fulfill(status=500, body="Too many are absent")
        else:
            route.fulfill(status=500, body=f"Too many are absent. {ADVICE}")

    window.page.route(READS, respond)
    yield window.page
    window.page.unroute_all(behavior="ignoreErrors")


def test_what_is_there_is_shown_on_request_and_marked(open_page, page):
    # The histogram's own offer goes away when the lines fail too, maybe during a click.
    offer = page.locator("#wrong").get_by_role("button", name="Show what is there")
    notice = page.locator("#partial")
    open_page(query=QUERY, **{"from": "now-5m"})
    offer.click()

    expect(notice).to_contain_text("Partial result: n4 and n5 are absent")
    expect(page.locator(".row").first).to_be_visible()
    assert violations(page) == []
    assert "partial" not in page.url
    page.get_by_role("button", name="Download").click()
    with page.expect_download() as download:
        page.get_by_text("Lines (.log)").click()
    assert download.value.suggested_filename.endswith("-partial.log")

    notice.get_by_role("button", name="Require complete results").click()
    expect(offer).to_be_visible()
    expect(notice).to_be_hidden()
    expect(page.locator(".row")).to_have_count(0)

    offer.click()
    expect(notice).to_be_visible()
    expect(page.locator("#run")).to_have_text("Run")
    page.unroute(READS)  # the ingesters are back
    page.locator("#run").click()
    expect(notice).to_be_hidden()
    expect(page.locator("#run")).to_have_text("Run")
    with page.expect_request(READS) as request:
        page.locator("#run").click()
    assert "allow_partial_response" not in request.value.url


def test_administration_lists_who_is_affected_and_deletes_stay_strict(
    open_page, page, store
):
    status = page.request.get(f"{store.url}/status").json()
    from_ns = "1767268800000000000"
    tenants = [{"tenant": "shop-1", "from_ns": from_ns}]
    status["affected"] = {"is_everyone": False, "tenants_count": 7, "tenants": tenants}
    ingester = {"name": "n4", "zone": "b", "is_absent": True, "gets_pushes": False}
    found = {"ingesters": [ingester | {"unflushed_from_ns": from_ns}]}
    page.route("**/status", lambda route: route.fulfill(json=status))
    page.route("**/ingesters", lambda route: route.fulfill(json=found))
    open_page(view="running", query=QUERY)

    affected = re.compile("shop-1.*2026-01-01.*and 6 more tenants")
    expect(page.locator(".affected")).to_contain_text(affected)
    ingesters = page.get_by_role("region", name="Ingesters of this tenant")
    expect(ingesters).to_contain_text("n4 (b)absentno2026-01-01")

    page.get_by_role("button", name="Show what is there").first.click()
    expect(page.locator("#partial")).to_be_visible()
    page.locator("#delete").click()
    expect(page.locator("#told")).to_have_text("Too many are absent")
