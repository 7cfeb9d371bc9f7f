"""The recorded corpus, answered by the engine alone: parse, plan, run."""

import functools

import comparison
import corpus
import pytest
from replay import error_text, same

NOT_QUERIES = (
    "otlp", "index-volume", "index-volume-range", "detected-fields",
    "detected-labels", "detected-field-values", "labels", "label-values", "series",
    "params", "parse",
)  # fmt: skip
CASES = [
    case
    for case in corpus.cases(without=NOT_QUERIES)
    # What was pushed by OTLP is read by the tests of the whole server.
    if "otlp" not in case["params"].get("query", "")
]


MORE = list(corpus.cases(corpus.MORE))


@functools.cache
def whole(folder=corpus.HERE):
    return corpus.batch(folder)


@pytest.mark.parametrize(
    "case", CASES, ids=lambda case: f"{case['category']}-{case['id']}"
)
def test_answer_is_the_recorded_one(case):
    """Status, labels, lines and numbers are those of the reference."""
    got = comparison.answer(
        whole(), corpus.fragment_source_of, case["path"], case["params"]
    )

    expected = (case["status"], case["body"])
    assert same(expected, got, case["params"].get("query", ""), case["path"]) is None


@pytest.mark.parametrize(
    "case", MORE, ids=lambda case: f"{case['category']}-{case['id']}"
)
def test_answer_to_odd_data_is_the_recorded_one(case):
    """Of the second corpus, whose data has escapes, empty values, NaN, equal times."""
    data = whole(corpus.MORE)
    got = comparison.answer(
        data, corpus.fragment_source_of, case["path"], case["params"]
    )

    expected = (case["status"], case["body"])
    assert same(expected, got, case["params"].get("query", ""), case["path"]) is None


def test_error_texts_are_the_recorded_ones():
    """At least 95 % of error texts are byte for byte the reference's."""
    wrong = []
    errors = [case for case in CASES if case["status"] >= 400]
    for case in errors:
        got = comparison.answer(
            whole(), corpus.fragment_source_of, case["path"], case["params"]
        )
        if error_text(case["body"]) != error_text(got[1]):
            wrong.append((case["params"]["query"], error_text(got[1])))

    assert len(wrong) <= len(errors) * 0.05, wrong
