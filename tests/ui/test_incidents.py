"""Navigating from the first view to the cause of an incident, and to old lines."""

import re
import time

import pytest
from playwright.sync_api import expect
from ui.conftest import QUERY_LIMITS, push
from ui.incident_logs import push_incident, select_last_fifth

from bench.support.server import Server

DAY_NS = 86_400 * 10**9


@pytest.fixture(scope="module")
def store():
    with Server(QUERY_LIMITS | {"auth_enabled": "true"}) as server:
        server.start()
        yield server


@pytest.mark.parametrize(
    ("kind", "style", "seed"),
    [
        pytest.param("exception", "logfmt", 4, marks=pytest.mark.nightly),
        pytest.param("pod", "plain", 5, marks=pytest.mark.nightly),
        ("route", "nested", 6),
    ],
)
def test_cause_of_an_incident_is_on_screen_within_three_clicks(
    open_page, store, kind, style, seed
):
    scenario, hour = push_incident(
        store, kind, megabytes=6, tenant=kind, style=style, seed=seed
    )
    page = open_page(tenant=kind, **hour)

    select_last_fifth(page)
    page.get_by_role("button", name="What changed?").click()

    cause = page.locator(".changes .cause", has_text=scenario.cause).first
    expect(cause).to_be_in_viewport()
    expect(page.locator(".compared")).to_contain_text("~ estimated from")
    cause.click()
    expect(page.locator(".row").first).to_be_visible()
    services = page.locator(".row .service").all_inner_texts()
    assert services.count(scenario.incident.service) > len(services) / 2


def test_empty_time_range_links_to_the_newest_matching_line(open_page, store):
    old = [({"app": "archive"}, [(time.time_ns() - 400 * DAY_NS, "long ago")])]
    push(store, old, **{"X-Scope-OrgID": "old"})
    page = open_page(tenant="old")

    newest = page.locator("#view p", has_text="The newest line that matches")
    newest.get_by_role("button", name=re.compile(r"\d{4}-")).click()

    expect(page.locator(".row")).to_contain_text("long ago")
