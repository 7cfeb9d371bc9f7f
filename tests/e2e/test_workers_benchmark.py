"""The benchmark of workers runs on the workload of `bench/mixed.py`."""

import json
import subprocess
import sys
from pathlib import Path

import pytest

FEATURE = Path(__file__).parents[2] / "bench/feature.py"


@pytest.mark.slow
def test_large_pushes_are_measured():
    options = "--phases=large", "--megabytes=1", "--workers"

    printed = subprocess.check_output([sys.executable, FEATURE, "workers", *options])

    record = json.loads(printed)
    assert (record["measured"], record["workers"]) == ("large pushes", 0)
