"""End-to-end tests of the web UI, in a browser against a real store."""

import csv
import json
import os
import re
import subprocess
import sys
import time
from pathlib import Path
from urllib.error import HTTPError
from urllib.parse import urlencode

import pytest
from playwright.sync_api import expect
from ui.conftest import Reader, push, query_in, search, state_of, violations
from websockets.exceptions import ConnectionClosed
from websockets.sync.client import connect

from bench.support.server import Server

LOGHUB = os.environ.get("LOKI_PY_LOGHUB", "")
SHOP = '{app="shop"}'
TIMEOUTS = SHOP + ' |= "timeout"'
PARSERS = "| json | logfmt | drop __error__, __error_details__"
PROGRAMS = Path(sys.executable).parent
LONG_BYTES = 10_000_000


def lines_in(page):
    """Return the text of each rendered row."""
    expect(page.locator(".row").first).to_be_visible()
    return page.locator(".row .head p").all_inner_texts()


def copied(page):
    expect(page.locator("#told")).to_have_text("Copied")
    return page.evaluate("navigator.clipboard.readText()")


def count_in(page):
    """Return the number of matching lines that the page reports."""
    return int(page.locator("#counts b").inner_text().replace(",", ""))


def test_first_view_has_the_newest_lines(open_page):
    page = open_page()

    expect(page.locator("#counts")).to_contain_text("4,000 lines")
    times = page.locator(".row time").all_inner_texts()
    assert times == sorted(times, reverse=True)


def test_word_search_finds_and_highlights_matches(open_page):
    page = open_page()
    query_in(page).fill("timeout")
    page.keyboard.press("Enter")

    expect(page.locator(".row").first.locator("mark")).to_have_text("timeout")
    assert state_of(page)["query"] == '{service_name=~".+"} |~ "(?i)timeout"'
    expect(query_in(page)).to_have_value("timeout")
    expect(page.locator("#translation code")).to_have_text(state_of(page)["query"])


def test_query_editor_offers_completions_and_marks_errors(open_page):
    page = open_page(query=SHOP)
    query_in(page).fill('{app="shop", pod=')
    options = page.locator("#completions li")
    expect(options).to_have_text(["shop-7f9c-k8", "shop-7f9c-x2", "shop-7f9c-zz"])
    page.keyboard.press("Tab")
    assert query_in(page).input_value() == '{app="shop", pod="shop-7f9c-k8"'

    page.keyboard.press("Enter")

    expect(page.locator("#wrong")).to_contain_text("needs its closing }")
    expect(page.locator("#shade .wrong")).to_be_visible()


def test_filter_chips_edit_the_query_text(open_page):
    page = open_page()
    page.get_by_role("button", name="+ filter").click()
    page.get_by_role("button", name="By label…").click()
    page.get_by_role("button", name="app", exact=True).click()
    page.locator(".options").get_by_role("button", name="shop", exact=True).click()
    expect(query_in(page)).to_have_value(SHOP)

    page.get_by_role("button", name="+ filter").click()
    page.get_by_label("Lines that contain").fill("timeout")
    page.keyboard.press("Enter")
    expect(query_in(page)).to_have_value(TIMEOUTS)

    page.get_by_role("button", name="Remove contains timeout").click()
    expect(query_in(page)).to_have_value(SHOP)


def test_dragging_over_the_histogram_zooms_in(open_page):
    page = open_page(query=SHOP)
    expect(page.locator("#histogram rect").nth(50)).to_be_visible()
    before = count_in(page)
    place = page.locator("#histogram svg").bounding_box()
    y = place["y"] + 40
    page.mouse.move(place["x"] + place["width"] * 0.6, y)
    page.mouse.down()
    page.mouse.move(place["x"] + place["width"] * 0.8, y, steps=4)
    expect(page.locator("#histogram .pointed")).to_contain_text("info")
    page.mouse.up()

    expect(page.locator("#counts b")).not_to_have_text(f"{before:,}")
    state = state_of(page)
    assert 600_000 < int(state["to"]) - int(state["from"]) < 900_000

    page.go_back()
    expect(page.locator("#range")).to_have_text("Last 1 hour ▾")


def test_opened_line_shows_fields_with_filter_buttons(open_page):
    page = open_page(query='{app="payments"} |= "refused"')
    page.locator(".row .head").nth(2).click()
    detail = page.locator(".detail")
    expect(detail.locator("tr", has_text="region")).to_contain_text("eu-1")
    detail.locator("summary", has_text="order").click()
    expect(detail.locator(".tree")).to_contain_text("items: ")

    detail.get_by_role("button", name="Only card visa").or_(
        detail.get_by_role("button", name=re.compile("^Only card"))
    ).first.click()

    expect(query_in(page)).to_have_value(
        re.compile(r'\{app="payments"} \|= "refused" \| json .* card="\w+"')
    )
    expect(page.locator(".row").first).to_be_visible()


def test_queries_are_copied_as_commands_that_work(open_page):
    page = open_page(query=TIMEOUTS)
    page.locator(".row .head").first.click()
    page.get_by_role("button", name="As curl").click()
    found = subprocess.run(copied(page), shell=True, capture_output=True, check=True)
    assert json.loads(found.stdout)["data"]["result"]

    page.locator("#told").evaluate("element => element.textContent = ''")
    page.get_by_role("button", name="as loki-py").click()
    command = f"{PROGRAMS}/{copied(page)}"
    found = subprocess.run(command, shell=True, capture_output=True, check=True)
    assert b"timeout" in found.stdout


def test_fields_show_their_top_values_with_percentages(open_page):
    page = open_page(query=SHOP)
    page.locator(".field", has_text="status").locator("summary").click()
    values = page.locator(".field[data-name=status] .value")
    expect(values.first).to_contain_text(re.compile(r"\d\d\d.*\d+ %"))

    values.filter(has_text="504").get_by_role("button", name="Only").click()

    expect(query_in(page)).to_have_value(f'{SHOP} {PARSERS} | status="504"')
    expect(page.locator(".row").first).to_contain_text("status=504")


def test_table_view_shows_fields_as_columns(open_page):
    page = open_page(query=SHOP, view="table")
    expect(page.locator(".heads")).to_contain_text("status")

    page.locator(".field", has_text="trace_id").locator(".column").click()

    expect(page.locator(".heads .cell")).to_have_text(["trace_id"])
    assert state_of(page)["columns"] == "trace_id"


def test_metric_query_is_shown_as_chart_with_tooltip_and_as_table(open_page):
    page = open_page(query=f"sum by (pod) (count_over_time({SHOP}[5m]))")
    expect(page.locator(".chart path.line")).to_have_count(3)
    page.locator(".chart").hover()
    expect(page.locator(".frame .pointed")).to_contain_text("pod=shop-7f9c-x2: ")

    page.get_by_role("button", name="Bars").click()
    expect(page.locator(".chart rect").first).to_be_visible()
    page.get_by_role("button", name="Table").click()
    expect(page.locator("#view thead")).to_contain_text("pod=shop-7f9c-x2")


def test_keyboard_shortcuts_open_a_line_and_its_context(open_page):
    page = open_page(query=TIMEOUTS)
    expect(page.locator(".row").nth(5)).to_be_visible()
    for key in ("j", "j", "k", "j", "Enter"):
        page.keyboard.press(key)
    expect(page.locator(".row.open")).to_have_attribute("aria-posinset", "2")
    chosen = page.locator(".row.open .head p").inner_text()

    page.keyboard.press("c")

    expect(page.locator(".row.chosen .head p")).to_have_text(chosen)
    expect(page.locator(".row").filter(has_not_text="timeout").first).to_be_visible()
    page.reload()
    expect(page.locator(".row.chosen .head p")).to_have_text(chosen)
    page.keyboard.press("Escape")
    expect(page.get_by_role("button", name="Lines", exact=True)).to_be_visible()


def test_patterns_show_their_percentage_and_link_to_their_lines(open_page):
    page = open_page(query=SHOP, view="patterns")
    served = page.locator(".patterns tr", has_text="served").first
    expect(served).to_contain_text("%")

    served.get_by_role("button", name="Only this pattern").click()

    expect(page.locator(".row").first).to_contain_text("served")
    assert all("served" in line for line in lines_in(page))


def test_downloads_have_every_line_and_csv_escapes_formulas(open_page, store):
    now_ns = time.time_ns()
    lines = [f"name={sign}cmd id={k}" for k, sign in enumerate("=+-@" * 600)]
    pairs = [(now_ns - 10**9 + k, line) for k, line in enumerate(lines)]
    push(store, [({"app": "cells"}, pairs)])
    page = open_page(query='{app="cells"}')
    expect(page.locator(".row").first).to_be_visible()

    saved = {}
    for kind in (".log", ".csv", ".jsonl"):
        page.locator("#download").click()
        with page.expect_download() as download:
            page.get_by_role("button", name=f"({kind})").click()
        saved[kind] = Path(download.value.path()).read_text()

    assert saved[".log"].splitlines() == lines
    rows = list(csv.DictReader(saved[".csv"].splitlines()))
    assert [row["name"] for row in rows[:4]] == ["'=cmd", "'+cmd", "'-cmd", "'@cmd"]
    assert len(rows) == len(saved[".jsonl"].splitlines()) == len(lines)


def test_download_has_all_lines_of_one_timestamp_or_is_not_saved(open_page, store):
    at_ns = time.time_ns() - 10**9
    pairs = [(at_ns + max(k - 5_999, 0), f"tied {k}") for k in range(6_500)]
    push(store, [({"app": "tied"}, pairs)])
    page = open_page(query='{app="tied"}')
    expect(page.locator(".row").first).to_be_visible()

    page.locator("#download").click()
    with page.expect_download() as download:
        page.get_by_role("button", name="(.log)").click()
    cut = '{"line":"a"}\n"the export is incomplete: 504 request timed out'
    page.route("**/export?*", lambda route: route.fulfill(body=cut))
    page.locator("#download").click()
    page.get_by_role("button", name="(.log)").click()

    assert len({*download.value.path().read_text().splitlines()}) == 6_500
    expect(page.get_by_text("incomplete: 504 request timed out")).to_be_visible()


def test_expensive_query_needs_confirmation_and_shows_its_cost(open_page):
    page = open_page(query=SHOP)
    expect(page.locator("#cost")).to_contain_text("read")
    page.evaluate("localStorage.setItem('loki_py//dear', '1000')")
    query_in(page).fill(TIMEOUTS)
    page.keyboard.press("Enter")
    page.get_by_role("button", name="Run it").click()
    expect(page.locator(".row mark").first).to_be_visible()

    page.locator("#cost button").click()

    expect(page.get_by_role("dialog")).to_contain_text("lines that match")


def test_shared_view_opens_without_the_storage_of_the_browser(open_page):
    page = open_page(query=TIMEOUTS, wrap="1")
    expect(page.locator(".row").first).to_be_visible()
    page.keyboard.press("v")
    page.get_by_label("Name of this view").fill("timeouts")
    page.keyboard.press("Enter")
    shared = page.get_by_role("region", name="Shared with the tenant")
    expect(shared).to_contain_text("timeouts")
    assert violations(page) == []

    page.evaluate("localStorage.clear()")
    page = open_page()
    page.keyboard.press("v")
    page.get_by_role("button", name="timeouts", exact=True).click()

    expect(query_in(page)).to_have_value(TIMEOUTS)
    assert state_of(page)["wrap"] == "1"


def test_view_of_one_browser_can_be_shared_and_removed(open_page):
    page = open_page(query=SHOP)
    views = json.dumps({"<b>mine": {"query": TIMEOUTS, "tenant": "other"}})
    page.evaluate("views => localStorage.setItem('loki_py//views', views)", views)
    page.keyboard.press("v")
    page.get_by_label("share <b>mine").click()
    shared = page.get_by_role("region", name="Shared with the tenant")
    shared.get_by_role("button", name="<b>mine", exact=True).click()
    assert state_of(page) == {"query": TIMEOUTS}

    page.locator("#more").click()
    page.get_by_role("button", name="Saved views").click()
    page.get_by_label("remove <b>mine").click()
    page.get_by_role("button", name="Remove", exact=True).click()

    expect(page.get_by_role("dialog", name="Saved views")).not_to_contain_text("mine")


def test_markup_and_control_characters_are_escaped_and_huge_lines_truncated(
    open_page, store
):
    now_ns = time.time_ns()
    odd = [
        "<img src=x onerror=alert(1)><script>alert(2)</script><b>bold</b>",
        "a\x1b[31mred\x1b[0m \x00 \u202etxt.exe \u200b",
        "x" * LONG_BYTES,
    ]
    push(store, [({"app": "odd"}, [(now_ns - k, line) for k, line in enumerate(odd)])])
    page = open_page(query='{app="odd"}')
    shown = lines_in(page)

    assert shown[0] == odd[0]
    assert shown[1] == "ared \\x00 U+202Etxt.exe U+200B"
    expect(page.locator(".ansi-red")).to_have_text("red")
    assert len(shown[2]) < 2_000
    page.locator(".row .head").nth(2).click()
    expect(page.locator(".detail")).to_be_visible()
    assert (
        page.evaluate("document.querySelectorAll('#lines img, #lines b').length") == 0
    )
    assert page.evaluate("document.body.textContent.length") < 200_000


def test_long_result_scrolls_to_the_end_with_few_rows_in_the_dom(open_page, store):
    now_ns = time.time_ns()
    pairs = [(now_ns - 10**9 + k, f"n={k} of many") for k in range(9_000)]
    push(store, [({"app": "many"}, pairs)])
    page = open_page(query='{app="many"}', order="oldest")
    expect(page.locator(".row").first).to_contain_text("n=0 of many")

    page.wait_for_function(
        """() => {
          const lines = document.querySelector("#lines");
          lines.scrollTop = lines.scrollHeight;
          return lines.textContent.includes("n=8999 of many");
        }"""
    )

    assert page.locator(".row").count() < 100
    # Rows are reused, but must end up in DOM order so that text selection works.
    page.wait_for_function(
        """() => {
          const rows = [...document.querySelectorAll(".row")];
          const places = rows.map((row) => Number(row.ariaPosInSet));
          return places.every((place, at) => place === places[0] + at);
        }"""
    )


@pytest.mark.skipif(not LOGHUB, reason="LOKI_PY_LOGHUB names no folder of log files")
def test_real_logs_have_levels_and_patterns(open_page, store):
    now_ns = time.time_ns()
    for path in sorted(Path(LOGHUB).glob("*.log")):
        lines = path.read_text(errors="replace").splitlines()
        pairs = [(now_ns - 10**6 * k, line) for k, line in enumerate(lines) if line]
        push(store, [({"loghub": path.stem}, pairs)])
    page = open_page(query='{loghub=~".+"}')
    expect(page.locator("#counts")).to_contain_text(re.compile("error.*warn.*info"))
    page.locator("#tab-patterns").click()

    expect(page.locator(".patterns tr").nth(20)).to_be_visible()
    page.get_by_role("button", name="Only this pattern").first.click()
    expect(page.locator(".row").first).to_be_visible()


def test_admin_view_begins_with_problems_as_text_and_draws_the_ring(open_page, store):
    page = open_page(query='{app="shop"}')
    status = page.request.get(f"{store.url}/status").json()
    [own] = status["members"]
    away = {"name": "<i>b</i>", "state": "down", "share": 0.25, "disks": []}
    status["members"] = [own | {"share": 0.75}, own | away]
    problem = {"severity": "critical", "message": "<b>b</b> is down.", "remedy": "Go."}
    status["problems"] = [problem]
    page.route("**/status", lambda route: route.fulfill(json=status))
    try:
        open_page(view="running")

        first = page.locator("section.part").first
        expect(first.get_by_role("alert")).to_have_text("<b>b</b> is down. Go.")
        ring = first.get_by_role("img", name="Ring: 1 of 2 ingesters are ready")
        expect(ring.locator(".away")).to_have_text(
            "<i>b</i>: down, 25 % of the streams"
        )
        assert violations(page) == []
    finally:
        page.unroute("**/status")


@pytest.mark.nightly
def test_empty_result_leads_to_refusals_where_streams_can_be_released(browser):
    with Server({"limits_config.max_global_streams_per_user": "1"}) as server:
        server.start()
        streams = [({"id": f"<b>{n}"}, [(time.time_ns(), "x")]) for n in range(3)]
        with pytest.raises(HTTPError) as refused:
            push(server, streams)
        refused.value.close()
        reader = Reader(browser, server)
        page = reader.open(query='{id="<b>2"}')

        expect(page.locator("p.refused")).to_contain_text("2 lines (stream_limit)")
        page.get_by_role("button", name="See why, and from whom").click()

        section = page.get_by_role("region", name="Refused lines")
        expect(section).to_contain_text(re.compile('id="<b>1".* from 127.0.0.1'))
        section.get_by_role("button", name="Release idle streams…").click()
        page.get_by_role("button", name="Release", exact=True).click()
        expect(page.locator("#told")).to_have_text("Released 0 streams")
        reader.close()


def test_admin_view_lists_usage_and_counts_lines_before_a_delete(open_page, store):
    push(
        store,
        [({"app": "gone"}, [(time.time_ns() - 10**9, "a"), (time.time_ns(), "b")])],
    )
    assert open_page().request.post(f"{store.url}/flush").ok
    page = open_page(query='{app="gone"}', view="running")
    usage = page.get_by_role("region", name="Storage by service")
    expect(usage).to_contain_text(re.compile(r"shop~[\d.]+ kB"))
    tenants = page.get_by_role("region", name="Tenants")
    with page.expect_download() as download:
        tenants.get_by_role("button", name="Download CSV").click()
    assert download.value.path().read_text().splitlines()[1].startswith("fake,")
    tenants.get_by_role("button", name="fake").click()
    expect(page.get_by_role("dialog")).to_contain_text(re.compile("gone22 B"))
    page.get_by_role("button", name="Close").click()
    assert violations(page) == []
    streams = page.get_by_role("region", name="Largest streams")
    expect(streams).to_contain_text("app=shop")
    expect(page.get_by_role("region", name="Status")).to_contain_text("No problems")

    page.get_by_role("button", name="Delete what this query finds…").click()
    expect(page.get_by_role("dialog")).to_contain_text("2 lines from")
    page.get_by_role("button", name="Delete", exact=True).click()

    deletes = page.get_by_role("region", name="Deletes")
    expect(deletes.locator("tbody")).to_contain_text('{app="gone"}')


def test_admin_view_lists_a_running_query_as_text_and_cancels_it(open_page, store):
    query = '{app="<b>none</b>"}'
    url = f"ws://127.0.0.1:{store.port}/loki/api/v1/tail?{urlencode({'query': query})}"
    with connect(url) as tail:
        page = open_page(view="running")
        row = page.get_by_role("region", name="Queries").get_by_role("row", name=query)

        row.get_by_role("button", name="cancel").click()
        page.get_by_role("button", name="Stop", exact=True).click()

        with pytest.raises(ConnectionClosed, match="cancelled by an operator"):
            tail.recv(10)
    expect(row.get_by_role("button", name="cancel")).to_have_count(0)


def test_ui_is_readable_in_light_and_dark_mode_and_on_phones(open_page):
    page = open_page(query=TIMEOUTS)
    page.locator(".row .head").nth(1).click()
    expect(page.locator(".field .value").first).to_be_visible()
    assert violations(page) == []

    size = page.viewport_size
    page.set_viewport_size({"width": 400, "height": 800})
    try:
        assert page.evaluate("document.documentElement.scrollWidth") <= 400
        page.wait_for_function(
            "() => document.querySelector('.row .head p')?.offsetWidth > 350"
        )
        expect(page.locator(".row").first).to_be_visible()
        assert violations(page) == []
    finally:
        page.set_viewport_size(size)


def test_other_views_have_no_accessibility_violation(open_page):
    page = open_page(
        query=SHOP, view="patterns", **{"from": "now-25m", "to": "now-15m"}
    )
    for tab in ("patterns", "changes", "services", "graph", "table"):
        page.locator(f"#tab-{tab}").click()
        assert violations(page) == [], tab


@pytest.mark.parametrize("keys", [("Tab", "Enter"), ("/", "End", "ArrowDown")])
def test_a_few_keys_reach_the_lines(open_page, keys):
    page = open_page(query=SHOP)
    expect(page.locator(".row").nth(5)).to_be_visible()

    for key in (*keys, "ArrowDown"):
        page.keyboard.press(key)

    expect(page.locator('.row[aria-posinset="2"]')).to_be_focused()


def test_tail_resumes_without_a_gap_after_a_store_restart(open_page, store):
    page = open_page(query='{app="tail"}', view="live")
    expect(page.locator("#tools")).to_contain_text("lines/s")

    def push_lines(*texts):
        push(store, [({"app": "tail"}, [(time.time_ns(), text) for text in texts])])

    push_lines("first")
    expect(page.locator(".row")).to_have_text([re.compile("first")])
    page.locator("#pause").click()
    push_lines("while paused")
    expect(page.locator("#tools")).to_contain_text("1 waiting")
    page.locator("#pause").click()
    expect(page.locator(".row")).to_have_count(2)

    store.restart()
    push_lines("before the page is back")
    expect(page.locator("#tools")).to_contain_text("lines/s")
    push_lines("after")

    expect(page.locator(".row .head p")).to_have_text(
        ["first", "while paused", "before the page is back", "after"]
    )


@pytest.mark.nightly
@pytest.mark.parametrize("late_s", [0, 45])
def test_quiet_tail_shows_all_lines_that_arrived_during_a_restart(
    open_page, store, late_s
):
    page = open_page(query=f'{{app="quiet{late_s}"}}', view="live")
    expect(page.locator("#tools")).to_contain_text("lines/s")

    page.context.set_offline(True)
    store.restart()
    start_ns = time.time_ns() - late_s * 10**9
    lines = [(start_ns + n, f"error {n}") for n in range(300)]
    push(store, [({"app": f"quiet{late_s}"}, lines)])
    page.context.set_offline(False)

    expect(page.locator(".row").last).to_have_attribute("aria-posinset", "300")
    expect(page.locator("#gap")).to_contain_text("missing only if stamped before")


def test_a_refused_tail_names_the_likely_cause(browser, store):
    reader = Reader(browser, store)
    # Simulate a proxy that drops the upgrade: the handshake gets a plain response.
    reader.page.add_init_script(
        """window.WebSocket = class extends WebSocket {
          constructor(url) { super(url.replace("/tail", "/no-upgrade")); }
        }"""
    )
    page = reader.open(view="live")

    expect(page.get_by_role("alert")).to_contain_text(re.compile("proxy.*Upgrade"))
    reader.close()


def test_views_of_the_last_30_days_stay_within_the_default_query_limits(open_page):
    page = open_page(query=SHOP, **{"from": "now-30d"})
    expect(page.locator("#counts b")).to_have_text(re.compile(r"3,\d\d\d"))
    expect(page.locator(".field").first).to_be_visible()

    for tab, drawn in (
        ("graph", ".chart"),
        ("services", ".overview"),
        ("patterns", ".patterns"),
        ("changes", ".compared"),
    ):
        page.locator(f"#tab-{tab}").click()
        expect(page.locator(f"#view {drawn}")).to_be_visible()
        expect(page.locator("#run")).to_have_text("Run")
        expect(page.locator("#wrong:visible, .refused")).to_have_count(0)


def test_unwrap_queries_have_a_graph_and_fields(open_page):
    unwrapped = f'{SHOP} | logfmt | unwrap duration(duration) | __error__=""'
    page = open_page(query=f"max_over_time({unwrapped} [5m]) by (pod)")

    expect(page.locator(".chart path.line")).to_have_count(3)
    expect(page.locator(".field[data-name=status]")).to_be_visible()
    expect(page.locator("#wrong")).to_be_hidden()


def test_an_error_removes_the_previous_result(open_page):
    page = open_page(query=SHOP)
    expect(page.locator(".field").first).to_be_visible()

    search(page, SHOP + " | nonsense(")

    expect(page.locator("#wrong")).to_contain_text("parse error")
    expect(page.locator(".row, .field, #counts b, .fill-info")).to_have_count(0)


def test_leaving_the_context_view_restores_the_scroll_position(open_page):
    page = open_page(query=SHOP)
    expect(page.locator(".field").first).to_be_visible()
    page.locator("#lines").evaluate("lines => lines.scrollTop = 4200")
    page.locator('.row[aria-posinset="205"] .head').click()
    text = page.locator(".open .head p").inner_text()

    for go_back in (page.get_by_role("button", name="Back").click, page.go_back):
        page.locator("#around").click()
        expect(page.locator(".row.chosen")).to_have_attribute("aria-posinset", "31")
        go_back()
        expect(page.locator(".open .head p")).to_have_text(text)
        assert page.locator("#lines").evaluate("lines => lines.scrollTop") == 4200


def test_click_opens_a_line_although_the_rows_are_sorted_during_it(open_page):
    page = open_page(query=SHOP)
    expect(page.locator("#run")).to_have_text("Run")
    expect(page.locator(".field").first).to_be_visible()
    page.locator('.row[aria-posinset="15"] .head').hover()

    page.mouse.down()
    # A reused row is out of order like this until scrolling has stopped.
    page.locator('.row[aria-posinset="1"]').evaluate("r => r.parentNode.append(r)")
    page.locator("#lines").dispatch_event("scroll")
    expect(page.locator(".row").first).to_have_attribute("aria-posinset", "1")
    page.mouse.up()

    expect(page.locator(".row.open")).to_have_attribute("aria-posinset", "15")


def test_opened_line_is_restored_from_the_url(open_page):
    page = open_page(query=SHOP, order="oldest")
    page.locator('.row[aria-posinset="4"] .head').click()
    text = page.locator(".open .head p").inner_text()

    page.reload()
    expect(page.locator(".open .head p")).to_have_text(text)
    # The line also opens in newest-first order, where it is far beyond the first page.
    page = open_page(query=SHOP, open=state_of(page)["open"])
    expect(page.locator(".open .head p")).to_have_text(text)


def test_services_are_sortable_and_link_to_their_lines(open_page):
    page = open_page(to="now-5m")
    services = page.get_by_role("region", name="Services")
    names = services.locator("td:first-child")
    expect(names).to_have_text(["shop", "payments"])
    counts = services.locator("td:nth-child(3)").all_inner_texts()
    assert sum(int(count.replace(",", "")) for count in counts) == count_in(page)

    services.get_by_role("button", name="service", exact=True).click()
    expect(names).to_have_text(["payments", "shop"])
    names.first.get_by_role("button").click()

    expect(query_in(page)).to_have_value('{service_name="payments"}')
    expect(page.locator(".row .service").first).to_have_text("payments")


def test_graph_groups_by_label_or_field_and_legend_adds_filters(open_page):
    page = open_page(query=SHOP, view="graph", by="trace_id|parsed")
    expect(page.locator("#view")).to_contain_text("trace_id has too many values")
    page.get_by_role("button", name="by trace_id").click()
    page.locator(".options").get_by_role("button", name="pod").click()
    expect(page.locator(".chart path.line")).to_have_count(3)

    page.locator("#view").get_by_label("Only pod=shop-7f9c-zz").click()
    expect(query_in(page)).to_have_value('{pod="shop-7f9c-zz", app="shop"}')
    page.locator("#counts").get_by_role("button", name="warn").click()

    expect(page.locator("#counts .key")).to_have_text([re.compile("^warn")])
    expect(page.locator("#histogram .scale span").last).to_have_text("0")


def test_numeric_fields_have_percentiles(open_page):
    page = open_page(query=SHOP)
    field = page.locator(".field[data-name=duration]")
    field.locator("summary").click()
    expect(field.locator(".percentiles")).to_contain_text(re.compile(r"p50~?\d\d.* ms"))

    field.get_by_role("button", name="Graph values").click()

    legend = page.locator("#view td:first-child")
    expect(legend).to_have_text(["p99", "p90", "p50"])


def test_table_sorts_durations_numerically(open_page):
    page = open_page(query=SHOP, view="table", columns="duration")
    first = page.locator('.row[aria-posinset="1"] .cell')

    page.locator(".heads").get_by_role("button", name="duration").click()
    expect(first).to_have_text(re.compile(r"^(49\d\d|5000)ms"))
    page.locator(".heads").get_by_role("button", name="duration").click()
    expect(first).to_have_text("3ms")


def test_time_zone_is_shown_and_can_be_switched_to_utc(browser, store):
    ns = time.time_ns() - 10**9
    push(store, [({"app": "zone"}, [(ns, "now")])])
    reader = Reader(browser, store, timezone_id="Asia/Kolkata")
    page = reader.open(query='{app="zone"}')

    for name, ahead_s in (("Local time (UTC+5:30)", 19_800), ("UTC", 0)):
        expect(page.locator("#zone")).to_have_text(name)
        clock = time.strftime("%H:%M:%S", time.gmtime(ns // 10**9 + ahead_s))
        expect(page.locator(".row time")).to_contain_text(clock)
        page.locator("#zone").click()
    reader.close()


def test_auto_refresh_shows_new_lines(open_page, store):
    push(store, [({"app": "fresh"}, [(time.time_ns(), "one")])])
    page = open_page(query='{app="fresh"}', refresh="1s")
    expect(page.locator(".row")).to_have_count(1)

    push(store, [({"app": "fresh"}, [(time.time_ns(), "two")])])

    expect(page.locator(".row")).to_have_count(2)
    page.get_by_label("Auto-refresh").click()
    page.get_by_role("button", name="No auto-refresh").click()
    assert "refresh" not in state_of(page)
