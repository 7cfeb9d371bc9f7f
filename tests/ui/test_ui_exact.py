"""What the web UI shows is exact, or it says what is missing."""

import csv
import io
import itertools
import json
import re
import string
import time
from pathlib import Path

import pytest
from playwright.sync_api import expect
from ui.conftest import QUERY_LIMITS, Reader, push, search, state_of, violations

from bench.support.server import Server

S = 1_000_000_000
AT_S = int(time.time()) // 3_600 * 3_600 - 3_600
AT = AT_S * S
RANGE = {"from": AT_S - 600, "to": AT_S + 600}


@pytest.fixture(scope="module")
def store():
    with Server(QUERY_LIMITS) as server:
        server.start()
        yield server


@pytest.fixture
def show(store, open_page, request):
    """Return a function that pushes entries to a new stream, and opens the page."""
    app = re.sub(r"\W", "_", request.node.name)

    def show(entries, stages="", **state):
        push(store, [({"app": app}, entries)])
        return open_page(**{"query": f'{{app="{app}"}}{stages}', **RANGE, **state})

    show.app = app
    return show


def numbered(count, at_ns=AT, first=0):
    return [(at_ns, f"line {n};") for n in range(first, first + count)]


def downloaded(page, name):
    with page.expect_download() as download:
        page.get_by_role("button", name=name).click()
    return Path(download.value.path()).read_text()


def wait_until_idle(page):
    expect(page.locator("#run")).to_have_text("Run")


@pytest.mark.parametrize("way", ["Show context", "Copy link"])
def test_context_marks_the_opened_line_among_many_of_its_second(show, store, way):
    push(store, [({"app": show.app, "pod": "other"}, numbered(100, first=1_000))])
    page = show(numbered(200), ' |= "line 137;" | line_format "found" | keep a')
    page.locator(".row").click()

    page.get_by_role("button", name=way).click()
    if way == "Copy link":
        expect(page.locator("#told")).to_have_text("Copied")
        page.goto(page.evaluate("navigator.clipboard.readText()"))

    expect(page.locator(".row.chosen")).to_contain_text("line 137;")
    expect(page.locator('.row[aria-posinset="30"]')).to_contain_text("line 136;")
    expect(page.locator('.row[aria-posinset="32"]')).to_contain_text("line 138;")
    expect(page.locator('.row[aria-posinset="40"]')).to_be_in_viewport()
    expect(page.locator(".row.chosen")).to_have_attribute("aria-setsize", "61")
    expect(page.locator("#tabs .title")).to_contain_text(show.app)


def test_context_of_a_live_line_marks_it_too(show):
    page = show(numbered(50, time.time_ns()), view="live")
    page.locator(".row", has_text="line 47;").click()

    page.get_by_role("button", name="Show context").click()

    expect(page.locator("body")).to_have_attribute("data-view", "context")
    expect(page.locator(".row.chosen")).to_contain_text("line 47;")


def test_all_lines_of_a_crowded_timestamp_are_listed_and_downloaded(show):
    page = show(numbered(6_000) + numbered(500, AT + S, 6_000))
    last = page.locator('.row[aria-posinset="6500"]')

    for _ in range(300):
        if last.count():
            break
        page.locator("#lines").evaluate("host => host.scrollTop = host.scrollHeight")
        page.wait_for_timeout(50)

    expect(last).to_contain_text("line 0;")
    page.locator("#download").click()
    assert len({*downloaded(page, "Lines (.log)").splitlines()}) == 6_500


@pytest.mark.parametrize("length_ms", [600_000, 61_237])
def test_count_is_that_of_the_list_at_both_ends_of_the_range(show, length_ms):
    start_ns = AT + length_ms % 1_000 * 1_000_000
    end_ns = start_ns + length_ms * 1_000_000
    edges = numbered(50, start_ns) + numbered(7, end_ns) + numbered(2, start_ns - 1)
    times = {"from": start_ns // 1_000_000, "to": end_ns // 1_000_000}

    page = show([*edges, (end_ns - 1, "inside")], **times)

    expect(page.locator("#counts")).to_contain_text("51 lines")
    expect(page.locator(".row").first).to_have_attribute("aria-setsize", "51")
    page.locator("#tab-services").click()
    expect(page.locator("#view td").nth(2)).to_have_text("51")


def test_delete_removes_the_lines_that_it_has_counted(show):
    end_ns = RANGE["to"] * S
    edges = [(RANGE["from"] * S, "first"), (end_ns - 1, "last"), (end_ns, "later")]
    page = show(edges, view="running")

    page.locator("#delete").click()
    expect(page.get_by_role("dialog")).to_contain_text("2 lines from")
    page.get_by_role("button", name="Delete", exact=True).click()

    expect(page.get_by_role("region", name="Deletes")).to_contain_text("received")
    page.goto(
        page.url.replace("view=running", "view=lines").replace(str(RANGE["to"]), "now")
    )
    expect(page.locator(".row")).to_have_text([re.compile("later")])


def test_table_is_sorted_by_durations_and_says_so_when_it_is_cut(show):
    durations = ["12ms", "1m30s", "2h0m1.5s", "45s", "1m5s"]
    lines = [(AT + n, f"n={n} took={each}") for n, each in enumerate(durations)]
    older = [(AT - S + n, f"n={n} took=1ms") for n in range(5_000)]
    page = show(lines + older, view="table", columns="took", sort="-took")

    for at, text in enumerate(["2h0m1.5s", "1m30s", "1m5s", "45s", "12ms"], 1):
        expect(page.locator(f'.row[aria-posinset="{at}"] .cell')).to_have_text(text)
    page.locator('.row[aria-posinset="1"]').click()
    page.get_by_role("button", name="Show context").click()
    expect(page.locator("#wrong")).to_be_hidden()
    page.get_by_role("button", name="‹ Back").click()
    expect(page.locator("#wrong")).to_contain_text("Only the newest 5,000 lines")


def test_csv_has_distinct_columns_for_fields_with_taken_names(show):
    fields = {"timestamp": "t", "line": "l", "service_name": "s"}
    page = show([(AT, json.dumps(fields))])
    page.locator("#download").click()

    heads, row = csv.reader(io.StringIO(downloaded(page, "Table (.csv)")))

    cells = dict(zip(heads, row, strict=True))
    assert len(cells) == len(heads)
    assert {name: cells[f"{name}_extracted"] for name in fields} == fields
    assert cells["service_name"] == show.app


def test_cancelled_search_leaves_a_notice_and_no_old_lines(show):
    page = show(numbered(1))
    expect(page.locator("#counts")).to_contain_text(re.compile(r"^1 line(?!s)"))
    wait_until_idle(page)
    page.route("**/query_range?*", lambda _: None)

    search(page, "absent")
    page.get_by_role("button", name="Cancel").click()

    expect(page.locator("#wrong")).to_contain_text("was cancelled")
    expect(page.locator(".row")).to_have_count(0)
    expect(page.locator("#counts")).to_be_empty()
    page.unroute("**/query_range?*")


def test_table_of_many_series_is_readable_and_can_be_downloaded(show):
    counting = 'sum by (n) (sum_over_time({app="%s"} | logfmt | unwrap v [1s]))'
    lines = [(AT, f"n={n} v={12_345 + n}") for n in range(160)]

    page = show(lines, query=counting % show.app, view="table")

    expect(page.locator("#view")).to_contain_text("The largest 40 of 160 series")
    time_cell, first = page.locator("#view td").all()[:2]
    expect(first).to_have_text("12,504")
    assert time_cell.bounding_box()["height"] < 30
    assert violations(page) == []
    heads, row = csv.reader(io.StringIO(downloaded(page, "Download all as CSV")))
    assert (len(heads), dict(zip(heads, row, strict=True))["n=0"]) == (161, "12345")


def test_service_with_errors_is_shown_among_too_many(store, open_page):
    busy = [({"service_name": f"s{n}", "zone": "z"}, numbered(3)) for n in range(600)]
    quiet = {"service_name": "quiet", "zone": "z"}, [(AT, "level=error msg=lost")]
    push(store, [*busy, quiet])

    page = open_page(query='{zone="z"}', view="services", **RANGE)

    expect(page.locator("#view tbody tr").first).to_have_text("quiet11")
    expect(page.get_by_text("Only 41 services")).to_be_in_viewport()


def test_percentiles_of_too_many_groups_are_those_of_the_most_frequent(show):
    lines = [(AT + n, f"user=u{n} took=1ms") for n in range(600)]

    page = show(
        lines, view="graph", by="took|parsed", stat="duration", per="user|parsed"
    )

    expect(page.locator("#view")).to_contain_text("user has too many values")


def test_reloaded_list_says_that_it_begins_at_the_opened_line(show):
    page = show(numbered(400), order="oldest")
    page.locator(".row").first.click()

    page.goto(page.url.replace("order=oldest", "order=newest"))

    expect(page.locator(".row.open")).to_contain_text("line 0;")
    page.get_by_role("button", name="Show the newest lines").click()
    expect(page.locator('.row[aria-posinset="1"]')).to_contain_text("line 399;")


@pytest.mark.parametrize("word", ["库存不足", "привет", "😀"])
def test_search_finds_a_word_that_json_has_escaped(show, word):
    text = f"a {word.title()} 1"
    page = show([(AT, text), (AT, json.dumps({"msg": text})), (AT, "other")])
    expect(page.locator(".row")).to_have_count(3)

    search(page, f'{{app="{show.app}"}} {word}')

    expect(page.locator(".row mark")).to_have_count(2)
    expect(page.locator(".row")).to_have_count(2)
    expect(page.locator("#chips")).to_contain_text(f"contains {word}")


def test_trial_of_an_alert_shows_the_peak_of_a_short_burst(show):
    burst = [(AT + (60 + n) * S, f"lost {n}") for n in range(120)]
    page = show(burst, **{"from": "now-24h", "to": "now"})
    wait_until_idle(page)

    page.get_by_role("button", name="Alert…").click()

    expect(page.locator(".trial")).to_contain_text("would have fired 1 time")
    expect(page.locator(".trial")).to_contain_text("highest: 120")


def test_filter_of_live_lines_only_hides_them_and_clear_removes_them(show, store):
    def send(*lines):
        push(store, [({"app": show.app}, [(time.time_ns(), each) for each in lines])])

    page = show([(time.time_ns(), "ebb 1")], view="live")
    rows, wanted = page.locator(".row"), page.get_by_label("Only lines with")
    expect(rows).to_have_count(1)

    wanted.fill("flood")
    send("ebb 2", "flood 3")
    expect(rows).to_have_text([re.compile("flood 3")])
    wanted.fill("")
    expect(rows).to_have_count(3)

    page.get_by_role("button", name="Clear", exact=True).click()
    page.locator("#live").click()
    page.locator("#live").click()
    send("ebb 4")
    expect(rows).to_have_text([re.compile("ebb 4")])


def test_table_on_a_phone_has_values_below_their_headings(browser, store):
    lines = [(AT + n, f"status={200 + n} took={n}ms") for n in range(3)]
    push(store, [({"app": "phone"}, lines)])
    reader = Reader(browser, store, viewport={"width": 390, "height": 760})

    page = reader.open(query='{app="phone"}', view="table", **RANGE)

    cells = page.locator('.row[aria-posinset="1"] .cell')
    expect(cells).to_have_text(["202", "2ms"])
    expect(page.locator("#tenant")).to_be_visible()  # the layout is then complete
    row = page.locator('.row[aria-posinset="1"]').bounding_box()
    for cell, head in zip(cells.all(), page.locator(".heads .cell").all(), strict=True):
        box = cell.bounding_box()
        assert box["x"] == pytest.approx(head.bounding_box()["x"], abs=2)
        assert box["y"] + box["height"] <= row["y"] + row["height"]
    reader.close()


def test_pattern_leads_to_its_lines_and_a_cut_list_says_so(show):
    words = map("".join, itertools.product(string.ascii_lowercase, "abcd"))
    lines = [f"order {n} paid" for n in range(10)] + ["order cancelled paid"] * 9
    page = show([(AT + n * S, each) for n, each in enumerate([*lines, *words])])
    page.locator("#tab-patterns").click()

    expect(page.locator("#view")).to_contain_text("100 most frequent of 106 patterns")
    first = page.locator("#view tbody tr").first
    expect(first).to_contain_text(re.compile(r"\d\d:\d\d:00 – .*\d\d:\d\d:09"))
    assert violations(page) == []
    page.get_by_label("Without this pattern").nth(1).click()
    expect(page.locator("#view")).to_contain_text("100 most frequent of 105 patterns")
    first.locator(".pattern").click()

    expect(page.locator("#counts")).to_contain_text("10 lines")
    expect(page.locator("#chips")).to_contain_text("looks like order * paid")


def test_one_bar_can_be_selected(show):
    page = show(numbered(3) + numbered(2, AT + 300 * S))
    expect(page.locator("#counts")).to_contain_text("5 lines")

    page.locator("#histogram rect.fill-other").first.click(force=True)

    expect(page.locator("#counts")).to_contain_text("3 lines")


def test_percentiles_are_grouped_from_a_menu_that_enter_closes(show):
    lines = [(AT + n, f"route={'ab'[n % 2]} took={n}ms") for n in range(10)]
    page = show(lines, view="graph", by="took|parsed", stat="duration")

    page.get_by_role("button", name="by nothing").click()
    page.get_by_role("searchbox", name="Field", exact=True).fill("route")
    expect(page.locator(".options .item")).to_have_count(1)
    page.keyboard.press("Enter")

    expect(page.get_by_role("button", name="p50 route=b", exact=True)).to_be_visible()
    expect(page.locator("#view tbody tr")).to_have_count(6)
    expect(page.locator(".menu")).to_have_count(0)


def test_long_menu_stays_within_the_window(show):
    page = show([(AT, " ".join(f"field{n}=1" for n in range(90)))], view="graph")

    page.get_by_role("button", name="by level").click()

    expect(page.locator(".options .item").last).to_be_attached()
    expect(page.locator(".options .item").nth(80)).to_be_attached()
    expect(page.locator(".menu")).to_be_in_viewport(ratio=1)


@pytest.mark.parametrize(("name", "label"), [("2fa", "_2fa"), ("offset", "offset")])
def test_field_with_an_odd_name_can_be_filtered(show, name, label):
    page = show([(AT + n, json.dumps({name: f"v{n}", "a": 1})) for n in range(2)])
    page.locator(".row").first.click()

    page.locator(".detail").get_by_role("button", name=f"Only {label} v1").click()

    expect(page.locator("#counts")).to_contain_text(re.compile(r"^1 line"))


def test_range_from_yesterday_works_and_an_invalid_one_says_why(show, open_page):
    page = show(numbered(2), **{"from": "yesterday", "to": "now"})
    expect(page.locator("#counts")).to_contain_text("2 lines")

    page.locator("#range").click()
    page.get_by_label("From", exact=True).fill("2999-01-01T00:00")
    page.get_by_role("button", name="Show", exact=True).click()
    expect(page.locator(".menu")).to_contain_text("From must be a time before To")

    for times, text in (
        (("soon", "now"), '"soon" is no time'),
        (("now", "now-1h"), "before To"),
    ):
        page = open_page(**dict(zip(RANGE, times, strict=True)))
        expect(page.locator("#wrong")).to_contain_text(text)
        assert "from" not in state_of(page)
