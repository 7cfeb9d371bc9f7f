"""In a real Chromium, a page of another site can neither read nor change a store."""

import time

import pytest
from e2e.harness import Api, Server
from fakes.nightly import nightly_except
from ui.conftest import launched

FOREIGN, OWN = "shop.example.com", "logs.example.com"
QUERY = '{app="private"}'
ACTIONS = "/ingester/shutdown", "/flush", "/compactor/run"
STATUS_OF = "([path, method]) => fetch(path, {method}).then(each => each.status)"
LOAD_IMAGE = """url => new Promise(done => {
    const image = new Image();
    Object.assign(image, {referrerPolicy: "no-referrer", onerror: done, src: url});
})"""


@pytest.fixture(scope="module")
def browser():
    """Both names lead to this machine, as after DNS rebinding."""
    rules = f"--host-resolver-rules=MAP {FOREIGN} 127.0.0.1,MAP {OWN} 127.0.0.1"
    with launched(rules, "--no-proxy-server") as browser:
        yield browser


@pytest.fixture(
    scope="module", params=nightly_except(["127.0.0.1", "0.0.0.0"], "127.0.0.1")
)
def server(request):
    with Server({"server.http_listen_address": request.param}) as server:
        server.settings["server.http_allowed_origins"] = f"[http://{OWN}:{server.port}]"
        server.start()
        with Api(server.port) as api:
            assert (
                api.push([({"app": "private"}, [(time.time_ns(), "x")])]).status == 204
            )
        yield server


@pytest.fixture
def page(browser):
    with browser.new_page() as page:
        yield page


def assert_is_untouched(server):
    with Api(server.port) as api:
        assert api.get("/ready").status == 200
        assert len(api.query_range(QUERY).data()["result"]) == 1
    assert not [*server.data.glob("chunks/*/packs/*/*")]


def test_page_under_a_foreign_name_can_neither_read_nor_delete(server, page):
    refusal = page.goto(f"http://{FOREIGN}:{server.port}/")
    paths = f"/loki/api/v1/query_range?query={QUERY}", "/loki/api/v1/labels"
    reads = [page.evaluate(STATUS_OF, [path, "GET"]) for path in paths]
    delete = [f"/loki/api/v1/delete?query={QUERY}&start=1", "POST"]

    assert [refusal.status, *reads, page.evaluate(STATUS_OF, delete)] == [403] * 4
    assert "server.http_allowed_origins" in refusal.text()
    assert_is_untouched(server)


@pytest.mark.parametrize("host", [OWN, "localhost", "127.0.0.1"])
def test_page_under_a_known_name_reads_but_its_get_changes_nothing(server, page, host):
    assert page.goto(f"http://{host}:{server.port}/").status == 200

    assert page.evaluate(STATUS_OF, ["/loki/api/v1/labels", "GET"]) == 200
    assert page.evaluate(STATUS_OF, ["/ingester/prepare_shutdown", "GET"]) == 200
    for path in ACTIONS:
        assert page.evaluate(STATUS_OF, [path, "GET"]) == 403
        assert page.goto(f"http://{host}:{server.port}{path}").status == 403
    assert_is_untouched(server)


@pytest.mark.parametrize("host", [OWN, "localhost"])
def test_image_without_a_referrer_changes_nothing(server, page, host):
    page.goto(f"http://127.0.0.1:{server.port}/ready")  # another site for the browser

    for path in ACTIONS:
        with page.expect_request(f"**{path}"):
            page.evaluate(LOAD_IMAGE, f"http://{host}:{server.port}{path}")

    assert_is_untouched(server)
