"""Copying a running store's files in the documented order gives a valid backup."""

import subprocess
import time
from pathlib import Path

import pytest
from harness import Api, Ledger, Server, Writers, until
from test_kill import BUSY, everything

PARTS = ("wal", "blocks", "chunks")
"""Folders to copy, in the order in which entries move (see docs/one-process.md)."""
ACKED_MIN = 5_000


def copy(server, target: Path, *, flushed_after: str) -> None:
    """Copy the folders in order, and flush after copying `flushed_after`."""
    target.mkdir()
    for part in PARTS:
        # If a file vanishes, its entries are in a later folder; cp warns and continues.
        subprocess.run(["cp", "-a", server.data / part, target], check=False)
        if part == flushed_after:
            with Api(server.port) as api:
                api.flush()


@pytest.mark.parametrize("flushed_after", PARTS[:2])
def test_copy_of_a_busy_store_has_every_acknowledged_line(tmp_path, flushed_after):
    """During the copy, heads are cut, blocks are flushed, and files are deleted."""
    start_ns = time.time_ns()
    ledger = Ledger()
    with Server(BUSY) as server:
        server.start()
        writers = Writers(server.port, ledger).start()
        until(lambda: len(ledger.acked) > ACKED_MIN)
        acked = set(ledger.acked)
        copy(server, tmp_path / "data", flushed_after=flushed_after)
        writers.join()
    with Server(BUSY, directory=tmp_path) as restored:
        restored.start()
        found = everything(restored, start_ns)

    Ledger(sent=ledger.sent, acked=acked).check(found)
