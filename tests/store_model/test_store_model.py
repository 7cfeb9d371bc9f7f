"""The whole store agrees with a plain model, whatever happens to it in which order.

docs/testing.md says how to choose seeds and how to test another build.
"""

import os

import pytest
from store_model import optimizations
from store_model.deployments import one_process, three_nodes
from store_model.machine import Machine

SEEDS_VARIABLE = "LOKI_PY_SEEDS"
STEPS = 16
SEEDS = 6
NIGHTLY_SEEDS = 100

pytestmark = [pytest.mark.slow, pytest.mark.timeout(900)]


def seeds_of(default):
    """Return the seeds that the environment names, as `7` or `0-99`."""
    first, _, last = os.environ.get(SEEDS_VARIABLE, "").partition("-")
    return range(int(first), int(last or first) + 1) if first else default


def run(deployment, seed, steps):
    machine = Machine(deployment, seed)
    try:
        machine.run(steps)
    except BaseException as error:
        error.add_note("\n".join([f"seed {seed}:", *machine.history]))
        raise
    print(f"seed {seed}: {dict(machine.counts)}")  # noqa: T201  # the test's figures
    assert optimizations.STATISTICS.keys() - machine.counts.keys() == set()


@pytest.mark.parametrize(
    "seed",
    seeds_of(
        [
            pytest.param(seed, marks=[pytest.mark.nightly] if seed >= SEEDS else [])
            for seed in range(NIGHTLY_SEEDS)
        ]
    ),
)
def test_one_process_agrees_with_the_model(seed, tmp_path):
    with one_process(tmp_path) as deployment:
        run(deployment, seed, STEPS)


@pytest.mark.nightly
@pytest.mark.parametrize("seed", seeds_of(range(3)))
def test_three_nodes_agree_with_the_model(seed, tmp_path):
    with three_nodes(tmp_path) as deployment:
        run(deployment, seed, 3 * STEPS)
