"""From a search in the web UI to an alert at a webhook."""

import json
import re
import time

import pytest
from fakes.http_receiver import HttpReceiver
from playwright.sync_api import expect
from ui.conftest import push, search, violations

from bench.support.server import Server

NAME = "Cards / {{ 100% }}.."


@pytest.fixture(scope="module")
def webhook():
    with HttpReceiver() as receiver:
        yield receiver


@pytest.fixture(scope="module")
def store(webhook):
    hooks = {name: {"url": f"{webhook.url}/{name}"} for name in ("ops", "team")}
    settings = {"ruler.evaluation_interval": "1s", "ruler.webhooks": json.dumps(hooks)}
    with Server(settings) as server:
        server.start()
        yield server


def push_errors(store, count, *, ago_s):
    ns = time.time_ns() - ago_s * 10**9
    lines = [(ns + n, f"level=error msg=declined card={n}") for n in range(count)]
    push(store, [({"app": "pay"}, [*lines, (ns, "level=info msg=paid")])])


def message(page, webhook, number):
    for _ in range(300):
        if len(webhook.received) >= number:
            break
        page.wait_for_timeout(100)
    return json.loads(webhook.bodies()[number - 1])


def test_search_becomes_an_alert_that_fires_and_resolves(open_page, store, webhook):
    push_errors(store, 9, ago_s=600)
    push_errors(store, 3, ago_s=300)
    page = open_page(**{"from": "now-15m"})
    search(page, "declined OR card>99")
    expect(page.locator(".row")).to_have_count(12)

    page.get_by_role("button", name="Alert…").click()
    page.get_by_label("Window").select_option("1m")
    expect(page.locator(".trial")).to_contain_text("would have fired 2 times")
    page.get_by_label("Threshold").fill("5")
    expect(page.locator(".trial")).to_contain_text("would have fired 1 time.")
    assert violations(page) == []
    page.get_by_label("per service").check()
    page.get_by_label("Notify").select_option("team")
    page.get_by_label("Name", exact=True).fill(NAME)
    page.keyboard.press("Enter")
    expect(page.locator("#told")).to_contain_text("saved")
    push_errors(store, 6, ago_s=0)

    [alert] = message(page, webhook, 1)["alerts"]
    assert (alert["status"], alert["labels"]["alertname"]) == ("firing", NAME)
    assert alert["annotations"]["summary"] == "Lines in 1m: 6, above 5"
    assert alert["annotations"]["sample_lines"].endswith("msg=declined card=5")
    page.goto(alert["generatorURL"].replace("localhost", "127.0.0.1"))
    expect(page.locator(".row")).to_have_text([re.compile("declined")] * 6)

    page = open_page(view="running")
    page.get_by_role("region", name="Rules").get_by_text("remove").click()
    page.get_by_role("button", name="Remove", exact=True).click()

    assert message(page, webhook, 2)["status"] == "resolved"
    assert [each.path for each in webhook.received] == ["/team", "/team"]


def test_alert_on_too_few_lines_fires_without_any_line(open_page):
    page = open_page(query='{app="silent"}', **{"from": "now-5m"})
    page.keyboard.press("a")
    expect(page.locator(".trial")).to_contain_text("would not have fired")

    page.get_by_label("Comparison").select_option("less than")
    page.get_by_label("Try it on").select_option("Last 24 hours")

    expect(page.get_by_label("Threshold")).to_have_value("1")
    expect(page.locator(".trial")).to_contain_text("would have fired 1 time.")
