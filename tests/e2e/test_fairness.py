"""A noisy tenant hardly affects another tenant of the same server."""

import json
import subprocess
import sys
from pathlib import Path

import pytest

BENCH = Path(__file__).parents[2] / "bench" / "feature.py"
SCENARIOS = ("refused_pushes", "unfinished_pushes", "heavy_queries")


@pytest.fixture(scope="module")
def measured():
    """Run the benchmark; return a mapping from each scenario to its results."""
    options = f"--only={','.join(SCENARIOS)}", "--seconds=4", "--lines=300000"
    done = subprocess.run(
        [sys.executable, str(BENCH), "fairness", *options],
        capture_output=True,
        check=True,
    )
    rows = map(json.loads, done.stdout.splitlines())
    return {row["noise"]: row for row in rows}


@pytest.mark.parametrize("noise", SCENARIOS)
@pytest.mark.nightly
def test_quiet_tenant_is_served_beside_a_noisy_one(measured, noise):
    """The quiet tenant's pushes and queries succeed; their latency is not checked.

    `bench/feature.py fairness` reports the latency.
    """
    assert measured[noise]["failed"] == 0
