"""Our responses for deletions and retention match the responses recorded from Loki."""

import json
from pathlib import Path

import pytest
from conformance import replay_steps
from conformance.served_steps import response_to, served, steps_in

STEPS = Path(__file__).parent / "steps"
OVERRIDES = """\
overrides:
  deletes-disabled: {deletion_mode: disabled}
  deletes-filter-only: {deletion_mode: filter-only}
  retention:
    reject_old_samples: false
    retention_period: 72h
    retention_stream:
      - {selector: '{env="dev"}', priority: 1, period: 24h}
      - {selector: '{team="x"}', priority: 2, period: 48h}
      - {selector: '{team="y"}', priority: 1, period: 48h}
  lookback: {reject_old_samples: false, max_query_lookback: 40h}
"""


@pytest.fixture
async def client(tmp_path):
    async with served(
        tmp_path, OVERRIDES, "compactor.delete_request_cancel_period=10s"
    ) as client:
        yield client


def unordered(response):
    """Return the response with its streams sorted, because their order is arbitrary."""
    content = replay_steps.content(response["response"])
    if isinstance(content, dict) and isinstance(content.get("data"), dict):
        content["data"]["result"].sort(key=json.dumps)
    return {**response, "response": json.dumps(content)}


@pytest.mark.parametrize(
    "name", ["api", "bounds", "filter-only", "lookback", "retention"]
)
async def test_responses_match_loki(client, name):
    """Where our response differs on purpose, the step lists it under `also`."""
    scenario, steps = steps_in(STEPS / f"{name}.jsonl")
    for number, step in enumerate(steps, 1):
        got = await response_to(client, step, scenario)

        wanted = [step, *step.get("also", [])]
        assert unordered(got) in [
            unordered({field: each[field] for field in got}) for each in wanted
        ], (name, number, step["path"])
