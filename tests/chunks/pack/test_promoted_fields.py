"""Queries give the same results from promoted fields as from parsing the lines."""

import json
import random
from collections import Counter
from functools import cache
from itertools import pairwise, product

import numpy as np
import pytest
from fakes.entry_batches import batch_of
from fakes.packs import selection_of
from fakes.rigs.pack_files import opened, sorted_batch, written
from fakes.sums import points_of

from loki_py.chunks.pack import promoted_fields
from loki_py.chunks.pack.reader import promoted_share, row_read
from loki_py.errors import QueryInvalid
from loki_py.logql.exec import range_leaf
from loki_py.logql.parser import parse
from loki_py.logql.plan import plan_of
from loki_py.logql.stages.promoted import parse_lines

S = 1_000_000_000
START = 1_700_000_000 * S
ROWS = 150
ALL = '{app=~".+"}'
ODD = {
    "logfmt": [
        "status=200 status=500 level=info",
        'level="a \\"b\\" status=9" status=200',
        "status= level=warn status=404",
        'msg="status=1" level=error status=500',
        "status level=x",
        "app=own pod=own status=200 level=info",
        "level-x=1 level=info status=200",
        'level="unterminated status=200',
        "xstatus=1 status=2 level=é",
        "no pairs at all",
        "",
        "level_extracted=7 status=3 level=info",
    ],
    "json": [
        '{"status": 200, "status": 500, "level": "info"}',
        '{"level": "a \\"b\\"", "status": 200}',
        '{"status": null, "level": "", "status": 404}',
        '{"a": {"status": 1}, "level": "x"}',
        '{"app": "own", "pod": "own", "status": 200, "level": "info"}',
        '{"level": "info", "status": 200',
        '{"level": "info"} status=200',
        '{"status": true, "level": "\\u00e9"}',
        "{}",
        '{"level": "info", "msg": "it had status=503 there"}',
        '{"level": "", "msg": "a level=warn status=1 b", "status": ""}',
        '{"status": [404], "level": {"a": "b"}}',
        '{"status ": 1, "level": "info"}',
    ],
}
PLAIN = {
    "logfmt": "level={} msg={} status={}",
    "json": '{{"level": "{}", "msg": "{}", "status": {}}}',
}
DRILLDOWN = "json | logfmt | drop __error__, __error_details__"
PARSERS = (
    "logfmt", "json", "json | logfmt", DRILLDOWN,
    'json status, level="[\\"level\\"]"', 'logfmt level, status="status"',
)  # fmt: skip
QUERIES = [
    "sum by (status) (count_over_time({} | {} [1m]))",
    'sum by (app) (count_over_time({} | {} | level="error" [1m]))',
    'sum by (app, level) (count_over_time({} | {} | status >= 400 | level!="" [1m]))',
    'sum by (level) (sum_over_time({} | {} | __error__="" | unwrap status [1m]))',
    'sum by (status, level) (count_over_time({} | {} | __error__="" [1m]))',
    "sum by (level_extracted) (count_over_time({} | {} [1m]))",
    "sum by (pod, status, __error__) (count_over_time({} | {} [1m]))",
    'sum by (status) (count_over_time({} | {} | drop status | level=~"e.*" [1m]))',
    "sum(count_over_time({} | {} [1m]))",
    'sum(count_over_time({} | {} | level="error" | status > 404 [1m]))',
    "sum by (level) (bytes_over_time({} | {} [1m]))",
    "count_over_time({} | {} | keep level [1m])",
    'sum by (level) (count_over_time({} | {} | __error__="" | status>200 [4s]))',
    'last_over_time({} | {} | unwrap status | __error__="" [1m]) by (level)',
    'quantile_over_time(0.6, {} | {} | unwrap status | __error__="" [7s]) by (level)',
    'sum by (a_status, nowhere) (count_over_time({} | {} | __error__="" [1m]))',
    'sum by (msg) (count_over_time({} | {} | drop __error__ | msg=~"1." [1m]))',
    "sum by (a) (rate({} | {} | drop __error__ | label_format a=level [1m]))",
    "sum by (a) (rate({} | {} | label_format a=`{{{{.level | upper}}}}` [1m]))",
    "sum by (a) (rate({} | {} | label_format a=`{{{{__timestamp__}}}}` [1m]))",
    "sum by (__error_details__) (count_over_time({} | {} | drop __error__ [1m]))",
]


def rows_of(seed):
    """Return rows of logfmt and JSON streams.

    Some streams have only regular lines. Others include unusual or malformed lines, and
    fields that are named like stream labels or metadata.
    """
    rng = random.Random(seed)
    rows = []
    for number in range(8):
        kind = ("logfmt", "json")[number % 2]
        labels = {"app": f"a{number}", "service_name": str(number)}
        labels |= {"level": "own"} if number > 5 else {}
        odd_share = (0, 0, 0.02, 0.5)[number // 2]
        for i in range(ROWS):
            level = rng.choice(["info", "warn", "error"])
            line = PLAIN[kind].format(level, i, rng.choice([200, 404, 500]))
            if rng.random() < odd_share:
                line = rng.choice(ODD[rng.choice(["logfmt", kind])])
            metadata = {"status": "stored"} if rng.random() < odd_share / 2 else {}
            rows.append((labels, START + i * S // 4, line, metadata))
    return rows


def evaluate(plan, batches):
    return result_of(plan, map(plan.leaves[0].evaluator.map, batches))


def result_of(plan, partials):
    """Return the points, or the error that the query ends with."""
    [leaf] = plan.leaves
    try:
        for partial in partials:
            leaf.evaluator.add(partial)
    except QueryInvalid as error:
        return str(error)
    return points_of(plan.finish().data), leaf.evaluator.rows_matched


def plan_for(query):
    return plan_of(parse(query), start_ns=START, end_ns=START + 60 * S, step_ns=30 * S)


@pytest.mark.slow
@pytest.mark.parametrize(("seed", "part_bytes"), [(0, 1), (1, 1 << 20)])
def test_results_from_promoted_fields_equal_those_from_lines(
    seed, part_bytes, monkeypatch
):
    """This also holds for unusual lines and for chained parsers.

    The lines have duplicate keys, name collisions, quotes, errors and empty values.
    """
    monkeypatch.setattr(promoted_fields, "FIELDS_SHARE", 1)
    monkeypatch.setattr(promoted_fields, "UNPARSED_SHARE", 0.3)
    batch = sorted_batch(rows_of(seed))
    pack = opened(
        written(batch, is_merged=True, parser=parse_lines, row_group_bytes=1 << 13)[0]
    )
    parts = selection_of(pack).split(part_bytes)
    promoted = Counter()
    for query, parser in product(QUERIES, PARSERS):
        text = query.format(ALL, parser)
        plans = [plan_for(text) for _ in range(2)]
        scan = plans[0].leaves[0].scan
        lines, parsed = (
            [pack.run(row_read(part, scan.columns, fields=fields)) for part in parts]
            for fields in (None, scan.fields)
        )
        promoted[parser] += any(batch.fields is not None for batch in parsed)

        assert evaluate(plans[1], parsed) == evaluate(plans[0], lines), text
    assert min(promoted.values()) > len(QUERIES) // 3


def test_map_parts_gives_the_same_results_as_mapping_each_row_range_alone(monkeypatch):
    """`map_parts` gives one result per row range, so that each can be cached alone.

    If one range has an error, that error is the result of every range.
    """
    monkeypatch.setattr(promoted_fields, "FIELDS_SHARE", 1)
    monkeypatch.setattr(range_leaf, "_WIDE_ROWS_MAX", 500)
    rows = sorted_batch(rows_of(2))
    pack = opened(written(rows, parser=parse_lines, row_group_bytes=1 << 13)[0])
    edges = [0, 7, 7, 640, len(rows)]
    for query, parser in product(QUERIES, ("logfmt", "json")):
        text = query.format(ALL, parser)
        [leaf] = plan_for(text).leaves
        scan = leaf.scan
        batch = pack.run(row_read(selection_of(pack), scan.columns, fields=scan.fields))
        whole = evaluate(plan_for(text), [batch])

        apart = leaf.evaluator.map_parts(batch, np.array(edges[1:]))

        for partial, span in zip(apart, pairwise(edges), strict=True):
            alone = evaluate(plan_for(text), [batch.slice(*span)])
            expected = whole if isinstance(whole, str) else alone
            assert result_of(plan_for(text), [partial]) == expected, text


@pytest.mark.parametrize(
    ("label", "is_promoted"),
    [
        ("b", True),
        ("`{{.b | upper}}`", True),
        ("`{{__line__}}`", False),
        ("`{{__timestamp__}}`", False),
    ],
)
def test_label_format_disables_promoted_fields_if_it_reads_line_or_timestamp(
    label, is_promoted
):
    query = f"sum by (a) (rate({ALL} | json | label_format a={label} [1m]))"

    assert (plan_for(query).leaves[0].scan.fields is not None) == is_promoted


@pytest.mark.parametrize(
    ("line", "odd", "parsers", "share"),
    [
        ('{{"status": {}}}', '{"msg": "with a=1 in it"}', "json | logfmt", 1),
        ('{{"status": {}}}', "status=1", DRILLDOWN, 1),
        ('{{"status": {}}}', '{"msg": "with status=1 in it"}', DRILLDOWN, 0),
        ("status={}", '{"a": 1}', DRILLDOWN, 1),
        ("status={}", '{"status": 1}', DRILLDOWN, 0),
        ("status={}", "a=1", "json | logfmt", 0),
    ],
)
def test_chained_parsers_use_promoted_fields_only_if_one_parser_suffices(
    line, odd, parsers, share, monkeypatch
):
    """Promoted fields hold the output of only one of the two parsers.

    They cannot be used if the remaining parser also extracts a needed field, or if the
    query does not drop the errors of that parser.
    """
    monkeypatch.setattr(promoted_fields, "FIELDS_SHARE", 99)
    lines = [odd, *(line.format(n % 3) for n in range(100))]
    rows = [({"app": "a"}, START + n, each) for n, each in enumerate(lines)]
    pack = opened(written(batch_of(rows), parser=parse_lines)[0])
    query = f"sum by (status) (rate({ALL} | {parsers} [1m]))"

    fields = plan_for(query).leaves[0].scan.fields

    assert promoted_share(selection_of(pack), fields) == share


def test_each_service_gets_its_own_promoted_fields_despite_unparsable_lines():
    rng = random.Random(1)
    shapes = {
        "a": '{{"http": {{"status": {}}}, "id": "{:x}"}}',
        "b": "code={} id={:x}",
        "c": "no fields in {} {:x}",
    }
    rows = [
        (
            {"service_name": name},
            START + n,
            shape.format(200 + n % 3, rng.getrandbits(128)) if n % 50 else "panic!",
        )
        for name, shape in shapes.items()
        for n in range(1000)
    ]
    pack = opened(
        written(
            batch_of(rows), is_merged=True, parser=parse_lines, row_group_bytes=1 << 17
        )[0]
    )
    first = selection_of(pack).split(1)[0]
    query = 'sum by (http_status, level) (rate({a="b"} | json | __error__="" [1m]))'
    scan = plan_for(query).leaves[0].scan

    read = row_read(first, scan.columns, fields=scan.fields)

    chosen = [each and (each.parser, *each.columns) for each in pack.footer.promoted]
    assert chosen == [("json", "http_status"), ("logfmt", "code"), None]
    assert promoted_share(first, scan.fields) == 1
    assert 0 < promoted_share(selection_of(pack), scan.fields) <= 0.5
    assert pack.run(read).line.drop_null().to_pylist() == ["panic!"] * 20
    assert read.size_bytes < row_read(first, scan.columns).size_bytes / 10


@cache
def several_kinds_of_records(text_share):
    """Return a pack whose requests are rare, and begin after the first row group."""
    rng, lines = random.Random(3), []
    for n in range(3_000):
        record = {f"cheap{key}": "ab"[n % 2] for key in range(20)}
        record["id"] = f"{rng.getrandbits(256):x}"
        if n > 1_000 and n % 25 == 0:
            record = {"http": {"statusCode": 200 + n % 3}, "resp.took_ms": n % 7}
        is_text = rng.random() < text_share
        lines.append(
            f"text {rng.getrandbits(2048):x}" if is_text else json.dumps(record)
        )
    rows = [({"app": "a"}, START + n + 1, line) for n, line in enumerate(lines)]
    how = {"is_merged": True, "parser": parse_lines, "row_group_bytes": 1 << 18}
    return opened(written(batch_of(rows), **how)[0])


@pytest.mark.parametrize("text_share", [0, 0.2])
@pytest.mark.parametrize(
    "query",
    [
        'sum by (http_statusCode) (rate({} | json | __error__="" [1m]))',
        'sum by (s) (rate({} | json s="http.statusCode" | __error__="" [1m]))',
        'sum(rate({} | json t=`["resp.took_ms"]` | unwrap t | __error__="" [1m]))',
        'sum(rate({} | json | drop __error__ | http_statusCode="201" [1m]))',
    ],
)
def test_status_and_duration_of_rare_records_are_read_without_the_lines(
    query, text_share
):
    pack = several_kinds_of_records(text_share)
    plans = [plan_for(query.format(ALL)) for _ in range(2)]
    scan, parts = plans[0].leaves[0].scan, selection_of(pack).split(1)

    lines, fields = (
        [row_read(part, scan.columns, fields=fields) for part in parts]
        for fields in (None, scan.fields)
    )

    expected = evaluate(plans[0], map(pack.run, lines))
    assert evaluate(plans[1], map(pack.run, fields)) == expected
    assert expected[0]
    assert sum(r.size_bytes for r in fields) < sum(r.size_bytes for r in lines) / 3
