"""An ingester's tails get each matching entry once, in order, in bounded queues."""

import asyncio

import pytest
from fakes.disks import FakeDisk
from fakes.ingesters import batch_of, following, group_of, group_of_all

from loki_py.errors import DurabilityFailed
from loki_py.ingester import tails as module
from loki_py.ingester.tails import Tails
from loki_py.model import entry_queue
from loki_py.model.labels import LabelSet
from loki_py.model.matchers import Matcher, MatchType
from loki_py.scan.digests import keys_of

A, B, C = (LabelSet.of({"app": name}) for name in "abc")
APP_A = (Matcher("app", MatchType.EQUAL, "a"),)
APP_NOT_A = (Matcher("app", MatchType.NOT_EQUAL, "a"),)


class TailBench:
    """The subscriptions to an ingester."""

    def __init__(self):
        self.tails = Tails()

    def tail(self, tenant):
        return self.tails.subscribe(tenant)

    def follow(self, *selectors):
        return following(self, *selectors)

    def publish(self, *rows, tenant="t"):
        """Publish rows, each given as (labels, timestamp, line)."""
        self.tails.publish(group_of(tenant, batch_from(*rows)))


def batch_from(*rows):
    return batch_of([(labels.as_dict, at, line) for labels, at, line in rows])


async def rows_of(tail, *known):
    polled = await asyncio.wait_for(tail.poll(*known), 30)
    return [
        (batch.streams[stream], timestamp_ns, line)
        for batch in polled.batches
        for stream, timestamp_ns, line in zip(
            batch.stream.tolist(),
            batch.timestamp_ns.tolist(),
            batch.line.to_pylist(),
            strict=True,
        )
    ]


def is_idle(tail):
    return not tail._arrived.is_set()


async def test_matching_rows_come_in_order_of_arrival():
    bench = TailBench()
    tail = bench.follow(APP_A)

    bench.publish((A, 2, "two"), (B, 1, "other"), (A, 1, "one"))
    bench.publish((A, 3, "three"))

    assert await rows_of(tail) == [(A, 2, "two"), (A, 1, "one"), (A, 3, "three")]
    assert is_idle(tail)


async def test_tail_follows_a_stream_that_existed_before_the_tail_started():
    bench = TailBench()
    first = bench.follow(APP_NOT_A)
    bench.publish((A, 1, "one"), (B, 2, "two"))

    second = bench.follow(APP_A)
    bench.publish((A, 3, "three"))

    assert await rows_of(second) == [(A, 3, "three")]
    assert await rows_of(first) == [(B, 2, "two")]


async def test_selectors_change_without_a_gap_or_a_repetition():
    bench, only_c = TailBench(), (Matcher("app", MatchType.REGEXP, "c|d"),)
    tail = bench.follow(APP_A)

    for at, selectors in enumerate(([APP_A, only_c], [APP_NOT_A, only_c], [APP_A], [])):
        bench.publish((A, at, ""), (B, at, ""), (C, at, ""))
        tail.follow(selectors)

    found = [(labels, at) for labels, at, _ in await rows_of(tail)]
    assert found == [(A, 0), (A, 1), (C, 1), (B, 2), (C, 2), (A, 3)]


async def test_entries_that_the_reader_knows_are_left_out():
    bench = TailBench()
    tail = bench.follow(APP_A)
    bench.publish((A, 1, "known"), (A, 1, "new"))

    known = keys_of(batch_from((B, 1, "new"), (A, 1, "known")))

    assert await rows_of(tail, known) == [(A, 1, "new")]


@pytest.mark.parametrize(
    ("matchers", "streams"),
    [
        ([("app", "=", "a")], "a"),
        ([("app", "!=", "a")], "bc"),
        ([("app", "!~", "a|b")], "c"),
        ([("other", "=~", "x|")], "abc"),
        ([("app", "=~", "a|b"), ("app", "=", "b")], "b"),
        ([("app", "=", "a"), ("other", "=", "")], "a"),
        ([("app", "=", "a"), ("other", "=", "x")], ""),
        ([("other", "=", "")], "abc"),
    ],
)
async def test_tail_gets_the_matching_streams_for_every_kind_of_selector(
    matchers, streams
):
    """This holds whether the tail starts before or after the streams exist."""
    bench = TailBench()
    selector = [Matcher(name, MatchType(op), value) for name, op, value in matchers]
    early = bench.follow(selector)
    bench.publish((A, 1, "a"), (B, 1, "b"), (C, 1, "c"))
    late = bench.follow(selector[::-1])
    bench.publish((A, 2, "a"), (B, 2, "b"), (C, 2, "c"))

    for tail, times in ((early, 2), (late, 1)):
        if streams:
            lines = [line for *_, line in await rows_of(tail)]
            assert lines == list(streams) * times
        assert is_idle(tail)


async def test_other_tenants_entries_are_not_seen():
    bench = TailBench()
    tail = bench.follow(APP_A)

    bench.publish((A, 1, "one"), tenant="other")

    assert is_idle(tail)


async def test_only_the_tenants_own_part_of_a_group_is_seen():
    bench = TailBench()
    tail = bench.follow(APP_A)
    others = batch_from((B, 1, "other"), (A, 1, "other"))

    for at in (2, 3):
        own = batch_from((C, at, "c"), (A, at, "own"))
        bench.tails.publish(group_of_all(s=others, t=own, u=others))

    assert await rows_of(tail) == [(A, 2, "own"), (A, 3, "own")]


async def test_closing_a_tail_frees_its_memory_and_does_not_affect_other_tails():
    bench = TailBench()
    closed, same, other = (
        bench.follow(APP_A),
        bench.follow(APP_A),
        bench.follow(APP_NOT_A),
    )
    bench.publish((A, 1, "one"), (B, 1, "one"))

    closed.close()
    closed.close()
    same.close()
    bench.publish((A, 2, "two"), (B, 2, "two"))

    assert await rows_of(other) == [(B, 1, "one"), (B, 2, "two")]
    other.close()
    assert not bench.tails._queues
    assert bench.tails.queued_bytes == 0


async def test_entries_are_dropped_and_counted_when_a_tails_queue_is_full(monkeypatch):
    """Entries that a slow reader misses are counted; the push does not block."""
    monkeypatch.setattr(module, "QUEUE_BYTES_MAX", 100)
    monkeypatch.setattr(module, "NOTED_BYTES_MAX", 0)
    monkeypatch.setattr(entry_queue, "DROPPED_ROWS_MAX", 3)
    bench = TailBench()
    tail = bench.follow(APP_A)

    bench.publish((A, 1, "x" * 60))
    bench.publish((A, 2, "y" * 60), (A, 3, "z"))
    bench.publish((A, 4, "y" * 60), (A, 5, "z"))
    polled = await tail.poll()

    assert [len(batch) for batch in polled.batches] == [1]
    assert polled.dropped_count == 4
    assert [t for b in polled.dropped for t in b.timestamp_ns.tolist()] == [2, 3, 4]
    bench.publish((A, 6, "z"))
    assert await rows_of(tail) == [(A, 6, "z")]


@pytest.mark.parametrize("limit", ["QUEUE_BYTES_MAX", "QUEUES_BYTES_MAX"])
@pytest.mark.parametrize("busy", [APP_NOT_A, (Matcher("app", MatchType.REGEXP, ".+"),)])
async def test_busy_selector_takes_no_room_from_a_quiet_one(monkeypatch, limit, busy):
    monkeypatch.setattr(module, limit, 10_000)
    monkeypatch.setattr(module, "NOTED_BYTES_MAX", 0)
    bench = TailBench()
    beside, alone = bench.follow(APP_A, busy), bench.follow(APP_A)

    for at in range(30):
        bench.publish((B, at, "x" * 3_000), (A, at, "quiet"))

    assert bench.tails.queued_bytes < 20_000
    for tail in (beside, alone):
        assert [at for s, at, _ in await rows_of(tail) if s == A] == [*range(30)]


async def test_dropped_entries_are_listed_for_each_selector(monkeypatch):
    monkeypatch.setattr(module, "QUEUE_BYTES_MAX", 1)
    monkeypatch.setattr(module, "NOTED_BYTES_MAX", 0)
    monkeypatch.setattr(entry_queue, "DROPPED_ROWS_MAX", 2)
    bench = TailBench()
    tail = bench.follow(APP_A, APP_NOT_A)

    for at, labels in enumerate([B] * 5 + [A] * 2):
        bench.publish((labels, at, "x"))

    polled = await tail.poll()
    assert polled.dropped_count == 5
    assert [t for b in polled.dropped for t in b.timestamp_ns.tolist()] == [1, 2, 6]


async def test_empty_queue_accepts_a_batch_larger_than_its_limit(monkeypatch):
    monkeypatch.setattr(module, "QUEUE_BYTES_MAX", 10)
    bench = TailBench()
    tail = bench.follow(APP_A)

    bench.publish((A, 1, "x" * 60))

    assert await rows_of(tail) == [(A, 1, "x" * 60)]


async def test_tail_can_be_read_again_after_a_wait_timed_out():
    bench = TailBench()
    tail = bench.follow(APP_A)
    with pytest.raises(TimeoutError):
        await asyncio.wait_for(tail.poll(), 0.001)

    bench.publish((A, 1, "one"))

    assert await rows_of(tail) == [(A, 1, "one")]


async def test_tails_get_only_durable_entries(tmp_path):
    """An entry is published after its fsync, and never if the fsync fails."""
    from fakes.ingester_rig import IngesterRig as IngesterCell

    bench = IngesterCell(tmp_path)
    disk = FakeDisk()
    bench.disk = disk.calls
    async with bench.ingester() as ingester:
        tail = following(ingester, APP_A)
        await ingester.push(group_of("t", bench.batch((0, 0, "kept"), (1, 0, "other"))))
        received = await rows_of(tail)
        disk.sync_error = OSError("disk is gone")
        with pytest.raises(DurabilityFailed):
            await ingester.push(group_of("t", bench.batch((0, 1, "lost"))))

        assert [line for *_, line in received] == ["kept"]
        assert is_idle(tail)
