"""All is there that f25f94c5 wrote with pyarrow 27, or beside a stale flush record."""

import json
import shutil
import subprocess
import sys
import tarfile
from collections import Counter

from fakes.moved_clock import MovedClock
from harness import Api, Server
from stored_faults import ARCHIVE, ENTRIES, SETTINGS, WRITTEN_NS, flush
from stored_formats import HOUR_NS, compact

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
                assert api.total(count) == len(wanted), (tenant, query)


def test_entries_are_read_verified_and_merged(tmp_path):
    with tarfile.open(ARCHIVE) as archive:
        archive.extractall(tmp_path, filter="data")
    old_packs = list(tmp_path.glob("data/chunks/shop/packs/*/*"))
    verify = [
        sys.executable,
        "-m",
        "loki_py",
        "verify",
        "--data-dir",
        tmp_path / "data",
    ]
    assert subprocess.run(verify, capture_output=True).returncode == 0
    clock = MovedClock(tmp_path, WRITTEN_NS + HOUR_NS)
    with Server(SETTINGS, directory=tmp_path) as server:
        server.prefix = clock.prefix
        server.start()
        check_entries(server)

        flush(server)
        for _ in range(3):
            done = json.loads(compact(server).body)
            assert [day for day in done["days"] if day["problem"]] == []
            assert done["set_aside"] == []
            clock.advance(HOUR_NS * 3 // 2)
        server.stop()
        shutil.rmtree(server.data / "blocks")
        server.start()

        check_entries(server)
    assert [pack for pack in old_packs if pack.exists()] == []
    assert subprocess.run(verify, capture_output=True).returncode == 0
