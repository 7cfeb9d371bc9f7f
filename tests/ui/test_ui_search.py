"""The web UI's search syntax, over services with different log formats."""

import csv
import json
import re
import time
from pathlib import Path

import pytest
from playwright.sync_api import expect
from ui.conftest import push, search, state_of, violations

from bench.support.server import Server
from loki_py.model.levels import ERROR_LEVELS

ID = 9_007_199_254_740_993
"""The first integer that a double cannot hold."""
TRACE = "Timeout in pool\n\tat Pay.charge(Pay.java:42)\n\tat Main.run(Main.java:7)"
LINES = {
    "json": (
        {"app": "payments"},
        json.dumps(
            {"level": "ERROR", "msg": "card declined", "err": TRACE, "id": ID}
            | {"http": {"status": 503}, "zone": "b"}
        ),
    ),
    "neighbour": (
        {"app": "payments"},
        json.dumps({"level": "info", "msg": "declined card", "id": ID - 1}),
    ),
    "logfmt": (
        {"app": "shop"},
        'level=error msg="card declined" err="empty\\nretry" http_status=502 took=2s',
    ),
    "fine": ({"app": "shop"}, "level=info msg=served http_status=200 took=30ms"),
    "odd": ({"app": "shop"}, "level=warn msg=odd http_status=none"),
    "plain": ({"app": "cron", "zone": "b"}, "TIMEOUT: sum(x) {a} at http://db:5432/?"),
}
SEARCHES = {
    "timeout": "json plain",
    "DECLINED card": "json neighbour logfmt",
    '"card declined"': "json logfmt",
    'declined -"card declined"': "neighbour",
    "declined -timeout": "neighbour logfmt",
    "level:error": "json logfmt",
    "declined -level:ERROR": "neighbour",
    "app=payments": "json neighbour",
    "service:Pay* timeout": "json",
    "app!=shop": "json neighbour plain",
    "zone=b": "json plain",
    "msg:Declined": "json neighbour logfmt",
    'msg="card declined"': "json logfmt",
    "http_status>500": "json logfmt",
    "http.status:503": "json",
    "took>=1s": "logfmt",
    "err:*": "json logfmt",
    f"id={ID}": "json",
    f"id>{ID - 1}": "json",
    f"id<{ID}": "neighbour",
    f"declined -id>={ID}": "neighbour logfmt",
    "http_status >= 503": "json",
    "-http_status>=500": "neighbour fine odd plain",
    "charge(Pay.java:42)": "json",
    "Pay.java:42": "json",
    "http://db:5432/?": "plain",
    "sum(x) {a}": "plain",
    '{app="shop"} declined http_status>=500': "logfmt",
    '{app="shop"} -served': "logfmt odd",
    '{app="payments"} |= "card" timeout': "json",
    '{app="shop"} != "card" | logfmt | msg="odd" or took<1s': "fine odd",
    "served OR timeout": "json fine plain",
    "served OR declined timeout": "json fine",
    "(served OR declined) AND NOT timeout": "neighbour logfmt fine",
    'NOT ("card declined" OR served)': "neighbour odd plain",
    "-(declined timeout) app=payments": "neighbour",
    "(charge(Pay.java:42) OR sum(x))": "json plain",
    "(card declined) level:info": "neighbour",
    "(Pay.java:42": "json",
    '"OR" card': "json logfmt",
    "app=cron app=payments": "json neighbour plain",
    "level:(warn OR error) card": "json logfmt",
    '-msg=("card declined" OR odd) app=shop': "fine",
    "err:(Pay.java:42 OR db:5432)": "json",
    "level:notice": "",
    "app=cron AND app=payments": "",
    '{app="cron"} app=shop': "",
    "app!=cron app!=payments": "logfmt fine odd",
    "NOT (app=cron app=payments)": "logfmt fine odd",
    "level:warn level:error": "json logfmt odd",
    "http_status=200 http_status=503": "json fine",
    "msg:card msg:declined app=shop": "logfmt",
    "app=cron OR level:warn": "odd plain",
    "http_status>502 OR odd": "json odd",
    "http_status>502 OR took<1s": "json fine",
    "served OR -msg:*": "fine plain",
    "NOT (http_status>=500 OR declined)": "fine odd plain",
    '{app="shop"} |= "msg" (served OR odd)': "fine odd",
}
"""Maps each search text to the keys of the `LINES` that the search must find."""

LINES_OF_SEARCH = """async (typed) => {
  const load = (name) => import(new URL(name, document.querySelector("script").src));
  const { searchableFields } = await load("complete.js");
  const { query } = await (await load("search.js")).translate(typed, searchableFields);
  const { entries } = await (await load("api.js")).linesOf(query, {});
  return entries.map(({ line }) => line);
}"""


@pytest.fixture(scope="module")
def store():
    with Server() as server:
        server.start()
        ns = time.time_ns() - 10**9
        numbered = enumerate(LINES.values())
        push(server, [(labels, [(ns - k, line)]) for k, (labels, line) in numbered])
        yield server


def hours_ago(hours):
    return time.time_ns() - hours * 3_600 * 10**9


def test_search_syntax_finds_the_expected_lines(open_page):
    page = open_page()
    for typed, names in SEARCHES.items():
        found = page.evaluate(LINES_OF_SEARCH, typed)
        assert sorted(found) == sorted(LINES[n][1] for n in names.split()), typed


def test_incomplete_search_is_an_error_instead_of_an_empty_result(open_page):
    page = open_page()
    for typed, text in (
        ("a OR", "missing at the end"),
        ("(a OR b", "not closed"),
        ("a OR b)", "has no ("),
        ("NOT " * 30 + "a", "More than 20 levels"),
    ):
        search(page, typed)
        expect(page.locator("#wrong")).to_contain_text(text)


def test_level_error_finds_the_lines_that_the_legend_counts_as_errors(open_page, store):
    levels, ns = ["err", "crit", "Alert", "emerg", "SEVERE", "notice"], hours_ago(5)
    push(store, [({"app": "fan", "level": each}, [(ns, "stop")]) for each in levels])
    page = open_page(**{"from": "now-6h", "to": "now-4h"})
    expect(page.locator("#counts .key")).to_have_text(["error 5", "info 1"])

    search(page, "level:error")

    expect(page.locator(".row .level")).to_have_text(["error"] * 5)
    assert ERROR_LEVELS in state_of(page)["query"]


def test_trace_has_the_lines_of_all_services_wherever_its_id_is(open_page, store):
    trace, ns = "4bf92f3577b34da6a3ce929d0e0e4736", hours_ago(8)
    streams = [
        ({"app": "web"}, [(ns, "requested", {"trace_id": trace}), (ns + 9, "other")]),
        ({"app": "seats"}, [(ns + 10**6, f"level=error msg=full ctx={trace}")]),
        ({"app": "cron"}, [(ns, "msg=idle trace_id=1")]),
        ({"app": "job", "traceID": trace}, [(ns + 10**9, "refunded")]),
    ]
    push(store, streams)
    page = open_page(query='{app="web"} |= "requested"', **{"from": "now-9h"})
    page.locator(".row .head").click()
    services = page.locator(".row .service")

    page.get_by_role("button", name="Same trace").click()
    expect(services).to_have_text(["web", "seats", "job"])
    expect(page.locator("#timeline li").nth(1)).to_have_text("seatserror +1 ms")
    assert violations(page) == []
    page.get_by_role("button", name="Back").click()
    expect(services).to_have_text(["web"])

    search(page, trace.upper())
    expect(services).to_have_text(["web", "seats", "job"])
    search(page, f"{trace} -level:error")
    expect(services).to_have_text(["job", "web"])


def test_rows_begin_with_service_level_and_message(open_page):
    page = open_page(query='{app=~"payments|shop"} |= "card declined"')
    expect(page.locator(".row .service")).to_have_text(["payments", "shop"])
    expect(page.locator(".row .level")).to_have_text(["error", "error"])
    expect(page.locator(".row .rest").last).to_have_text("http_status=502 took=2s")

    for at, text in enumerate([TRACE, "empty\nretry"]):
        page.locator(f'.row[aria-posinset="{at + 1}"] .head').click()
        shown = page.locator(".open .head p").inner_text()
        assert shown.startswith(f"card declined: {text} ")
        assert text in page.locator(".detail td.value").all_inner_texts()


def test_rows_hide_the_leading_timestamp_of_a_plain_text_line(open_page, store):
    line = "2026-01-01 10:00:00.123 | started"
    push(store, [({"app": "dated"}, [(time.time_ns() - 7_200 * 10**9, line)])])
    page = open_page(query='{app="dated"}', **{"from": "now-3h"})
    expect(page.locator(".row .head p")).to_have_text("started")

    page.get_by_role("button", name="Raw").click()

    expect(page.locator(".row .head p")).to_have_text(line)


def test_sidebar_and_patterns_cover_json_and_logfmt_and_apply_filters(open_page):
    page = open_page(query='{app=~".+"} |= "card declined"', view="patterns")
    expect(page.locator(".patterns")).to_contain_text("payments")
    expect(page.locator(".patterns")).to_contain_text("shop")
    expect(page.locator(".patterns")).not_to_contain_text("served")

    page = open_page()
    field = page.locator(".field[data-name=msg]")
    field.locator("details").evaluate("field => field.open = true")
    expect(field.locator(".value").first).to_contain_text(
        re.compile("card declined.*33 %")
    )
    field.get_by_label("Only msg card declined").click()
    expect(page.locator(".row .service")).to_have_text(["payments", "shop"])


def test_large_numbers_keep_every_digit(open_page):
    page = open_page(query='{app="payments"}')
    page.locator('.row[aria-posinset="1"] .head').click()
    expect(page.locator(".tree")).to_contain_text(f"id: {ID}")
    page.locator(".detail").get_by_label(f"Only id {ID}").click()
    expect(page.locator(".row")).to_have_count(1)
    assert state_of(page)["query"].endswith(f'id="{ID}"')

    page = open_page(query='{app="payments"}')
    page.locator("#download").click()
    with page.expect_download() as download:
        page.get_by_role("button", name="(.csv)").click()
    with Path(download.value.path()).open(newline="") as file:
        assert [row["id"] for row in csv.DictReader(file)] == [str(ID - 1), str(ID)]
