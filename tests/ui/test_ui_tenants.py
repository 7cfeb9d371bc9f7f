"""The web UI on a store that was started with `--tenants`."""

import contextlib
import time

import pytest
from playwright.sync_api import expect
from ui.conftest import Reader, hold, push, violations

from bench.support.server import Server


def push_for(server, tenant):
    streams = [({"app": "web"}, [(time.time_ns(), f"of '{tenant}'")])]
    push(server, streams, **{"X-Scope-OrgID": tenant})


def test_default_tenant_opens_at_once_and_unflushed_tenants_are_offered(browser):
    with (
        Server({"tenants_enabled": "true"}) as server,
        contextlib.closing(Reader(browser, server)) as reader,
    ):
        server.start()
        page = reader.open()
        expect(page.locator("#view h2")).to_have_text(
            "The tenant fake has no lines yet"
        )

        push_for(server, "team-a")
        offered = page.locator("#view").get_by_role("button", name="team-a")
        expect(offered).to_be_visible()
        assert violations(page) == []
        offered.click()
        expect(page.locator(".row")).to_contain_text("of 'team-a'")

        for tenant, name in (("team-b", "team-b"), ("", "fake")):
            push_for(server, tenant)
            page.locator("#tenant").click()
            page.get_by_role("button", name=name, exact=True).click()
            expect(page.locator(".row")).to_contain_text(f"of '{tenant}'")
            expect(page.locator("#tenant")).to_have_text(f"tenant {name} ▾")

        page.set_viewport_size({"width": 390, "height": 800})
        reader.open(tenant="long-name-" * 9)
        expect(page.locator("#tenant")).to_contain_text("long-name")
        expect(page.locator("#more")).to_be_in_viewport(ratio=1)
        assert page.locator("#range").evaluate("e => e.scrollWidth <= e.clientWidth")

        page.locator("#tenant").click()
        page.get_by_role("searchbox", name="Tenant").fill("it's")
        page.keyboard.press("Enter")
        expect(page.locator(".code")).to_contain_text(r"--org-id='it'\''s'")

        reader.open(tenant="日本")
        expect(page.locator("body")).to_contain_text("unsupported character '日'")
        expect(page.locator("#tenant")).to_have_text("tenant 日本 ▾")


@pytest.mark.nightly
def test_question_for_the_tenant_says_what_to_enter_and_shows_no_errors(browser):
    with (
        Server({"auth_enabled": "true"}) as server,
        contextlib.closing(Reader(browser, server)) as reader,
    ):
        server.start()
        push_for(server, "team-a")
        first_route = hold(reader.page, "**/insights/patterns?*")
        page = reader.open(view="patterns")
        expect(page.locator("#counts .refused")).to_be_visible()

        first_route().continue_()
        page.unroute_all()

        expect(page.get_by_role("dialog")).to_contain_text("X-Scope-OrgID")
        expect(page.locator(".refused")).to_have_count(0)
        page.get_by_role("textbox", name="Tenant").fill("team-a")
        page.keyboard.press("Enter")
        expect(page.locator(".patterns")).to_contain_text("of 'team-a'")
