"""`bench/feature.py bucket` reports the size that lines keep after compaction."""

import base64
import json
import random
import subprocess
import sys
from pathlib import Path

import pytest

BENCH = Path(__file__).parents[2] / "bench" / "feature.py"


@pytest.mark.nightly
def test_packs_that_a_merge_has_replaced_are_not_counted(tmp_path):
    """The file is large, because a small flush is not merged on its own."""
    incompressible = random.Random(0).randbytes(30_000_000)
    (path := tmp_path / "random.log").write_bytes(base64.encodebytes(incompressible))

    command = [sys.executable, BENCH, "bucket", "--repeats=1", path]
    done = subprocess.run(command, capture_output=True, check=True)

    assert 30 <= json.loads(done.stdout)["stored_mb"] < 60
