"""A store's resource use depends on its data, not on how long it has been running."""

import json
import time
from pathlib import Path

import pytest
from harness import PUSH, Api, Server, push_body

FILES_MAX = 256
TENANTS = 20
FLUSHES_FIRST = 150
FLUSHES = 300
FLUSHES_NIGHTLY = 5_000
FLUSHES_RECENT = 100
QUERIES = 40
LINES = 10
HOT_FILES = 128

SETTINGS = {
    "auth_enabled": "true",
    # This test has no machine crash, so the WAL needs no fsync. Flushes still sync.
    "ingester.wal.sync": "never",
    # On a slow machine, the merge process would start between the two measurements.
    "compactor.compaction_interval": "24h",
}


class Costs:
    """A process's resource use, and the CPU time of a query of recent lines."""

    def __init__(self, server, api, recent_ns):
        folder = Path(f"/proc/{server.pid}")
        for number in range(TENANTS):
            assert newest_of(api, number, recent_ns)  # loads the index once
        before_ns = cpu_ns_of(folder)
        for number in range(QUERIES):
            assert newest_of(api, number % TENANTS, recent_ns)
        self.query_ns = (cpu_ns_of(folder) - before_ns) / QUERIES
        self.descriptors = len(list((folder / "fd").iterdir()))
        self.threads = len(list((folder / "task").iterdir()))
        self.maps = len((folder / "maps").read_text().splitlines())
        status = (folder / "status").read_text().splitlines()
        rss_line = next(line for line in status if line.startswith("RssAnon"))
        self.memory_kib = int(rss_line.split()[1])
        self.local_files = len(list(server.data.glob("blocks/*")))
        self.series = len(api.get("/metrics").text.splitlines())


def cpu_ns_of(folder):
    """Return a process's CPU time, which other processes' load hardly affects."""
    tasks = (folder / "task").iterdir()
    return sum(int((task / "schedstat").read_text().split()[0]) for task in tasks)


def tenant(number):
    return {"X-Scope-OrgID": f"tenant-{number}"}


def flush_one(api, number):
    """Push a line of one tenant, and flush it."""
    pairs = [(time.time_ns(), f"line {number}")]
    response = api.request(
        "POST",
        PUSH,
        body=json.dumps(push_body([({"app": "quiet"}, pairs)])).encode(),
        headers={"Content-Type": "application/json", **tenant(number % TENANTS)},
    )
    assert response.status == 204, (number, response)
    api.flush()


def newest_of(api, number, start_ns):
    """Return the sequence numbers in a tenant's newest lines since `start_ns`."""
    response = api.request(
        "GET",
        "/loki/api/v1/query_range",
        params={
            "query": '{app="quiet"}',
            "start": start_ns,
            "end": time.time_ns(),
            "limit": LINES,
        },
        headers=tenant(number),
    )
    return [
        int(v[1].split()[1]) for s in response.data()["result"] for v in s["values"]
    ]


def check_long_run(flushes):
    with Server(SETTINGS) as server:
        server.prefix = ("prlimit", f"--nofile={FILES_MAX}:{FILES_MAX}")
        server.start()
        assert "the limit on open files and connections is low" in server.log_tail()
        start_ns = time.time_ns()
        with Api(server.port) as api:
            first = costs_after(server, api, range(FLUSHES_FIRST))
            last = costs_after(server, api, range(FLUSHES_FIRST, flushes))
        check_costs(first, last)
        server.restart()
        with Api(server.port) as api:
            newest = newest_of(api, (flushes - 1) % TENANTS, start_ns)
            assert newest == [flushes - 1 - TENANTS * n for n in range(LINES)]


def costs_after(server, api, numbers):
    """Flush once per number; measure queries over the last FLUSHES_RECENT flushes."""
    for number in numbers:
        if number == numbers[-FLUSHES_RECENT]:
            recent_ns = time.time_ns()
        flush_one(api, number)
    return Costs(server, api, recent_ns)


def check_costs(first, last):
    assert last.descriptors <= first.descriptors + 10
    assert last.threads <= first.threads + 10
    assert last.maps <= first.maps + HOT_FILES
    # Each block file has a flush record; the others are the journal and the mark.
    assert last.local_files <= 2 * HOT_FILES + 2
    assert last.series == pytest.approx(first.series, abs=50)
    assert last.memory_kib <= 1.2 * first.memory_kib
    assert last.query_ns <= 2 * first.query_ns


@pytest.mark.nightly
def test_resource_use_stays_flat_over_hundreds_of_flushes():
    check_long_run(FLUSHES)


@pytest.mark.nightly
def test_resource_use_stays_flat_over_five_thousand_flushes():
    check_long_run(FLUSHES_NIGHTLY)
