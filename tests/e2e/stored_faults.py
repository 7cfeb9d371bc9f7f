"""Write a data directory that the release f25f94c5 could write, but not read.

    cd tests/e2e
    PYTHONPATH=..:../.. ../../.venv/bin/python stored_faults.py PROGRAM

PROGRAM is the `loki-py` of that release, installed with pyarrow 27. The directory has:

- flushed and merged packs with data pages of version 2;
- a pack in which one checksum covers parts of two column chunks;
- an unflushed block file that reuses a file number listed in an older flush record.
"""

import json
import sys
import tarfile
import tempfile
from collections import Counter
from pathlib import Path

from fakes.moved_clock import MovedClock
from fakes.waiting import until
from harness import Api, Server
from stored import ARCHIVES, NS_PER_S
from stored_formats import DAY_NS, HOUR_NS, START_NS, compact, line_of, send

ARCHIVE = ARCHIVES / "f25f94c5-pyarrow27.tar.gz"
WRITTEN_NS = START_NS + 5 * DAY_NS
SETTINGS = {
    "auth_enabled": "true",
    "compactor.compaction_interval": "0s",
    "ingester.unordered_writes_window": "0s",
}


def entries_of(app, start_ns, count):
    """Return (labels, timestamp, line, metadata) tuples, spread over eight streams."""
    return [
        (
            {"app": app, "pod": f"p{i % 8}"},
            start_ns + i * NS_PER_S // 10,
            line_of(app, i),
            {"trace_id": f"t{i}", "region": "eu", "user": f"u{i % 5}"},
        )
        for i in range(count)
    ]


# With these rows, the Parquet definition levels of the column `area` start with bytes
# that look like the header of a dictionary page.
CRATES = [
    (
        {"app": "depot"},
        START_NS + i,
        f"crate {i}",
        {"zone": "a"} | ({"area": "north"} if i % 8 == 2 else {}),
    )
    for i in range(80)
]
MERGED = [entries_of("jobs", START_NS + hour * HOUR_NS, 4000) for hour in (1, 2)]
FLUSHED = entries_of("jobs", START_NS + 3 * HOUR_NS, 8000)
QUIET = entries_of("web", START_NS, 10)
HISTORY = [entries_of("web", START_NS + day * DAY_NS, 10) for day in range(3)]
UNFLUSHED = entries_of("web", WRITTEN_NS - HOUR_NS, 100)
ENTRIES = {
    "depot": CRATES,
    "shop": [*MERGED[0], *MERGED[1], *FLUSHED],
    "quiet": QUIET,
    "busy": [*(entry for day in HISTORY for entry in day), *UNFLUSHED],
}

QUERIES = {
    '{app=~".+"}': lambda *_: True,
    '{pod="p3"}': lambda labels, *_: labels.get("pod") == "p3",
    '{app=~".+"} |= "order="': lambda _, line, __: "order=" in line,
    '{app=~".+"} | trace_id="t17"': lambda *entry: entry[2].get("trace_id") == "t17",
    '{app=~".+"} | area="north"': lambda *entry: "area" in entry[2],
}


def check_entries(server):
    for tenant, entries in ENTRIES.items():
        with Api(server.port, tenant) as api:
            for query, matches in QUERIES.items():
                wanted = [
                    (timestamp_ns, line)
                    for labels, timestamp_ns, line, metadata in entries
                    if matches(labels, line, metadata)
                ]
                found = api.lines(query, start_ns=0, end_ns=WRITTEN_NS)
                assert Counter(found) == Counter(wanted), (tenant, query)
                count = f"sum(count_over_time({query} | logfmt | drop __error__ [30d]))"
                assert api.total(count, time=WRITTEN_NS) == len(wanted), (tenant, query)


def push(server, tenant, entries):
    streams = {}
    for labels, timestamp_ns, line, metadata in entries:
        stream = streams.setdefault(str(labels), {"stream": labels, "values": []})
        stream["values"].append([str(timestamp_ns), line, metadata])
    body = json.dumps({"streams": list(streams.values())}).encode()
    send(server, tenant, "POST", "/loki/api/v1/push", body)


def flush(server):
    send(server, "shop", "POST", "/flush")


def write_packs(server):
    for entries in MERGED:
        push(server, "shop", entries)
        flush(server)
    compact(server)
    push(server, "shop", FLUSHED)
    push(server, "depot", CRATES)
    flush(server)


def write_stale_record(server):
    """Make the server reuse a block file number that a flush record still lists.

    The newest block files get deleted, while another tenant's entries keep the oldest
    file, and so the flush record, on disk.
    """
    push(server, "quiet", QUIET)
    for entries in HISTORY:
        push(server, "busy", entries)
        server.restart()
    flush(server)
    send(server, "shop", "POST", "/compactor/run")
    until(lambda: len(list(server.data.glob("blocks/*.blocks"))) == 1)
    server.restart()
    push(server, "busy", UNFLUSHED)


def write(program, directory):
    with Server(SETTINGS, directory=directory, program=program) as server:
        server.prefix = MovedClock(directory, WRITTEN_NS).prefix
        server.settings["ingester.hot_tier_size"] = "0B"
        server.start()
        write_packs(server)
        server.settings["ingester.hot_tier_size"] = "2GB"
        server.restart()
        write_stale_record(server)
        server.stop()
    with tarfile.open(ARCHIVE, "w:gz") as archive:
        archive.add(directory / "data", arcname="data")


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as folder:
        write(Path(sys.argv[1]), Path(folder))
