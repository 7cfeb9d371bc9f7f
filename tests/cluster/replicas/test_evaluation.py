"""A leaf has the same result whether it is evaluated remotely or locally."""

import asyncio
from dataclasses import replace

import msgspec
import numpy as np
import pytest
from fakes.ingesters import FakeIngester, batch_of, group_of
from fakes.rigs.remote_queries import ROWS, S, question_about
from fakes.served import served, served_leaves

from loki_py.cluster.replicas.assignment import scoped
from loki_py.cluster.replicas.outbox import Outbox
from loki_py.cluster.replicas.partials import (
    decode_partials,
    encode_partial,
    leaf_desc_of,
    leaf_spec_of,
)
from loki_py.cluster.replicas.serving import Scoped, scope_of
from loki_py.errors import CorruptData, QueryInvalid
from loki_py.logql.exec.range_leaf import RangePartial
from loki_py.logql.exec.summaries import SampleBlock
from loki_py.logql.parser import parse
from loki_py.model.results import Streams
from loki_py.querier.plan.peers import CALL_ROWS, JoinCalls
from loki_py.querier.plan.tasks import AccessPath, ScanTask
from loki_py.scan.fragments import BatchFragment
from loki_py.scan.scopes import ALWAYS, Scope
from loki_py.scan.spec import ReadStats
from loki_py.wire.messages import MapResponse, ScopeDesc, decode_message

QUERIES = [
    '{app=~".+"}',
    '{app="a"} |= "user=1" | logfmt | took > 20',
    'sum by (app) (count_over_time({app=~".+"} | logfmt | level="error" [10s]))',
    'rate({app="b"}[20s])',
    'quantile_over_time(0.9, {app="a"} | logfmt | unwrap took [10s]) by (user)',
    'first_over_time({app=~".+"} | logfmt | unwrap took [30s])',
    'absent_over_time({app="c"}[10s])',
    'sum_over_time({app="a"} | unwrap level [10s])',
]


def leaf_of(spec):
    return spec.query.plan(parse(spec.query.text)).leaves[spec.leaf]


def outcome_of(spec, partials):
    """Merge partial results; return the query's result, or its error message."""
    plan = spec.query.plan(parse(spec.query.text))
    try:
        for partial in partials:
            plan.leaves[0].evaluator.add(partial)
        return plan.finish()
    except QueryInvalid as error:
        return str(error)


def comparable(result):
    if isinstance(result, str):
        return result
    data = result.data
    if not isinstance(data, Streams):
        return repr(data), result.rows_matched
    return data.labels, data.timestamp_ns.tolist(), data.line.to_pylist()


def encoded(partial):
    headers, payload = zip(*encode_partial(partial), strict=True)
    return list(headers), [column for columns in payload for column in columns]


@pytest.mark.parametrize("text", QUERIES)
async def test_remote_result_equals_local_result(text):
    """Covers log queries, metric queries and pipeline errors."""
    ingester = FakeIngester()
    await ingester.push(group_of("t", batch_of(ROWS[:70])))
    await ingester.push(group_of("t", batch_of(ROWS[70:])))
    spec = question_about(text)
    leaf = leaf_of(spec)
    local = (await ingester.select("t", leaf.scan)).fragments
    local_partials = [
        leaf.evaluator.map(u.read(leaf.scan.columns, ReadStats())) for u in local
    ]
    async with served(ingester) as (client, _):
        found = await client.select("t", leaf.scan)
        fragments = [
            fragment.restrict(Scope(np.ones(len(fragment.streams), np.bool_), ALWAYS))
            for fragment in found.fragments
        ]
        stats = ReadStats()
        remote_partials = [
            partial
            for fragment in fragments
            for partial in await asyncio.to_thread(
                fragment.evaluate, [fragment], spec, stats
            )
        ]

    assert comparable(outcome_of(spec, remote_partials)) == comparable(
        outcome_of(spec, local_partials)
    )
    assert stats.head_rows == sum(fragment.rows_max for fragment in local)
    assert stats.units_read == len(local)


class TimestampsOnly(BatchFragment):
    """A fragment that fails if more than its timestamps are read."""

    def read(self, columns, stats):
        raise AssertionError("it is read")

    def read_timestamps(self, columns, stats):
        return []


async def test_fragment_is_not_read_if_its_timestamps_suffice():
    spec = question_about('sum(count_over_time({app="a"}[60s]))')
    timed = Scoped({0: TimestampsOnly(batch_of(ROWS))})

    stats = await served_leaves().run("t", timed, spec, [].append)

    assert (stats.units_timed, stats.units_read) == (1, 0)


async def test_older_fragments_are_skipped_once_the_line_limit_is_reached():
    spec = question_about('{app="a"}', limit=2)
    newer = [BatchFragment(batch_of(ROWS[at : at + 20])) for at in (80, 60)]
    older = [BatchFragment(batch_of([({"app": "a"}, n, "old")])) for n in range(9)]
    partials = []

    stats = await served_leaves().run(
        "t", Scoped(dict(enumerate([*newer, *older]))), spec, partials.append
    )

    assert stats.units_unneeded >= 2
    assert outcome_of(spec, partials).data.timestamp_ns.tolist()[0] == 50 * S
    assert stats.head_rows < 40 + len(older)


async def test_rows_larger_than_a_message_arrive_in_several_messages():
    ingester = FakeIngester()
    await ingester.push(
        group_of("t", batch_of([({"app": "a"}, n, "x" * 10**6) for n in range(9)]))
    )
    spec = question_about('{app="a"}', limit=100)
    async with served(ingester) as (client, _):
        found = await client.select("t", spec.scan())
        fragment = found.fragments[0].restrict(Scope(np.ones(1, np.bool_), ALWAYS))
        partials = await asyncio.to_thread(
            fragment.evaluate, [fragment], spec, ReadStats()
        )

    assert sum(partial.matched for partial in partials) == 9
    assert len(outcome_of(spec, partials).data) == 9


async def test_only_rows_in_the_scope_are_evaluated():
    """Rows of other streams or time ranges are not counted."""
    ingester = FakeIngester()
    await ingester.push(group_of("t", batch_of(ROWS)))
    spec = question_about('count_over_time({app=~".+"}[60s])', step_ns=60 * S)
    async with served(ingester) as (client, _):
        found = await client.select("t", spec.scan())
        fragment = found.fragments[0]
        only_b = np.array([labels.get("app") == "b" for labels in fragment.streams])
        scope = Scope(only_b, ((0, 10 * S), (50 * S, 60 * S)))
        restricted = fragment.restrict(scope)
        partials = await asyncio.to_thread(
            restricted.evaluate, [restricted], spec, ReadStats()
        )
        rows = await asyncio.to_thread(
            restricted.read, spec.scan().columns, ReadStats()
        )

    assert outcome_of(spec, partials).rows_matched == 9 + 10
    assert len(rows) == 9 + 10
    assert fragment.restrict(Scope(np.zeros_like(only_b), ALWAYS)) is None


@pytest.mark.parametrize(
    ("spans", "bits"), [([], b"\xff"), ([(0, 1)], b""), ([(0, 1)], b"\xff\xff")]
)
def test_invalid_scope_is_rejected(spans, bits):
    with pytest.raises(CorruptData, match="scope"):
        scope_of(ScopeDesc(spans), memoryview(bits), range(3))


def grouped(fragments):
    tasks = [
        ScanTask(each, str(number), access=AccessPath.REMOTE)
        for number, each in enumerate(fragments)
    ]
    made = JoinCalls().apply(tasks, (), ReadStats())
    return [task.fragment for each in made for task in each]


async def test_many_fragments_are_evaluated_in_few_calls():
    ingester = FakeIngester()
    for n, row in enumerate(ROWS[:40]):
        await ingester.push(group_of("t", batch_of([row, ({"app": "c"}, n, "x")])))
    spec = question_about('count_over_time({app=~".+"}[60s])')
    async with served(ingester) as (client, _):
        found = await client.select("t", spec.scan())
        scope = Scope(np.ones(2, np.bool_), ALWAYS)
        fragments = [replace(fragment, scope=scope) for fragment in found.fragments]
        few = grouped(fragments)
        large = [
            replace(
                fragment,
                desc=msgspec.structs.replace(fragment.desc, rows_max=CALL_ROWS // 10),
            )
            for fragment in fragments
        ]
        sizes = [len(group.members) for group in grouped(large)]

    assert [len(group.members) for group in few] == [40]
    assert sizes == [10, 10, 10, 10]


async def test_slow_evaluation_sends_heartbeats():
    """Heartbeats keep the caller's idle timeout from ending a long call."""
    spec = question_about('{app="a"}')
    partial = leaf_of(spec).evaluator.map(batch_of(ROWS))
    outbox = Outbox(asyncio.get_running_loop(), heartbeat_s=0.001)

    heartbeat = await outbox.next()
    outbox.take(partial)
    outbox.end(asyncio.get_running_loop().create_future())

    assert decode_message(heartbeat, MapResponse)[0].partials == []
    assert await outbox.next() is None
    assert len(decode_message(outbox.cut({}), MapResponse)[0].partials) == 1


async def test_only_holder_of_entries_evaluates_them_instead_of_sending_them():
    ingester = FakeIngester()
    await ingester.push(group_of("t", batch_of(ROWS)))
    async with served(ingester) as (client, _):
        found = await client.select("t", question_about('{app="a"}').scan())

        assert {each.call_key for each in found.fragments} == {None}
        assert None not in {each.call_key for each in scoped(found.fragments)}
        assert len(scoped(found.fragments)) == len(found.fragments)


async def test_peer_with_another_plan_version_is_not_asked_to_evaluate_fragments():
    ingester = FakeIngester()
    await ingester.push(group_of("t", batch_of(ROWS)))
    async with served(ingester) as (client, _):
        found = await client.select("t", question_about('{app="a"}').scan())
        fragment = found.fragments[0]
        restricted = fragment.restrict(
            Scope(np.ones(len(fragment.streams), np.bool_), ALWAYS)
        )
        fragment.selection.header.evaluates = "other"

        assert restricted.call_key is None


@pytest.mark.parametrize(
    "values",
    [
        [],
        [1.0, 1.0, 1.0],
        [0.0, 255.0, 3.0],
        [0.0, 65_536.0, 3.0],
        [0.0, 2.0**32, 3.0],
        [0.5, 1.0, -0.0],
        [-0.0, 1.0, 2.0],
        [np.nan, np.inf, -np.inf],
    ],
)
def test_numbers_round_trip_exactly(values):
    """Values are exact whichever numeric type the encoder chooses for them."""
    field = np.array(values)
    series = np.arange(len(values))
    when = series * 2**33 - 5
    partial = (
        RangePartial([()] * len(values), SampleBlock(series, when, (field,)), 3),
    )
    headers, payload = encoded(partial)
    (found,) = decode_partials(MapResponse(headers), memoryview(b"".join(payload)), ())

    assert found[0].block.series.tolist() == series.tolist()
    assert found[0].block.when.tolist() == when.tolist()
    assert found[0].block.fields[0].tobytes() == field.tobytes()


@pytest.mark.parametrize("cut", [1, 8, 30])
def test_truncated_numbers_are_rejected(cut):
    series = np.arange(20)
    partial = (
        RangePartial([()] * 20, SampleBlock(series, series * 2**40, (series,)), 3),
    )
    headers, payload = encoded(partial)
    data = memoryview(b"".join(payload))[:-cut]

    with pytest.raises(CorruptData):
        decode_partials(MapResponse(headers), data, ())


def test_out_of_range_series_index_is_rejected():
    partial = (RangePartial([()], SampleBlock(np.array([1]), np.array([1]), ()), 1),)
    headers, payload = encoded(partial)

    with pytest.raises(CorruptData, match="series 1"):
        decode_partials(MapResponse(headers), memoryview(b"".join(payload)), ())


def test_leaf_spec_round_trips_through_json():
    spec = question_about(QUERIES[2], forward=True, interval_ns=5, instant=True)
    desc = leaf_desc_of(spec)
    decoded = msgspec.json.decode(msgspec.json.encode(desc), type=type(desc))

    assert leaf_spec_of(decoded) == spec
