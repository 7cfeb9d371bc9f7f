"""The recorded cases that are queries."""

import corpus

NOT_QUERIES = (
    "otlp", "index-volume", "index-volume-range", "detected-fields",
    "detected-labels", "detected-field-values", "labels", "label-values", "series",
    "params", "parse",
)  # fmt: skip
CASES = [
    case
    for case in corpus.cases(without=NOT_QUERIES)
    # Data pushed by OTLP is covered by the tests of the whole server.
    if "otlp" not in case["params"].get("query", "")
]
