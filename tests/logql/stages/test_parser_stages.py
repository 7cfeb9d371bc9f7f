"""Parser stages on streams that mix formats agree with reading line by line."""

import random

import pytest
from fakes import parser_lines
from fakes.entry_batches import batch_of
from fakes.logql_engine import engine_result
from logql.engine import SECOND_NS, batch, run_query
from naive.compare import are_equal
from naive.evaluate import QueryCase, naive_result
from naive.rows import Entry

from loki_py.logql.parser import parse
from loki_py.logql.stages import parsers

NO_ERRORS = "drop __error__, __error_details__"
PIPELINES = [
    "json",
    "logfmt --strict --keep-empty",
    "unpack | logfmt",
    "json | logfmt",
    "logfmt | json",
    "logfmt | json a, b=`a.b`, level=`c[0]`",
    "json | logfmt --strict a, level=`b`",
    "json | line_format `{{.a}} b={{.c}}` | logfmt",
    "json | label_format level=a_b | logfmt | drop c",
]
ENDINGS = ["", f"| {NO_ERRORS}", '| __error__=""', '| a!=""', '| level=~".*x.*"']
GROUPINGS = ["a", "a, b", "level", "level_extracted", "a_extracted", "a_b, app"]
STREAMS = [{"app": "x"}, {"app": "x"}, {"app": "y", "level": "l"}]
METADATA = [{}, {}, {}, {"a": "m"}, {"level": "m"}]


def entries_of(rng):
    return [
        Entry(rng.choice(STREAMS), (1 + row) * 10**6, line, rng.choice(METADATA))
        for row, line in enumerate(parser_lines.lines_of(rng, 120))
    ]


@pytest.mark.slow
@pytest.mark.parametrize("pipeline", PIPELINES)
def test_full_and_partial_extraction_agree_with_the_naive_evaluator(
    pipeline, monkeypatch
):
    """Also where fields collide with stream labels, metadata and each other."""
    keys = [*parser_lines.KEYS, *["a_extracted", "level_extracted"] * 3]
    monkeypatch.setattr(parser_lines, "KEYS", keys)
    rng = random.Random(pipeline)
    entries = entries_of(rng)
    rows = batch_of([(e.stream, e.timestamp_ns, e.line, e.metadata) for e in entries])
    logs = '{app=~".+"} | ' + pipeline
    queries = [f"{logs} {ending}" for ending in ENDINGS]
    queries += [
        f"sum by ({names}) (count_over_time({logs} {ending} [9s]))"
        for names in GROUPINGS
        for ending in ENDINGS[1:3]
    ]
    queries.append(f"sum without (b) (bytes_over_time({logs} | {NO_ERRORS} [9s]))")

    for query in queries:
        case = QueryCase(parse(query), 0, SECOND_NS, SECOND_NS, limit=1_000)
        assert are_equal(engine_result(case, [rows]), naive_result(case, entries)), (
            query
        )


def test_second_parser_reads_only_the_wanted_field_and_only_where_it_is_missing(
    monkeypatch,
):
    """Grafana's Logs Drilldown sends a `| json | logfmt` query for each field."""
    calls = []

    def record(function):
        def recorded(lines, names, **options):
            calls.append((len(lines), names, options.get("stops_early")))
            return function(lines, names, **options)

        monkeypatch.setattr(parsers, function.__name__, recorded)

    record(parsers.json_fields)
    record(parsers.logfmt_fields)
    lines = ['{"a":{"b":1},"c":2}'] * 9 + ["a_b=1 c=2"]
    logs = f'{{app="x"}} | json | logfmt | {NO_ERRORS} | a_b!=""'

    run_query(
        f"sum by (app, a_b) (count_over_time({logs} [9s]))",
        batch([({"app": "x"}, 1, line) for line in lines]),
    )

    assert calls == [(10, ["a_b"], True), (1, ["a_b"], None)]
