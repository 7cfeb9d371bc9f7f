"""Several users of one browser, and what Administration shows them."""

import json
import time
from hashlib import sha256

import pytest
from fakes.http_receiver import HttpReceiver
from playwright.sync_api import expect
from ui.conftest import Reader, push, search

from bench.support.server import Server

USERS = {
    "admin": {"scopes": ["read", "write", "admin"]},
    "reader": {"scopes": ["read"]},
    "guest": {"scopes": ["read"], "selectors": ['{app="web"}']},
}


def token_of(user):
    return f"lpy_the-token-of-{user}"


@pytest.fixture(scope="module")
def store(tmp_path_factory):
    tokens = tmp_path_factory.mktemp("tokens") / "tokens.yaml"
    digests = {name: sha256(token_of(name).encode()).hexdigest() for name in USERS}
    listed = [
        {"name": n, "sha256": digests[n], "tenants": ["a", "b", "c"], **USERS[n]}
        for n in USERS
    ]
    listed[0]["tenants"] = ["a", "b", "c", "*"]
    tokens.write_text(json.dumps(listed))
    with HttpReceiver() as closed:
        hooks = {"ops": {"url": closed.url}}
    settings = {
        "auth_enabled": "true",
        "security.enabled": "true",
        "security.tokens_file": str(tokens),
        "ruler.evaluation_interval": "1s",
        "ruler.webhooks": json.dumps(hooks),
    }
    with Server(settings) as server:
        server.start()
        for tenant in "ab":
            headers = {
                "Authorization": f"Bearer {token_of('admin')}",
                "X-Scope-OrgID": tenant,
            }
            lines = [(time.time_ns(), f"line of {tenant}")]
            push(server, [({"app": "web"}, lines)], **headers)
        yield server


@pytest.fixture
def open_as(browser, store):
    reader = Reader(browser, store)

    def open_as(user, **state):
        log_in(page := reader.open(**state), user)
        return page

    yield open_as
    reader.close()


def log_in(page, user):
    page.get_by_label("Token").fill(f" {token_of(user)} ")
    page.get_by_role("button", name="Log in").click()


def test_administration_asks_for_the_login_and_then_shows_its_sections(open_as):
    page = open_as("admin", view="running")
    queries = page.get_by_role("region", name="Queries")
    expect(queries).to_contain_text("Running:")

    page.context.clear_cookies()
    queries.get_by_role("button", name="Refresh").click()
    log_in(page, "admin")

    expect(queries).to_contain_text("Running:")
    expect(page.locator("#view")).not_to_contain_text("does not have access")


@pytest.mark.parametrize("logs_out", [True, False])
def test_next_user_sees_no_queries_of_the_former(open_as, store, logs_out):
    page = open_as("admin")
    expect(page.locator(".row")).to_have_count(1)
    search(page, "secret")
    expect(page.locator("#view h2")).to_have_text("No lines here")

    if logs_out:
        page.locator("#more").click()
        page.get_by_role("button", name="Log out admin").click()
    else:
        page.context.clear_cookies()
        page.goto(store.url)
    log_in(page, "reader")
    expect(page.locator(".row")).to_have_count(1)

    assert "secret" not in page.evaluate("JSON.stringify(localStorage)") + page.url


def test_change_of_tenant_leaves_the_context_of_a_line(open_as):
    page = open_as("reader")
    page.locator(".row").click()
    page.get_by_role("button", name="Show context").click()
    expect(page.locator("body")).to_have_attribute("data-view", "context")

    page.locator("#tenant").click()
    page.get_by_role("button", name="b", exact=True).click()

    expect(page.locator(".row")).to_contain_text("line of b")


def test_empty_result_names_the_restriction_of_its_user(open_as):
    page = open_as("guest", query='{app="db"}')

    expect(page.locator("#view")).to_contain_text(
        'only the streams that match {app="web"}'
    )


def test_sample_is_pushed_once_despite_a_double_click(open_as):
    page = open_as("admin", tenant="c")

    page.get_by_role("button", name="Push a sample").dblclick()

    expect(page.locator("#counts")).to_contain_text("4 lines")


def test_administration_shows_a_rule_and_its_failing_webhook_until_it_is_removed(
    open_as,
):
    page = open_as("admin")
    expect(page.locator(".row")).to_have_count(1)
    page.get_by_role("button", name="Alert…").click()
    page.get_by_label("Window").select_option("1h")
    page.get_by_role("button", name="Save alert").click()
    expect(page.locator("#told")).to_contain_text("saved")
    status, rules, alerts = (
        page.get_by_role("region", name=name, exact=True)
        for name in ("Status", "Rules", "Alerts")
    )

    for _ in range(60):
        page.goto(f"{page.url.partition('?')[0]}?view=running")
        expect(status).to_contain_text("problem")
        if "Alerts cannot be sent" in status.inner_text():
            break
        page.wait_for_timeout(500)

    expect(status).to_contain_text("the webhook ops")
    expect(rules).to_contain_text("sum(count_over_time(")
    expect(alerts).to_contain_text("firing")
    rules.get_by_text("remove").click()
    page.get_by_role("button", name="Remove", exact=True).click()
    expect(alerts).to_contain_text("No alerts")
