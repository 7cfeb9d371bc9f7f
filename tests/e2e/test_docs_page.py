"""`/docs` in a real browser that can reach nothing but the store."""

import json
import os
import subprocess

from fakes.required import require
from harness import Server

PAGE_S_MAX = 300
SCRIPTS_MS_MAX = 20_000
"""The time limit for the page's scripts, in Chromium's virtual time.

Virtual time pauses while the page waits for a response from the store.
"""

FLAGS = (
    "--headless",
    "--disable-gpu",
    "--disable-quic",
    "--no-first-run",
    "--disable-background-networking",
    "--disable-component-update",
    "--disable-sync",
    # Chromium's own DNS lookups fail, as on a machine that is offline.
    "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1",
    "--enable-logging=stderr",
    f"--virtual-time-budget={SCRIPTS_MS_MAX}",
    "--dump-dom",
)


def opened(url, folder):
    """Return the DOM after the scripts ran, the console log, and the requested URLs."""
    program = require("chromium")
    log = folder / "requests.json"
    # As root, Chromium does not start with its sandbox.
    no_sandbox = ["--no-sandbox"] if os.geteuid() == 0 else []
    folders = [f"--user-data-dir={folder / 'profile'}", f"--log-net-log={log}"]
    done = subprocess.run(
        [program, *FLAGS, *no_sandbox, *folders, url],
        capture_output=True,
        text=True,
        timeout=PAGE_S_MAX,
        check=True,
    )
    console = [line for line in done.stderr.splitlines() if "CONSOLE" in line]
    logged = json.loads(log.read_text())
    started = logged["constants"]["logEventTypes"]["URL_REQUEST_START_JOB"]
    requests = [
        each["params"]
        for each in logged["events"]
        if each["type"] == started and "initiator" in each.get("params", {})
    ]
    by_page = {each["url"] for each in requests if each["initiator"] in url}
    return done.stdout, console, by_page


def test_api_docs_page_renders_without_requests_to_other_servers(tmp_path):
    """Every route is shown, nothing fails, and nothing is requested elsewhere."""
    with Server({}) as server:
        server.start()
        page, console, requested = opened(f"{server.url}/docs", tmp_path)

    assert console == []
    assert requested == {
        f"{server.url}/{name}"
        for name in (
            "openapi.json",
            "docs/swagger-ui.css",
            "docs/swagger-ui-bundle.js",
            "docs/favicon-32x32.png",
        )
    }
    for path in ("/loki/api/v1/query_range", "/loki/api/v1/push", "/ready"):
        assert f'data-path="{path}"' in page
