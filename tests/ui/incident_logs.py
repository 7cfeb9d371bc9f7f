"""Push benchmark logs that end with an incident, and select the incident in the UI."""

from playwright.sync_api import expect
from ui.conftest import push_json

from bench.workloads.bodies import bodies_in
from bench.workloads.incidents import scenario_of

HOUR_NS = 3_600 * 10**9
START_NS = 1_767_261_600 * 10**9
"""The start of the logs; fixed, because the server's sampling depends on timestamps."""


def push_incident(server, kind, *, megabytes, tenant="fake", **options):
    """Push an hour of logs; return the scenario and the UI state for that hour."""
    scenario = scenario_of(
        kind, megabytes=megabytes, start_ns=START_NS, span_ns=HOUR_NS, **options
    )
    workload = scenario.workload
    for frame in workload.frames():
        for body in bodies_in(frame, workload, "json"):
            push_json(server, body.data, **{"X-Scope-OrgID": tenant})
    return scenario, {"from": START_NS // 10**6, "to": workload.end_ns // 10**6}


def select_last_fifth(page):
    """Drag over the last fifth of the histogram, where the incident is."""
    expect(page.locator("#counts b")).to_be_visible()
    box = page.locator("#histogram svg").bounding_box()
    page.mouse.move(box["x"] + box["width"] * 0.805, box["y"] + 20)
    page.mouse.down()
    page.mouse.move(box["x"] + box["width"] - 2, box["y"] + 20, steps=3)
    page.mouse.up()
