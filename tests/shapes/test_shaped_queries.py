"""Queries give the same results from packs with shapes as from packs without."""

import json
import random
from collections import Counter
from functools import cache
from itertools import pairwise, product

import numpy as np
import pytest
from fakes.odd_lines import lines_of, stages_of
from fakes.rigs.pack_files import opened, sorted_batch
from fakes.rigs.shaped_stores import START, S, Stores
from fakes.sums import points_of

from loki_py.chunks.pack import shape_writer
from loki_py.errors import QueryInvalid
from loki_py.logql.exec import range_leaf
from loki_py.logql.parser import parse
from loki_py.logql.plan import plan_of
from loki_py.logql.shapes import rule
from loki_py.querier.plan import shapes, sizes
from loki_py.shaping import shaper

ROWS = 300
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
            rows.append((labels, START + i * S // 8, line, metadata))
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


@pytest.fixture
def stores(monkeypatch):
    monkeypatch.setattr(shapes, "FILTERED_BYTES_MIN", 0)
    with Stores() as both:
        yield both


@pytest.mark.slow
@pytest.mark.parametrize(("seed", "block_rows"), [(0, 500), (1, 1 << 16)])
async def test_results_from_shapes_equal_those_from_lines(
    stores, seed, block_rows, monkeypatch
):
    """This also holds for unusual lines and for chained parsers.

    The lines have duplicate keys, name collisions, quotes, errors and empty values.
    """
    monkeypatch.setattr(shape_writer, "BLOCK_ROWS", block_rows)
    stores.flush(rows_of(seed), is_merged=True, row_group_bytes=1 << 13)
    replaced = Counter()

    for query, parser in product(QUERIES, PARSERS):
        read = await stores.compare(query.format(ALL, parser))
        replaced[parser] += read.rows_promoted > 0

    assert min(replaced.values()) > len(QUERIES) // 3


@pytest.mark.slow
@pytest.mark.parametrize("first", range(4))
async def test_random_queries_over_random_packs_and_times_give_the_same(
    stores, first, nightly, monkeypatch
):
    """Packs overlap, ranges divide seconds, and later queries find cached results."""
    rng, used = random.Random(first), Counter()
    monkeypatch.setattr(shaper, "FEW_SHAPES", (128, 8)[first % 2])
    monkeypatch.setattr(shape_writer, "ROWS_MIN", 50)
    monkeypatch.setattr(shape_writer, "BLOCK_ROWS", rng.choice([100, 999]))
    monkeypatch.setattr(sizes, "SHAPED_ROWS", rng.choice([300, 9_999]))
    monkeypatch.setattr(rule, "TRIAL_BYTES_MIN", rng.choice([0, 1 << 20]))
    by_service = [lines_of(rng, 30) for _ in range(4)]
    rows = [
        (
            {"app": f"a{n % 3}", "service_name": str(n % 4)},
            START + n * S // 32,
            rng.choice(by_service[n % 4]),
            {"e": "1"} if n % 20 == 0 else {},
        )
        for n in range(1_800)
    ]
    for start, end in ((0, 600), (600, 1_210), (1_200, 1_800)):
        stores.flush(rows[start:end], row_group_bytes=1 << 10)

    for _ in range(500 if nightly else 30):
        stages, (one, other) = stages_of(rng, rng.choice(by_service))
        logs = rng.choice([ALL, '{app="a1"}', '{service_name=~"1|3"}']) + stages
        valid = f'{logs} | __error__=""'
        span = rng.choice(["[10s]", "[7s]", "[2500ms]", "[20s] offset 1ms"])
        unwrapped = f'{logs} | unwrap {one} | __error__="" {span}'
        query = rng.choice([
            logs, f"sum by ({one}, {other}) (count_over_time({valid} {span}))",
            f"sum by (app) (bytes_over_time({valid} {span}))",
            f"{rng.choice(['max', 'last'])}_over_time({unwrapped}) by (app)",
        ])  # fmt: skip
        for _ in range(2):
            read = await stores.compare(
                query,
                start_ns=START + rng.choice([0, 20 * S, rng.randrange(30 * S)]),
                end_ns=START + rng.choice([60 * S, rng.randrange(30 * S, 60 * S)]),
                step_ns=10 * S,
                limit=rng.choice([3, 2_000]),
                newest_first=rng.random() < 0.5,
            )
            used.update(replaced=read.rows_promoted, sifted=read.rows_sifted)

    assert min(used.values()) > 1_000


def test_map_parts_gives_the_same_results_as_mapping_each_row_range_alone(monkeypatch):
    """`map_parts` gives one result per row range, so that each can be cached alone.

    If one range has an error, that error is the result of every range.
    """
    monkeypatch.setattr(range_leaf, "_WIDE_ROWS_MAX", 500)
    batch = sorted_batch(rows_of(2))
    edges = [0, 7, 7, 640, len(batch)]
    for query, parser in product(QUERIES, ("logfmt", "json")):
        text = query.format(ALL, parser)
        [leaf] = plan_for(text).leaves
        whole = evaluate(plan_for(text), [batch])

        apart = leaf.evaluator.map_parts(batch, np.array(edges[1:]))

        for partial, span in zip(apart, pairwise(edges), strict=True):
            alone = evaluate(plan_for(text), [batch.slice(*span)])
            expected = whole if isinstance(whole, str) else alone
            assert result_of(plan_for(text), [partial]) == expected, text


@pytest.mark.parametrize(
    ("label", "is_replaced"),
    [
        ("b", True),
        ("`{{.b | upper}}`", True),
        ("`{{__line__}}`", False),
        ("`{{__timestamp__}}`", False),
    ],
)
def test_label_format_needs_the_lines_if_it_reads_line_or_timestamp(label, is_replaced):
    query = f"sum by (a) (rate({ALL} | json | label_format a={label} [1m]))"

    assert plan_for(query).leaves[0].scan.shapes.replaces_lines == is_replaced


@pytest.mark.parametrize(
    ("line", "odd", "parsers"),
    [
        ('{{"status": {}}}', '{"msg": "with a=1 in it"}', "json | logfmt"),
        ('{{"status": {}}}', "status=1", DRILLDOWN),
        ('{{"status": {}}}', '{"msg": "with status=1 in it"}', DRILLDOWN),
        ("status={}", '{"a": 1}', DRILLDOWN),
        ("status={}", '{"status": 1}', DRILLDOWN),
    ],
)
async def test_chained_parsers_need_no_line_despite_an_odd_one(
    stores, line, odd, parsers
):
    stores.flush_lines([odd, *(line.format(n % 3) for n in range(300))])

    read = await stores.compare(f"sum by (status) (rate({ALL} | {parsers} [1m]))")

    assert (read.rows_promoted, read.block_bytes) == (301, 0)


async def test_only_the_rows_that_shapes_cannot_decide_are_read(stores):
    lines = [f"status={n % 3}" for n in range(1_000)]
    lines[500] += " \U00100000"
    stores.flush_lines(lines, row_group_bytes=1 << 10)

    read = await stores.compare(f"sum by (status) (rate({ALL} | logfmt [1m]))")

    assert (read.rows_promoted, read.block_bytes) == (999, len(lines[500].encode()))


@pytest.mark.parametrize(
    "stages", ['|~ "(?i)SLOW"', '!= "ok t"', "| logfmt | took > 1s"]
)
async def test_log_query_reads_only_the_rows_that_match(stores, stages):
    stores.flush_lines(
        [f"ok took={n % 9}ms" if n % 100 else "slow took=2s" for n in range(1_000)]
    )

    read = await stores.compare(f"{ALL} {stages}")

    assert (read.rows_sifted, read.block_rows) == (990, 10)


async def test_packs_with_known_and_unknown_rows_are_evaluated_together(
    stores, monkeypatch
):
    rng = random.Random(1)
    for start_ns in range(START + 1, START + 6 * S, S):
        lines = ["n=one"] * 800 + [f"n={rng.getrandbits(60)}" for _ in range(200)]
        stores.flush([({"app": "a"}, *each) for each in enumerate(lines, start_ns)])
    batches = []
    map_parts = range_leaf.RangeEvaluator.map_parts

    def recorded(evaluator, batch, ends):
        batches.append(batch)
        return map_parts(evaluator, batch, ends)

    monkeypatch.setattr(range_leaf.RangeEvaluator, "map_parts", recorded)

    await stores.compare(f'sum(count_over_time({ALL} | logfmt | n=~"o.*" [1m]))')

    assert [len(each) for each in batches if each.line is None] == [6 * 800]


@pytest.mark.parametrize(
    ("stages", "count"), [('a!="" | __error__=""', 0), ('a!="" | a="one"', 900)]
)
async def test_filters_that_most_rows_pass_are_no_reason_to_sift(stores, stages, count):
    stores.flush_lines(["b=one"] * 900 + ["a=one"] * 100)

    assert (await stores.compare(f"{ALL} | logfmt | {stages}")).rows_sifted == count


async def test_later_filter_on_metadata_is_not_applied_to_a_field_of_that_name(stores):
    stores.flush([
        ({"app": "a"}, START + n, f"level=info status={n % 99}", {"level": "error"})
        for n in range(300)
    ])  # fmt: skip
    query = f'{ALL} | logfmt | status="5" | decolorize | level="error"'

    assert (await stores.compare(query)).rows_sifted == 0


@pytest.mark.parametrize("is_first_late", [False, True])
async def test_sifting_keeps_the_order_of_equal_timestamps_in_two_packs(
    stores, is_first_late
):
    own = (
        ([(10, 1), (12, 3)], [(10, 2)])
        if is_first_late
        else ([(10, 1)], [(7, 0), (10, 2)])
    )
    for start_ns, rare in zip((START + S, START + 10 * S), own, strict=True):
        rows = [({"app": "a"}, start_ns + n * S // 34, "other") for n in range(300)]
        rows += [({"app": "a"}, START + at * S, f"rare v={v}") for at, v in rare]
        stores.flush(rows)
    logs = f'{ALL} |~ "r.re"'

    reads = [
        await stores.compare(f"last_over_time({logs} | logfmt | unwrap v [30s])"),
        await stores.compare(logs, limit=2),
        await stores.compare(logs, limit=2, newest_first=False),
    ]

    assert [each.rows_sifted for each in reads] == [600] * 3


async def test_pack_without_shapes_keeps_its_place_after_one_with_them(stores):
    for value, count in ((1, 300), (2, 1)):
        stream = {"app": "a", "pod": str(value)}
        stores.flush(
            [(stream, START + n * S // 9, f"v={value}") for n in range(9, 9 + count)]
        )

    read = await stores.compare(
        f"rate_counter({ALL} | logfmt | keep v | unwrap v [1m])"
    )

    assert read.rows_promoted == 300


async def test_damaged_block_costs_only_the_reading_of_its_lines(stores, monkeypatch):
    monkeypatch.setattr(shape_writer, "BLOCK_ROWS", 1)
    stores.flush(rows_of(0)[: 2 * ROWS], row_group_bytes=1 << 13)
    [key] = stores.shaped.list("t/packs/")
    data = bytearray(stores.shaped.get(key))
    data[opened(bytes(data)).footer.shapes[0].offset + 50] ^= 1
    stores.shaped.put(key, bytes(data))

    counted = await stores.compare(f"sum by (level) (rate({ALL} | {DRILLDOWN} [1m]))")
    searched = await stores.compare(f'{ALL} |~ "w.rn"')

    assert (counted.rows_promoted, counted.block_rows) == (ROWS, 2 * ROWS)
    assert searched.block_rows > ROWS


@cache
def several_kinds_of_records(text_share):
    """Return lines whose requests are rare, and begin after the first row group."""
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
    return lines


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
async def test_status_and_duration_of_rare_records_are_read_without_the_lines(
    stores, query, text_share
):
    lines = several_kinds_of_records(text_share)
    stores.flush_lines(lines, is_merged=True, row_group_bytes=1 << 18)

    read = await stores.compare(query.format(ALL))

    assert (read.rows_promoted, read.block_bytes) == (len(lines), 0)


async def test_packs_with_and_without_shapes_keep_their_order_in_one_batch(stores):
    """Each pack begins at the timestamp at which the one before ends."""
    second = 0
    for value, count in enumerate((300, 2, 300, 2)):
        times = [START + S + (second + n) * S // 100 for n in range(count)]
        second += count - 1
        stream = {"app": "a", "pod": str(value)}
        stores.flush([(stream, time_ns, f"v={value}") for time_ns in times])
    query = f"rate_counter({ALL} | logfmt | keep v | unwrap v [1m])"

    assert (await stores.compare(query, afresh=True)).rows_promoted == 600
