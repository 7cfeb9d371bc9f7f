"""Single sign-on at a real provider, behind a load balancer and a path prefix."""

import contextlib
import json
import re
import time
import uuid
from hashlib import sha256
from pathlib import Path
from types import SimpleNamespace
from urllib.parse import urlencode

import httpx
import pytest
from fakes.nginx_server import running_nginx
from fakes.oidc_provider import CLIENT_ID, CLIENT_SECRET, OidcProvider
from fakes.waiting import WAIT_S_MAX
from playwright.sync_api import expect
from ui.conftest import Reader, push, search, state_of, violations

from bench.support.server import Server
from launcher.ports import free_port

GROUPS = [str(uuid.UUID(int=number * 3**70)) for number in range(200)]
ACCOUNTS = {"many-groups": {"groups": GROUPS}, "no-role": {"groups": ["others"]}}
ALL_TENANTS = {"name": "all", "claims": {"sub": "operator"}, "tenants": ["*"]}
ROLES = [
    {
        "name": f"team-{number}",
        "claims": {"groups": group},
        "tenants": ["prod", "staging"],
        "scopes": ["read"],
        "selectors": [f'{{team="{number}"}}'],
    }
    for number, group in enumerate(GROUPS)
]
TOKENS = [
    {"name": "agent", "tenants": ["prod"], "scopes": ["write"]},
    {"name": "root", "tenants": ["*"], "scopes": ["admin"]},
]
PATHS = " ".join(
    f"{kind}_temp_path FOLDER/{kind};"
    for kind in ("client_body", "proxy", "fastcgi", "uwsgi", "scgi")
)


def balancer_of(port, members):
    """Return the example of docs/operate/cluster-setup.md, without TLS."""
    text = (Path(__file__).parents[2] / "deploy/nginx.conf").read_text()
    servers = "".join(f"server 127.0.0.1:{each.port};" for each in members)
    text = re.sub(r"(\s*server 10\..*)+", f" zone shared 64k; {servers}", text)
    text = re.sub(r"ssl_certificate.*", "", text)
    text = text.replace("listen 443 ssl", f"listen 127.0.0.1:{port}")
    return f"pid FOLDER/pid; events {{}} http {{ access_log off; {PATHS} {text} }}"


@pytest.fixture(scope="module")
def site(tmp_path_factory):
    """Two stores with the same lines stand for the members of a cluster."""
    port, now_ns = free_port(), time.time_ns()
    url = f"http://127.0.0.1:{port}/logs"
    with contextlib.ExitStack() as stack:
        provider = OidcProvider(f"{url}/session/callback", ACCOUNTS)
        stack.enter_context(provider)
        operator = ALL_TENANTS | {"scopes": ["read"]}
        security = {
            "enabled": True,
            "tokens": [
                each | {"sha256": sha256(each["name"].encode()).hexdigest()}
                for each in TOKENS
            ],
            "issuers": [{"issuer": provider.issuer, "roles": [*ROLES, operator]}],
            "login.url": url,
            "login.client_id": CLIENT_ID,
            "login.client_secret": CLIENT_SECRET,
            "login.cookie_secret": "c" * 32,
        }
        settings = {f"security.{k}": json.dumps(v) for k, v in security.items()}
        settings |= {"auth_enabled": "true", "server.http_path_prefix": "/logs"}
        members = [stack.enter_context(Server(settings)) for _ in range(2)]
        for member in members:
            member.launch()
        for member in members:
            member.wait_ready()
            streams = [
                ({"app": "shop", "team": team}, [(now_ns, f"paid by {team}")])
                for team in ("7", "hidden")
            ]
            push(member, streams, Authorization="Bearer agent")
            httpx.post(
                f"{member.url}/flush",
                headers={"Authorization": "Bearer root"},
                timeout=WAIT_S_MAX,
            )
        folder = tmp_path_factory.mktemp("balancer")
        config = balancer_of(port, members)
        stack.enter_context(
            running_nginx(config, {"FOLDER": str(folder)}, folder, port)
        )
        yield SimpleNamespace(url=url, provider=provider, members=members)


@pytest.fixture
def reader(browser, site):
    with contextlib.closing(Reader(browser, site, also=site.provider.issuer)) as reader:
        yield reader


def begin(page):
    page.get_by_role("link", name="Continue with single sign-on").click()
    expect(page.get_by_label("User")).to_be_visible()


def finish(page, user):
    page.get_by_label("User").fill(user)
    page.keyboard.press("Enter")


def test_user_with_200_roles_returns_to_the_link_and_sees_only_their_streams(reader):
    link = {"query": '{app="shop"} |= "paid"', "from": "now-3h"}
    page = reader.open(**link)
    begin(page)
    finish(page, "many-groups")

    expect(page.locator(".row")).to_have_text([re.compile("paid by 7")])
    assert state_of(page) == link | {"tenant": "prod"}
    expect(page.locator("#fields")).to_contain_text("team")
    expect(page.locator("#alert")).to_be_hidden()
    assert violations(page) == []
    search(page, "paid")
    for tab in ("Patterns", "Table"):
        page.locator("#tabs").get_by_text(tab).click()
        expect(page.locator("#run")).to_have_text("Run")
    page.locator("#live").click()
    expect(page.locator(".row")).to_have_text([re.compile("paid by 7")])
    expect(page.locator("#wrong")).to_be_hidden()
    assert "hidden" not in page.locator("body").inner_text()

    page.get_by_role("button", name="some streams only").click()
    expect(page.get_by_role("dialog")).to_contain_text('{team=~"0|1|2|')
    page.keyboard.press("Escape")
    page.locator("#live").click()
    page.locator("#tenant").click()
    page.get_by_role("button", name="staging", exact=True).click()
    expect(page.locator("#view h2")).to_have_text("No lines that you may see")

    page.locator("#more").click()
    page.get_by_role("button", name="Log out many-groups").click()
    expect(page.get_by_label("Token")).to_be_visible()
    assert page.context.cookies(reader.server.url) == []


def test_two_tabs_log_in_at_once_each_to_its_own_link(reader, site):
    first, second = reader.open(search="first"), reader.page.context.new_page()
    second.goto(f"{site.url}/?{urlencode({'search': 'second'})}")
    for page in (first, second):
        begin(page)

    for page, name in ((first, "first"), (second, "second")):
        finish(page, "many-groups")
        expect(page.locator("#tenant")).to_have_text("tenant prod ▾")
        assert state_of(page)["search"] == name


def test_user_of_all_tenants_gets_a_stored_one_and_a_new_login_in_a_tail(reader):
    page = reader.open(view="live")
    sockets = []
    page.route_web_socket("**/tail?*", sockets.append)
    begin(page)
    finish(page, "operator")
    expect(page.locator("#tenant")).to_have_text("tenant prod ▾")
    expect(page.locator("#visible")).to_be_hidden()
    expect(page.locator("#run")).to_have_text("Run")

    page.context.clear_cookies()
    sockets[-1].close(code=1011, reason="the login has expired")

    expect(page.get_by_label("Token")).to_be_visible()


def test_user_without_a_role_is_told_so_and_gets_no_session(reader):
    page = reader.open()
    begin(page)
    finish(page, "no-role")

    expect(page.get_by_role("alert")).to_have_text(
        "no-role has no role in this store: groups is others; sub is no-role"
    )
    page.get_by_role("link", name="Back to the web UI").click()
    expect(page.get_by_label("Token")).to_be_visible()
