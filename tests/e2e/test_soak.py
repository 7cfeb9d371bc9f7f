"""`bench/soak.py` notices growth and wrong counts, and a short soak has exact ones."""

import json
import subprocess
import sys
import time
from collections import Counter
from pathlib import Path
from types import SimpleNamespace

import pytest
from fakes.required import require

from bench.support.server import Server
from bench.support.soak_checks import (
    NOISE,
    ceiling_check,
    count_checks,
    growth_check,
    level_checks,
)
from bench.support.stores import Store

PROGRAM = Path(__file__).parents[2] / "bench" / "soak.py"


def growing_of(values):
    samples = [{name: [200, value] for name in NOISE} for value in values]
    return [check["check"] for check in level_checks(samples) if check["problem"]]


def test_only_lasting_growth_in_the_second_half_is_a_problem():
    assert growing_of(range(100, 1000, 10)) == list(NOISE)
    assert growing_of([*range(100, 550, 10), *[550] * 45]) == []
    assert growing_of([*[100] * 85, *[900] * 5]) == []


@pytest.mark.parametrize(("rate", "problem"), [(0.09, ""), (0.11, "memory grows")])
def test_slow_growth_is_found_under_large_cycles(rate, problem):
    samples = [
        {"minute": n, "anonymous_mib": [200, 300 + rate * n + 5 * (n % 15) - n % 10]}
        for n in range(45)
    ]

    check = growth_check(samples, 30)

    assert (check["mib_per_minute"], check["problem"]) == ([0, rate], problem)


@pytest.mark.parametrize(("peak", "problem"), [(900, ""), (901, "exceeded")])
def test_one_peak_above_the_ceiling_is_a_problem(peak, problem):
    samples = [{"highest_mib": [1, n], "ceiling_mib": [5, 900]} for n in (1, peak, 1)]

    assert ceiling_check(samples)["problem"] == problem


@pytest.mark.slow
async def test_missing_extra_and_unexpired_lines_are_problems():
    second = int(time.time()) - 300

    async def problem_of(acknowledged, **retention_s):
        load = SimpleNamespace(
            acknowledged={"a": Counter({second: acknowledged})},
            retention_s=retention_s,
        )
        [check] = await count_checks([server.url], load)
        return check["problem"]

    with Server({"auth_enabled": "true"}) as server:
        server.start()
        for ns in (second * 10**9 - 1, second * 10**9):
            Store(server.url, server.pid).push("a", {"cluster": "eu-1"}, ns)

        assert await problem_of(2) == ""
        assert "has 2 lines" in await problem_of(1)
        assert "has 2 lines" in await problem_of(3)
        assert (await problem_of(2, a=60)).endswith("not 0")


@pytest.mark.nightly
@pytest.mark.timeout(600)
def test_short_soak_has_exact_counts():
    """Resources are not level yet after three minutes."""
    for program in ("etcd", "minio", "memcached"):
        require(program)
    options = "--minutes=3", "--tenants=5", "--agents=10", "--turnover=1"

    done = subprocess.run([sys.executable, PROGRAM, *options], capture_output=True)

    records = map(json.loads, done.stdout.splitlines())
    counts = [each for each in records if "counts" in each.get("check", "")]
    assert [each["problem"] for each in counts] == [""] * 3, done.stderr
    assert all(each["lines"] and each["expired_steps"] for each in counts)
