"""Data that release f25f94c5 wrote, but could not read back, is fully readable.

The data was written with pyarrow 27 and includes a stale flush record.
"""

import json
import shutil
import subprocess
import sys

from fakes.archives import extract
from fakes.moved_clock import MovedClock
from harness import Server
from stored_faults import ARCHIVE, SETTINGS, WRITTEN_NS, check_entries, flush
from stored_formats import HOUR_NS, compact


def test_data_that_an_old_release_could_not_read_is_read_verified_and_merged(tmp_path):
    extract(ARCHIVE, tmp_path)
    old_packs = list(tmp_path.glob("data/chunks/shop/packs/*/*"))
    verify = [sys.executable, "-m", "loki_py", "verify", f"--data-dir={tmp_path}/data"]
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
