"""Check the naive evaluator, the oracle of the random tests, against Loki's results."""

import comparison
import corpus
import pytest
from naive.evaluate import QueryCase, QueryFailed, naive_result
from naive.rows import Entry
from query_cases import CASES
from replay import same

from loki_py.logql import ast
from loki_py.logql.parser import parse

WRONG_RATIO_MAX = 0.05
"""The fraction of cases in which the naive evaluator may differ from Loki.

The evaluator has no error messages for invalid values, and does not order entries with
equal timestamps across streams.
"""

REJECTED_BEFORE_EVALUATION = (
    "parse error",
    "log queries are not supported",
    "maximum number of series",
    "exceeded maximum resolution",
    "end timestamp must not be",
    "zero or negative query resolution",
)


def query_case_of(path, params):
    expr = parse(params["query"])
    if path.endswith("/query"):
        return QueryCase(expr, 0, int(params["time"]), instant=True)
    start_ns, end_ns = int(params["start"]), int(params["end"])
    step_ns = comparison.seconds_ns(params.get("step", "0"))
    return QueryCase(
        expr,
        start_ns,
        end_ns,
        step_ns or max((end_ns - start_ns) // comparison.SECOND_NS // 250, 1) * 10**9,
        int(params.get("limit", 100)),
        forward=params.get("direction", "backward").lower() == "forward",
        interval_ns=comparison.seconds_ns(params.get("interval", "0")),
    )


def body_of(query_case, found):
    """Return the JSON that a client would see."""
    if isinstance(found, float):
        value = [query_case.end_ns / 1e9, comparison.number(found)]
        return {"resultType": "scalar", "result": value}
    result = []
    for labels, value in found.items():
        name = {"metric": dict(labels)}
        if isinstance(query_case.expr, ast.LogQuery):
            values = [[str(when), line] for when, line in value]
            result.append({"stream": dict(labels), "values": values})
        elif query_case.instant:
            point = [query_case.end_ns / 1e9, comparison.number(value)]
            result.append({**name, "value": point})
        else:
            points = [[t / 1e9, comparison.number(v)] for t, v in value.items()]
            result.append({**name, "values": points})
    kind = "vector" if query_case.instant else "matrix"
    kind = "streams" if isinstance(query_case.expr, ast.LogQuery) else kind
    return {"resultType": kind, "result": result}


@pytest.mark.nightly
@pytest.mark.timeout(3600)
def test_naive_results_match_the_recording():
    """Evaluating line by line gives the same results as Loki."""
    entries = [Entry(*entry) for entry in corpus.entries()]
    cases = [
        case
        for case in CASES
        if case["status"] < 400
        or not str(case["body"]).startswith(REJECTED_BEFORE_EVALUATION)
    ]
    wrong = []
    for case in cases:
        query_case = query_case_of(case["path"], case["params"])
        try:
            found = body_of(query_case, naive_result(query_case, entries))
            got = 200, {"status": "success", "data": found}
        except QueryFailed as error:
            got = 400, str(error)
        query = case["params"]["query"]
        # Count Loki's 500 for a vector match that is not unique as a 400, the status
        # given above to every failure of the naive evaluator.
        expected = min(case["status"], 400), case["body"]
        difference = same(expected, got, query, case["path"])
        if difference is not None:
            wrong.append((query, difference))

    assert len(wrong) <= len(cases) * WRONG_RATIO_MAX, wrong
