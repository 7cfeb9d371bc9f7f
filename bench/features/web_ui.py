"""Time the web UI in a browser: its first page load, and scrolling many lines.

    web_ui                     100,000 lines of the last hour
    web_ui --lines 10000       fewer lines

`first_ms` is the time from the request until the first lines are drawn. The best and
the median of several visits are reported; the browser is already running, and its cache
is empty. `frame_ms` is the longest task of the page's main thread during scrolling. It
is given as wall time and also as CPU time, which other programs do not affect.
"""

import argparse
import json
import os
import shutil
import statistics
import time
from typing import Any

from playwright.sync_api import Browser, Page, sync_playwright

from bench.support.client import Target, push_all, report
from bench.support.server import Server
from bench.workloads.uniform_logs import NS_PER_S, Workload, bodies_of

VISITS = 9
FIRST_MS_MUST, FRAME_MS_MUST = 300, 50
LOADED_S_MAX = 300
REST_MS = 1_500

MARK_LINES = """new MutationObserver((_, observer) => {
  if (!document.querySelector(".row")) return;
  setTimeout(() => performance.mark("lines")); // once the frame is drawn
  observer.disconnect();
}).observe(document, { childList: true, subtree: true });"""
MARK = "performance.getEntriesByName('lines')[0]?.startTime"
AT_END = """() => {
  const lines = document.querySelector("#lines");
  lines.scrollTop = lines.scrollHeight;
  const rows = [...lines.querySelectorAll(".row")];
  return Math.max(...rows.map((row) => row.ariaPosInSet));
}"""
SCROLL = """async () => {
  const lines = document.querySelector("#lines");
  for (let top = 0; top < Math.min(600_000, lines.scrollHeight); top += 3_000) {
    lines.scrollTop = top;
    await new Promise(requestAnimationFrame);
  }
}"""


def first_view_ms(browser: Browser, url: str) -> float:
    """Return the time until a new page shows its first lines.

    Opening a window and evaluating a Playwright script each take as long as loading the
    page, so neither is done during the load.
    """
    page = browser.new_page()
    page.add_init_script(MARK_LINES)
    page.wait_for_timeout(REST_MS)
    page.goto(url, wait_until="commit")
    page.wait_for_timeout(REST_MS)
    deadline = time.monotonic() + LOADED_S_MAX
    while (found := page.evaluate(MARK)) is None:
        assert time.monotonic() < deadline, "no line is drawn"
        page.wait_for_timeout(REST_MS)
    page.close()
    return found


def longest_tasks_ms(browser: Browser, page: Page, script: str) -> tuple[float, float]:
    """Return the wall and CPU time of the longest main-thread task during `script`."""
    browser.start_tracing(page=page, categories=["toplevel"])
    page.evaluate(script)
    events: list[dict[str, Any]] = json.loads(browser.stop_tracing())["traceEvents"]
    main = {
        (event["pid"], event["tid"])
        for event in events
        if event["name"] == "thread_name" and event["args"]["name"] == "CrRendererMain"
    }
    tasks = [
        event
        for event in events
        if event["ph"] == "X" and (event["pid"], event["tid"]) in main
    ]
    return tuple(
        max(task.get(key, 0) for task in tasks) / 1e3 for key in ("dur", "tdur")
    )


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--lines", type=int, default=100_000)
    args = parser.parse_args()
    end_ns = time.time_ns()
    workload = Workload(end_ns - 3_000 * NS_PER_S, end_ns, args.lines)
    sandbox_args = ["--no-sandbox"] if os.geteuid() == 0 else []
    with Server() as server, sync_playwright() as playwright:
        server.start()
        push_all(
            Target.of(server.url),
            list(bodies_of(workload, protobuf=True)),
            connections=1,
        )
        program = shutil.which("chromium")
        browser = playwright.chromium.launch(executable_path=program, args=sandbox_args)
        times = [first_view_ms(browser, server.url) for _ in range(VISITS)]
        report(
            bench="page",
            first_ms=round(statistics.median(times)),
            first_ms_best=round(min(times)),
            must=FIRST_MS_MUST,
        )
        page = browser.new_page()
        page.goto(server.url)
        page.wait_for_selector(".row")
        deadline = time.monotonic() + LOADED_S_MAX
        while int(page.evaluate(AT_END)) < args.lines:
            assert time.monotonic() < deadline, "the lines do not end"
            time.sleep(0.02)
        wall_ms, cpu_ms = longest_tasks_ms(browser, page, SCROLL)
        report(
            bench="page",
            lines=args.lines,
            frame_ms=round(wall_ms, 1),
            frame_cpu_ms=round(cpu_ms, 1),
            must=FRAME_MS_MUST,
        )
        browser.close()
