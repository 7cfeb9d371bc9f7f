"""Tests of Loki's recorded responses; their importer defines the fixture `url`."""

import json
from collections import defaultdict
from pathlib import Path

import pytest
from conformance import replay

FOLDER = Path(replay.__file__).parent
CORPORA = {replay.TENANT: FOLDER, "more": FOLDER / "more"}
EQUAL_MESSAGES_RATIO_MIN = 0.95
SETTINGS = {
    "auth_enabled": "true",
    "ingester.max_chunk_age": "4h",
    "ingester.unordered_writes_window": "0",
    "limits_config.max_entries_limit_per_query": "5000",
    "limits_config.max_query_length": "0",
    "limits_config.max_query_series": "500",
    "limits_config.shard_aggregations": "approx_topk",
}


def load_cases():
    """Return the test cases, grouped by (tenant, category)."""
    cases = defaultdict(list)
    for tenant, folder in CORPORA.items():
        for path in sorted((folder / "cases").glob("*.jsonl")):
            for line in path.read_text(encoding="utf-8").split("\n"):
                if line:
                    case = json.loads(line)
                    cases[tenant, case["category"]].append(case)
    return cases


CASES = load_cases()


def push_corpus(url, tenant, then=lambda: None):
    for path in sorted((CORPORA[tenant] / "push").glob("*.json")):
        is_otlp = path.name.endswith(".otlp.json")
        status, body = replay.call(
            url,
            "/otlp/v1/logs" if is_otlp else "/loki/api/v1/push",
            path.read_bytes(),
            {"Content-Type": "application/json", "X-Scope-OrgID": tenant},
        )
        assert status == 204, (path.name, status, body)
        then()


def ask(url, tenant, case, monkeypatch):
    """Return the response and how it differs from the recording (None if equal)."""
    monkeypatch.setattr(replay, "TENANT", tenant)
    got = replay.ask(url, case["path"], case["params"])
    recorded = (case["status"], case["body"])
    query = case["params"].get("query", "")
    return got, replay.same(recorded, got, query, case["path"])


@pytest.mark.parametrize(("tenant", "category"), CASES)
def test_responses_match_those_recorded_from_loki(url, tenant, category, monkeypatch):
    cases = CASES[tenant, category]
    differences = [
        f"{case['id']} {case['params']}: {why}"
        for case in cases
        if (why := ask(url, tenant, case, monkeypatch)[1]) is not None
    ]

    total = len(cases)
    shown = "\n".join(differences[:5])
    assert not differences, f"{len(differences)} of {total} differ\n{shown}"


@pytest.mark.parametrize("tenant", [replay.TENANT])
def test_at_least_95_percent_of_error_messages_match_those_recorded_from_loki(
    url, tenant, monkeypatch
):
    cases = [case for (of, _), some in CASES.items() if of == tenant for case in some]
    failed = [case for case in cases if case["status"] >= 400]
    different = []
    for case in failed:
        recorded = replay.error_text(case["body"])
        text = replay.error_text(ask(url, tenant, case, monkeypatch)[0][1])
        if text != recorded:
            different.append(f"{case['params']}\n  {recorded}\n  {text}")

    equal_ratio = 1 - len(different) / len(failed)
    assert equal_ratio >= EQUAL_MESSAGES_RATIO_MIN, "\n".join(
        [f"{equal_ratio:.1%}", *different[:10]]
    )
