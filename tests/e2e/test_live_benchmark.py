"""`bench/live.py` runs against a real server, and notices lines that are missing."""

import json
import subprocess
import sys
from collections import Counter

import pytest

from bench import live
from bench.support.connections import StatusError
from bench.support.live_pushes import Sent, summary_of
from bench.workloads.agents import tenants_of

pytestmark = pytest.mark.slow
SMALL = "--agents 3 --tenants 3 --seconds 2 --history 60 --settle 0 --phases panels"


def run(*options):
    """Run the benchmark; return its exit status and records, keyed by `measured`."""
    command = [sys.executable, live.__file__, *SMALL.split(), *options]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    assert not done.stderr
    records = map(json.loads, done.stdout.splitlines())
    return done.returncode, {record["measured"]: record for record in records}


@pytest.mark.nightly
def test_tenant_with_one_agent_has_results_in_all_panels():
    status, records = run("--format", "otlp")

    assert (status, records["counts"]["problem"]) == (0, "")
    assert len(records["panels"]["ms_by_panel"]) == 6


@pytest.mark.nightly
def test_tails_dashboards_and_scans_are_measured():
    status, records = run("--phases", "tails,dashboards,scans", "--tails", "2")

    assert (status, records["counts"]["problem"]) == (0, "")
    assert records["tails"]["silent_tails"] == 0 < records["tails"]["line_delay_ms"]
    assert len(records["dashboards"]["ms_by_panel"]) == 6
    assert records["scans"]["cpu_ms_per_scan"] > 0


@pytest.mark.nightly
def test_calls_are_counted_for_each_operation():
    _, records = run("--calls")

    calls = records["calls"]
    assert 0 < calls["push"] < min(calls["tailed_push"], calls["newest"])


@pytest.mark.nightly
def test_acknowledged_lines_that_were_not_stored_fail_the_run():
    """Blocked ingestion returns the status 260, which clients treat as a success."""
    blocked = "limits_config.block_ingestion_until=2100-01-01T00:00:00Z"

    status, records = run("--phases", "agents", "--set", blocked)

    assert status == 1
    assert records["counts"]["problem"].startswith("tenant-0 has 0 lines, not ")


@pytest.mark.nightly
def test_costs_of_a_ring_are_counted_per_push():
    """One agent's pushes never overlap, so each has its own call and fsyncs."""
    status, records = run("--members=2", "--agents=1", "--tenants=1", "--phases=agents")

    agents = records["agents"]
    assert (status, agents["pushes"], agents["replicas"]) == (0, 2, 2)
    assert (agents["calls_per_push"], agents["fsyncs_per_push"]) == (1, 2)
    assert agents["busiest_ingester"] == pytest.approx(1, abs=0.1)


@pytest.mark.parametrize(("status", "problem"), [(429, ""), (503, ""), (500, "500: x")])
def test_only_refusals_are_allowed_under_overload(status, problem):
    sent = [Sent(0.1, None), Sent(0.1, StatusError(status, b"x"))]

    summary = summary_of(sent, may_refuse=True)

    assert (summary["pushes"], summary["problem"]) == (1, problem)
    assert summary_of(sent)["problem"] == f"{status}: x"


def test_unequal_tenants_all_have_agents_and_the_dashboard_reads_a_small_one():
    tenants = tenants_of(1_000, 100, is_unequal=True, seed=1)

    sizes = Counter(tenants)
    assert (len(tenants), len(sizes)) == (1_000, 100)
    assert sizes["tenant-99"] > 30 * sizes[tenants[0]]
