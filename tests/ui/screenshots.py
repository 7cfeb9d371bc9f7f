"""Screenshots of the web UI for the docs; run by `scripts/screenshots`."""

import os
import shutil
import struct
import sys
import time
import zlib
from base64 import b64decode
from contextlib import contextmanager
from pathlib import Path
from tempfile import TemporaryDirectory
from urllib.parse import urlencode

import numpy as np
from e2e.harness import Api
from playwright.sync_api import sync_playwright
from ui.incident_logs import push_incident

from bench.support.server import Server
from launcher.cluster import LocalCluster
from loki_py.model.levels import ERROR_LEVELS

IMAGES = Path(__file__).parents[2] / "docs/images"
COLOURS = 256
WIDE = {"width": 1400, "height": 800}
RESPONSE_MS_MAX = 60_000

MEGABYTES = 12
SPIKE_MS = 12 * 60_000
ERRORS = {
    "search": "level:error",
    "query": f'{{service_name=~".+"}} | detected_level=~"{ERROR_LEVELS}"',
}

VIEWS = {
    "lines-dark": ({}, ("see .overview", "see .value")),
    "changes": ({"view": "changes", **ERRORS}, ("see .changes", "see .value")),
    "status": ({"view": "running", "tenant": "team-a"}, ("see .ring", "see .refusal")),
}
"""For each screenshot: the UI state in the URL, and the steps to perform first."""


def screenshot_of(browser, server, name, hour):
    """Return a PNG of one view."""
    state, steps = VIEWS[name]
    state = hour | state
    if name == "changes":
        state["from"] = hour["to"] - SPIKE_MS
    context = browser.new_context(
        viewport=WIDE,
        color_scheme="dark" if name.endswith("dark") else "light",
    )
    page = context.new_page()
    page.set_default_timeout(RESPONSE_MS_MAX)
    page.goto(f"{server.url}/?{urlencode(state)}")
    for step in steps:
        verb, _, selector = step.partition(" ")
        found = page.locator(selector).first
        {"see": found.wait_for, "click": found.click, "point": found.hover}[verb]()
    page.locator("#meta:not(.busy)").wait_for(state="attached")
    # This makes Chromium use one PNG filter for all rows, which is fast to decode.
    options = {"format": "png", "optimizeForSpeed": True}
    encoded = context.new_cdp_session(page).send("Page.captureScreenshot", options)[
        "data"
    ]
    context.close()
    return b64decode(encoded)


def with_palette(png):
    """Convert a PNG to a palette image, about a third of the size."""
    width, height, _, kind = struct.unpack(">IIBB", png[16:26])
    channels = {2: 3, 6: 4}[kind]
    pixels = unfiltered(zlib.decompress(data_of(png)), width, height, channels)
    colours, which, counts = np.unique(
        pixels[..., :3].reshape(-1, 3), axis=0, return_inverse=True, return_counts=True
    )
    # From each group of near-identical colours, keep the most frequent.
    order = np.argsort(-counts)
    _, firsts = np.unique(colours[order] // 8 @ [1_024, 32, 1], return_index=True)
    palette = colours[order[np.sort(firsts)[:COLOURS]]].astype(int)
    distances = ((colours[:, None].astype(int) - palette[None]) ** 2).sum(axis=2)
    rows = distances.argmin(axis=1)[which.ravel()].astype(np.uint8)
    rows = np.pad(rows.reshape(height, width), ((0, 0), (1, 0)))
    head = struct.pack(">IIBBBBB", width, height, 8, 3, 0, 0, 0)
    parts = (b"IHDR", head), (b"PLTE", palette.astype(np.uint8).tobytes())
    parts = (*parts, (b"IDAT", zlib.compress(rows.tobytes(), 9)), (b"IEND", b""))
    return png[:8] + b"".join(map(png_chunk, *zip(*parts, strict=True), strict=True))


def png_chunk(name, body):
    check = struct.pack(">I", zlib.crc32(name + body))
    return struct.pack(">I", len(body)) + name + body + check


def data_of(png):
    """Return the compressed pixels of a PNG."""
    at, found = 8, b""
    while at < len(png):
        size, name = struct.unpack(">I4s", png[at : at + 8])
        found += png[at + 8 : at + 8 + size] if name == b"IDAT" else b""
        at += size + 12
    return found


def unfiltered(data, width, height, channels):
    """Return the pixels of rows that use the PNG "Up" filter."""
    rows = np.frombuffer(data, np.uint8).reshape(height, 1 + width * channels)
    assert set(rows[:, 0]) == {2}, "Chromium writes its rows in another way now"
    differences = rows[:, 1:].reshape(height, width, channels)
    return np.cumsum(differences, axis=0, dtype=np.uint8)


@contextmanager
def store_with_incident(folder):
    """Yield a server, and the UI state that shows its logs."""
    with Server(directory=folder) as server:
        server.start()
        yield server, push_incident(server, "exception", megabytes=MEGABYTES)[1]


@contextmanager
def troubled_cluster(folder):
    """Yield a member of a cluster that has refused lines, and lost another member."""
    limit = {"limits_config.max_global_streams_per_user": "100"}
    with LocalCluster(folder, 3, settings=limit) as cluster:
        first, second, _ = cluster.members.values()
        labels = ({"app": "cart", "request_id": f"{n * 7919:x}"} for n in range(500))
        with Api(first.port, "team-a") as api:
            api.push([(each, [(time.time_ns(), "added")]) for each in labels])
        second.kill()
        yield first, {}


def main(names):
    IMAGES.mkdir(exist_ok=True)
    sandbox_args = ["--no-sandbox"] if os.geteuid() == 0 else []
    with sync_playwright() as playwright:
        program = shutil.which("chromium")
        browser = playwright.chromium.launch(executable_path=program, args=sandbox_args)
        for name in names or VIEWS:
            started = troubled_cluster if name == "status" else store_with_incident
            with (
                TemporaryDirectory() as folder,
                started(Path(folder)) as (server, hour),
            ):
                picture = with_palette(screenshot_of(browser, server, name, hour))
            (IMAGES / f"{name}.png").write_bytes(picture)
            sys.stdout.write(f"{name}: {len(picture):,} bytes\n")
        browser.close()


if __name__ == "__main__":
    main(sys.argv[1:])
