"""Rows, and queries for a replica to evaluate over them."""

from dataclasses import replace

from loki_py.logql.query_spec import LeafSpec, QuerySpec

S = 1_000_000_000
ROWS = [
    ({"app": app}, n * S, f"level={level} took={n}.5 user={n % 3}")
    for n in range(1, 60)
    for app, level in (("a", "info"), ("b", "error"))
]


def question_about(text, **changes):
    query = QuerySpec(text, 0, 60 * S, 10 * S, 7, forward=False)
    return LeafSpec(replace(query, **changes), 0)
