"""Our responses for the rules API match the responses recorded from Loki.

Where our response differs on purpose, the step lists it under `also`: we parse a body
of any content type, allow replacing a group when the tenant has the maximum number of
groups, support HEAD on GET routes, and store `keep_firing_for`.
"""

import asyncio
from pathlib import Path

import pytest
from conformance import replay_steps
from conformance.served_steps import response_to, served, steps_in

STEPS = Path(__file__).parent / "rules"
EVALUATED = ["templates", "evaluation-errors", "edits", "alert-states"]
TRIES_MAX = 300
OVERRIDES = """\
overrides:
  limits: {ruler_max_rules_per_rule_group: 2, ruler_max_rule_groups_per_tenant: 2}
"""


@pytest.fixture
async def client(tmp_path):
    async with served(tmp_path, OVERRIDES, "ruler.evaluation_interval=1s") as client:
        yield client


async def differences(client, name):
    """Return the steps of a scenario whose responses differ from the recording."""
    scenario, steps = steps_in(STEPS / f"{name}.jsonl")
    found = []
    for number, step in enumerate(steps, 1):
        # Retry steps whose response depends on the next rule evaluation.
        for _ in range(TRIES_MAX if "within_s" in step else 1):
            got = await response_to(client, step, scenario)
            wrong = replay_steps.differences(step, got, exact=False)
            if not wrong:
                break
            await asyncio.sleep(0.2)
        found += [(name, number, step["path"], each) for each in wrong]
    return found


async def test_rule_groups_are_stored_and_listed_as_in_loki(client):
    names = [path.stem for path in STEPS.glob("*.jsonl") if path.stem not in EVALUATED]

    assert len(names) == 8
    assert [each for name in names for each in await differences(client, name)] == []


@pytest.mark.slow
async def test_evaluated_rules_are_reported_as_in_loki(client):
    found = await asyncio.gather(*(differences(client, name) for name in EVALUATED))

    assert found == [[]] * len(EVALUATED)
