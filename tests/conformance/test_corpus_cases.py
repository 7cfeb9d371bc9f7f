"""The recorded corpus, evaluated by the engine alone: parse, plan, run."""

import functools

import comparison
import corpus
import pytest
from query_cases import CASES
from replay import error_text, same

MORE = list(corpus.cases(corpus.MORE))


@functools.cache
def corpus_batch(folder=corpus.HERE):
    return corpus.batch(folder)


@pytest.mark.parametrize(
    "case", CASES, ids=lambda case: f"{case['category']}-{case['id']}"
)
def test_result_matches_the_recording(case):
    """Status, labels, lines and numbers are the same as Loki's."""
    got = comparison.engine_response(
        corpus_batch(), corpus.fragment_source_of, case["path"], case["params"]
    )

    expected = (case["status"], case["body"])
    assert same(expected, got, case["params"].get("query", ""), case["path"]) is None


@pytest.mark.parametrize(
    "case", MORE, ids=lambda case: f"{case['category']}-{case['id']}"
)
def test_result_on_unusual_data_matches_the_recording(case):
    """The second corpus has escapes, empty values, NaN and equal timestamps."""
    data = corpus_batch(corpus.MORE)
    got = comparison.engine_response(
        data, corpus.fragment_source_of, case["path"], case["params"]
    )

    expected = (case["status"], case["body"])
    assert same(expected, got, case["params"].get("query", ""), case["path"]) is None


def test_error_messages_match_the_recording():
    """They equal Loki's byte for byte, unless Loki names another of several series."""
    wrong = set()
    for case in (each for each in CASES if each["status"] >= 400):
        got = comparison.engine_response(
            corpus_batch(), corpus.fragment_source_of, case["path"], case["params"]
        )
        texts = error_text(case["body"]), error_text(got[1])
        if texts[0] != texts[1]:
            wrong.add(case["params"]["query"])
            assert len({each.partition(" for series: ")[0] for each in texts}) == 1

    assert wrong == {
        'sum_over_time({app="numbers"} | logfmt | unwrap v [5m])',
        'sum_over_time({app="numbers"} | logfmt | unwrap duration(v) [5m])',
    }
