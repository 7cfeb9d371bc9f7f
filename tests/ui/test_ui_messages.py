"""The list shows the message first, and keeps the exact text for everything else."""

import time

import pytest
from playwright.sync_api import expect
from ui.conftest import push

TRACE, REQUEST = (
    "f386a7d7957b0cb735915488b5fce2cf",
    "939eb332-c1c1-4e67-99b8-8695f8f1980a",
)
SEAT = "Seat(date=2023-01-30, from=nanjing, to=shanghai, kind=2)"
JAVA = f"21:32:05.586 INFO  s.s.SeatService#137 TraceID: {TRACE} [book][{SEAT}]"
NOVA = f"2024-03-01 10:00:00.091 257 INFO nova.api [req-{REQUEST} {TRACE} - -] "
MESSAGES = {
    JAVA: f"[book][{SEAT}]",
    f"{NOVA}host chosen": "host chosen",
    "2024-03-01T10:00:00.1+01:00  INFO 1 --- [main] o.s.web.Servlet   : up": "up",
    "2024-03-01 10:00:00,123 - shop.api - INFO - up": "up",
    "2024-03-01T10:00:00Z\tINFO\tup": "up",
    "[Sun Dec 04 04:51:09 2005] [info] up": "up",
    "03-17 16:13:38.859  2227  2227 I View: up": "View: up",
    "I0301 10:00:00.123456       1 main.go:12] up": "up",
    "I, [2024-03-01T10:00:00.123456 #12]  INFO -- : up": "up",
    "info: Microsoft.Hosting.Lifetime[14]\n      up": "up",
    "[10:00:00 INF] up": "up",
    "INFO:urllib3.pool.Http:up": "up",
    "[2024-03-01 10:00:00,123] INFO [Fetcher id=1, leader=2] up": "up",
    "10:00:00 INFO [shop,a,b] 1 --- [exec-1] o.a.c.C.[.[/].[servlet]  : up": "up",
    "10:00:00 INFO config.yaml: is missing": "config.yaml: is missing",
    "10:00:00 INFO urllib3.exceptions.Late: no": "urllib3.exceptions.Late: no",
    '10.0.0.1 - - [01/Mar/2024:10:00:00 +0000] "GET /" 200': '"GET /" 200',
    "Mar  1 10:00:00 gate sshd[7]: up": "gate sshd[7]: up",
    f'{{"message":"TraceID: {TRACE} up","level":"info"}}': "up",
    "2024-03-01 10:00:00 ERROR another level": "ERROR another level",
    "2024-03-01 10:00:00 INFO java.io.IOException: no": "java.io.IOException: no",
    "2024-03-01 10:00:00 INFO config.yaml is missing": "config.yaml is missing",
    "2024-03-01 10:00:00 got INFO from a peer": "got INFO from a peer",
    "expires at 2024-03-01 10:00:00 today": "expires at 2024-03-01 10:00:00 today",
    "2024-03-01 10:00:00 INFO ": "2024-03-01 10:00:00 INFO ",
}
QUERY = '{service_name="headers"}'


@pytest.fixture(scope="module", autouse=True)
def _lines(store):
    now_ns, level = time.time_ns(), {"detected_level": "info"}
    lines = [(now_ns - at, line, level) for at, line in enumerate(MESSAGES)]
    other = [(now_ns, f"{NOVA}instance spawned")]
    push(
        store, [({"service_name": "headers"}, lines), ({"service_name": "nova"}, other)]
    )


def messages_in(page):
    return page.locator(".row p > span:first-child")


def test_header_is_folded_but_nothing_that_may_be_the_message(open_page):
    page = open_page(query=QUERY)

    expect(messages_in(page)).to_have_text([*MESSAGES.values()])
    expect(page.locator(".row .rest").first).to_have_text(
        f"s.s.SeatService#137 TraceID: {TRACE}"
    )
    assert page.locator(".row .id").first.bounding_box()["width"] < 80


@pytest.mark.parametrize("text", ["21:32:05", "INFO  s.s.Seat", TRACE[-12:]])
def test_search_hit_is_not_folded_away(open_page, text):
    page = open_page(query=f'{QUERY} |= "{text}"')

    expect(messages_in(page).first.locator("mark")).to_have_text(text)
    expect(messages_in(page).first).to_contain_text("[book]")


def test_copied_and_opened_lines_are_exact(open_page):
    page = open_page(query=QUERY)
    expect(messages_in(page)).to_have_count(len(MESSAGES))
    first, second = (page.locator(".row p").nth(n).element_handle() for n in (0, 1))

    page.evaluate(
        "([a, b]) => getSelection().setBaseAndExtent(a, 0, b, 1)", [first, second]
    )
    page.keyboard.press("Control+c")

    assert (
        page.evaluate("navigator.clipboard.readText()").split("\n") == [*MESSAGES][:2]
    )
    page.evaluate("getSelection().empty()")
    page.locator(".row time").first.click()
    expect(page.locator(".row.open p")).to_have_text(JAVA)


def test_prose_has_no_fields(open_page):
    page = open_page(query=QUERY)

    page.locator(".row time").first.click()

    expect(page.locator("#fields")).to_contain_text("service_name")
    expect(page.locator("#fields")).not_to_contain_text("kind")
    expect(page.locator(".detail table")).not_to_contain_text("shanghai")


def test_request_id_with_a_prefix_has_a_trace(open_page):
    page = open_page(query='{service_name="nova"}')
    page.locator(".row time").first.click()

    page.get_by_role("button", name="Same trace").click()

    expect(page.locator(".row")).to_have_count(2)
