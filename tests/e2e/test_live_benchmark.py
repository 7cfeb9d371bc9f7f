"""`bench/live.py` runs against a real server, and notices lines that are missing."""

import json
import subprocess
import sys

import pytest

from bench import live

pytestmark = pytest.mark.slow
SMALL = "--agents 3 --tenants 3 --seconds 2 --history 60 --settle 0 --phases panels"


def run(*options):
    """Run the benchmark; return its exit status and records, keyed by `measured`."""
    command = [sys.executable, live.__file__, *SMALL.split(), *options]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    assert not done.stderr
    records = map(json.loads, done.stdout.splitlines())
    return done.returncode, {record["measured"]: record for record in records}


def test_tenant_with_one_agent_has_results_in_all_panels():
    status, records = run("--format", "otlp")

    assert (status, records["counts"]["problem"]) == (0, "")
    assert len(records["panels"]["ms_by_panel"]) == 6


def test_acknowledged_lines_that_were_not_stored_fail_the_run():
    """Blocked ingestion returns the status 260, which clients treat as a success."""
    blocked = "limits_config.block_ingestion_until=2100-01-01T00:00:00Z"

    status, records = run("--phases", "agents", "--set", blocked)

    assert status == 1
    assert records["counts"]["problem"].startswith("tenant-0 has 0 lines, not ")
