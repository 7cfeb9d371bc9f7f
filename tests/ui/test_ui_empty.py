"""An empty result says which condition caused it, and one click corrects that."""

import json
import time

import pytest
from fakes.nightly import nightly_rows_after
from playwright.sync_api import expect
from ui.conftest import push, query_in, search, violations

from bench.support.server import Server

PORT = '{app="port"}'
MISTAKES = [
    # What is typed, a part of the explanation, the link, and the text that it gives.
    (
        "service:port status>=500",
        "status ≥ 500 removes the 30 remaining lines. Remove itNone of them has",
        "http_resp_status",
        "service:port http_resp_status>=500",
    ),
    (
        "status>=500",
        "missing from 30 of the 31 lines.status is 1 to 1",
        "http_resp_status",
        "http_resp_status>=500",
    ),
    (
        "(done OR tookMs>5) app:x* call",
        "app like x*",
        "Remove it",
        "(done OR tookMs>5) call",
    ),
    ('{app="x", app!="y"}', "app = x", "Remove it", '{service_name=~".+", app!="y"}'),
    (f'# a\n{PORT} |= "DONE" # b', "in another case", "Ignore the case", None),
    ("latency>900", "the field latency", "tookMs", "tookMs>900"),
    ("mesg:done", "the field mesg", "msg", "msg:done"),
    ("service:portt call", "Similar values of", "port", "service=port call"),
    ("msg=nothing", "Values of msg", '<b>"odd"', r'msg="<b>\"odd\""'),
    ('{app="Port", app!="x"}', "app = Port", "port", '{app="port", app!="x"}'),
    ('{application="port"}', "the field application", "Remove it", None),
    ('{msg="call done"}', "not a stream label", "Filter by the field", None),
    (PORT + " | tookMs>5", "is not parsed", "Add a parser", None),
    (
        PORT + " tookMs>5s",
        "is 100 to 1,000. Write the value without",
        "Remove it",
        PORT,
    ),
    (
        PORT + ' |= "call" |= "x" != "y"',
        "contains x",
        "Remove it",
        PORT + ' |= "call" != "y"',
    ),
]


@pytest.fixture(scope="module")
def store():
    lines = [{"msg": "call begun"}] * 19 + [{"msg": '<b>"odd"'}]
    lines += [
        {"msg": "call done", "http.resp.status": 503, "tookMs": n * 100}
        for n in range(1, 11)
    ]
    ns = (time.time_ns() // 10**9 - 60) * 10**9 + 1
    port = [(ns + n, json.dumps(each)) for n, each in enumerate(lines)]
    with Server() as server:
        server.start()
        push(
            server, [({"app": "port"}, port), ({"app": "cron"}, [(ns, "status=1 a=b")])]
        )
        yield server


@pytest.mark.parametrize(
    ("typed", "reason", "link", "corrected"), nightly_rows_after(3, MISTAKES)
)
def test_one_click_leads_from_a_mistake_to_lines(
    open_page, typed, reason, link, corrected
):
    page = open_page()
    search(page, typed)
    expect(page.locator(".reason")).to_contain_text(reason)

    page.locator(".reason").get_by_role("button", name=link).first.click()

    expect(page.locator(".row").first).to_be_visible()
    if corrected:
        expect(query_in(page)).to_have_value(corrected)


def test_every_view_explains_and_keeps_the_fields_without_an_all_clear(open_page):
    page = open_page()
    search(page, "app=port status>=500")
    expect(page.locator(".reason")).to_be_visible()
    assert violations(page) == []

    for tab in ("changes", "patterns", "services", "graph", "table"):
        page.locator(f"#tab-{tab}").click()
        expect(page.locator("#run")).to_have_text("Run")
        expect(page.locator(".reason")).to_contain_text("http_resp_status")
        expect(page.locator("#view")).not_to_contain_text("30 days")

    field = page.locator(".field[data-name=http_resp_status]")
    field.locator("summary").click()
    field.get_by_label("Only http_resp_status 503").click()
    expect(page.locator(".row")).to_have_count(10)


def test_metric_query_without_values_is_explained(open_page):
    page = open_page(query=f"max_over_time({PORT} | json | unwrap took [1m]) by ()")
    page.locator(".reason").get_by_role("button", name="tookMs").click()
    expect(page.locator("#view tbody")).to_contain_text("1,000")

    search(page, f"sum(rate({PORT}[1m])) > 99")
    expect(page.locator("#view")).to_contain_text("Lines match, but the expression")


def test_alert_tail_and_flat_zero_warn_of_a_missing_field(open_page):
    query = f"{PORT} | json | stauts>=500"
    page = open_page(query=f"sum(rate({query} [5m])) or vector(0)")
    expect(page.locator(".reason")).to_contain_text("http_resp_status")

    page = open_page(query=query, view="live")
    expect(page.locator("#wrong")).to_contain_text("No sampled line has the field")
    page.locator("#alert").click()
    expect(page.get_by_role("dialog")).to_contain_text("No sampled line has the field")


def test_exclusion_works_after_a_stage_that_takes_matchers(open_page):
    page = open_page(query=f"{PORT} | drop pod # note", view="patterns")

    page.get_by_label("Without this pattern").first.click()

    expect(page.locator("#counts b")).to_have_text("11")
    expect(page.locator("span.chip").last).to_contain_text(
        "does not look like call begun"
    )


def test_axis_includes_negative_values(open_page):
    page = open_page(query="vector(0) - 20")

    expect(page.locator(".chart text").first).to_have_text("-20")


def test_chips_show_what_was_typed_and_take_their_parsers_with_them(open_page):
    page = open_page()
    for typed, chip in {
        "msg:done": "msg contains done",
        "begun OR tookMs>5": "line contains begun or (tookMs > 5)",
        "-tookMs>5": "tookMs is no number or tookMs ≤ 5",
        "-tookMs:*": "has no tookMs",
        "tookMs>=5": "tookMs ≥ 5",
    }.items():
        search(page, f"{PORT} {typed}")
        expect(page.locator("span.chip > :first-child")).to_have_text(
            ["app = port", chip]
        )

    page.get_by_label("Remove tookMs ≥ 5").click()

    expect(query_in(page)).to_have_value(PORT)


@pytest.mark.parametrize("gap", [" ", " # a comment\n"])
def test_removing_a_chip_does_not_join_its_neighbours(open_page, gap):
    page = open_page(query=f'{PORT} | drop pod{gap}|= "done" != "begun"')

    page.get_by_label("Remove contains done").click()

    expect(page.locator("span.chip > :first-child")).to_have_text(
        ["app = port", "drop pod", "does not contain begun"]
    )


def test_graphs_of_a_field_have_its_unit_and_only_its_lines(open_page):
    page = open_page(query=PORT)
    rows = page.locator("#view tbody tr")
    for name, texts in (
        ("tookMs", ["p99991 ms", "p90910 ms", "p50550 ms"]),
        ("http_resp_status", ["http_resp_status=50310"]),
    ):
        field = page.locator(f".field[data-name={name}]")
        field.locator("details").evaluate("field => field.open = true")
        field.get_by_role("button", name="Graph values").click()
        expect(rows).to_contain_text(texts)
        expect(rows).to_have_count(len(texts))

    expect(page.locator("#view")).to_contain_text("Left out: 20 lines without")
