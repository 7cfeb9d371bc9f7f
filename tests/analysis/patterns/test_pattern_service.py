"""The pattern service: counting, sampling under load, storing, querying, eviction."""

import asyncio

import pytest
from fakes.entry_batches import batch_of
from fakes.ingesters import group_of_all
from fakes.memory_store import MemoryStore
from fakes.rigs.patterns import ANY, Patterns, Refusing, S, lines

from loki_py.analysis.patterns import service as service_module
from loki_py.analysis.patterns import table as table_module
from loki_py.analysis.patterns.service import LINES_BURST
from loki_py.analysis.patterns.table import PatternTable
from loki_py.errors import RequestRejected, Unavailable
from loki_py.model.labels import LabelSet
from loki_py.model.matchers import Matcher, MatchType
from loki_py.model.pattern_rows import SPAN_NS

API = LabelSet.of({"app": "api"})


def found(rows, **options):
    """Push rows and return [(pattern, level, samples)] of the tenant."""

    async def run():
        patterns = Patterns()
        await patterns.push(rows)
        shown, _ = await patterns.found(**options)
        await patterns.stop()
        return shown

    return asyncio.run(run())


def test_lines_are_counted_by_pattern_level_and_ten_second_interval():
    rows = [*lines(25), *lines(1, level="warn")]

    assert found(rows) == [
        ("request <_> took 5ms", "info", [(0, 10), (10 * S, 10), (20 * S, 5)]),
        ("request 0 took 5ms", "warn", [(0, 1)]),
    ]
    assert found(rows, step_ns=60 * S)[0][2] == [(0, 25)]


def test_other_tenants_and_unmatched_streams_are_excluded():
    assert found(lines(2), tenant="other") == []
    nope = (Matcher("app", MatchType.EQUAL, "web"),)
    assert found(lines(2), matchers=nope) == []


def test_counts_sampled_under_load_are_scaled_up_to_all_lines():
    rows = [
        ({"app": "api"}, 0, f"request {n} took 5ms") for n in range(3 * LINES_BURST)
    ]

    [(_, _, [(_, count)])] = found(rows)

    assert count == pytest.approx(3 * LINES_BURST)


def test_counts_of_the_same_pattern_in_different_streams_are_added_up():
    rows = [*lines(20), *lines(20, labels=("app", "web"))]

    [(pattern, _, samples)] = found(rows)

    assert pattern == "request <_> took 5ms"
    assert samples == [(0, 20), (10 * S, 20)]


def test_idle_patterns_are_evicted_and_memory_is_bounded(monkeypatch):
    monkeypatch.setattr(table_module, "CLUSTERS_MAX", 2)
    table = PatternTable()
    for number in range(4):
        words = f"alpha beta gamma {'x' * (number + 1)}"
        key = ("t", API, str(number))
        table.add(key, [words], [0], weight=1, now_ns=number * 60 * S)

    assert (len(table), table.samples_count) == (2, 2)
    table.forget(now_ns=table_module.RETAINED_NS + 180 * S)
    assert (len(table), table.samples_count) == (1, 1)
    table.forget(now_ns=table_module.RETAINED_NS + 1_000 * S)
    assert (len(table), table.samples_count) == (0, 0)


def test_idle_stream_is_forgotten_once_its_counts_are_taken():
    """A stream that still logs keeps its rare patterns."""
    table, later_ns = PatternTable(), table_module.IDLE_NS + S
    for level in ("gone", "busy"):
        table.add(("t", API, level), ["a rare line of text"], [0], weight=1, now_ns=0)
    table.add(("t", API, "busy"), ["a=1 b=2 c=3"], [0], weight=1, now_ns=later_ns)

    table.forget(now_ns=later_ns)
    assert len(table.take()["t"]) == len(table) == 3
    table.forget(now_ns=later_ns)
    assert len(table) == 2


def test_lines_that_need_a_new_count_in_a_full_pattern_table_are_not_counted(
    monkeypatch,
):
    monkeypatch.setattr(table_module, "SAMPLES_MAX", 2)
    table = PatternTable()
    table.add(
        ("t", API, ""),
        ["one two three four"] * 5,
        [at * SPAN_NS for at in (0, 1, 2, 3, 0)],
        weight=1,
        now_ns=0,
    )

    assert table.rows("t", (), start_ns=0, end_ns=S**2)["lines"].to_pylist() == [2, 1]
    assert table.uncounted == 2


async def test_counting_continues_after_persist_without_double_counting():
    """Stored counts leave memory, but the pattern is still known."""
    patterns = Patterns()
    await patterns.push(lines(20))
    await patterns.service.persist()
    assert len(list(patterns.objects.list(""))) == 1
    await patterns.push([({"app": "api"}, 20 * S, "request 20 took 5ms")])
    unstored = await patterns.service.patterns("t", ANY, start_ns=0, end_ns=1_000 * S)

    assert unstored.rows["lines"].to_pylist() == [1]
    shown, missing = await patterns.found(step_ns=100 * S)
    assert ("request <_> took 5ms", "info", [(0, 20)]) in shown
    assert sum(n for _, _, samples in shown for _, n in samples) == 21
    assert missing == ()
    await patterns.stop()


async def test_another_process_reads_stored_counts():
    first = Patterns()
    await first.push(lines(20))
    await first.service.persist()
    await first.stop()
    second = Patterns(first.objects)
    nope = (Matcher("app", MatchType.EQUAL, "web"),)

    assert (await second.found(step_ns=60 * S))[0] == [
        ("request <_> took 5ms", "info", [(0, 20)])
    ]
    assert (await second.found(end_ns=10 * S))[0][0][2] == [(0, 10)]
    assert (await second.found(tenant="other"))[0] == []
    assert (await second.found(matchers=nope))[0] == []
    await second.stop()


async def test_stop_persists_pending_counts():
    patterns = Patterns()
    await patterns.service.start()
    await patterns.push(lines(3))
    await patterns.stop()

    assert len(list(patterns.objects.list("t/patterns/1970-01-01/"))) == 1


async def test_each_day_has_files_of_its_own():
    patterns = Patterns()
    day_s = 86_400
    await patterns.push(
        [({"app": "api"}, at * S, "a line like this") for at in (0, day_s, day_s + 1)]
    )
    await patterns.service.persist()

    keys = [key.split("/")[2] for key in patterns.objects.list("t/patterns/")]
    assert keys == ["1970-01-01", "1970-01-02"]
    shown, _ = await patterns.found(end_ns=3 * day_s * S, step_ns=day_s * S)
    assert shown == [("a line like this", "", [(0, 1), (day_s * S, 2)])]
    await patterns.stop()


async def test_counts_stay_queryable_while_the_store_is_unavailable():
    """The counts are buffered, and persisted once the store accepts writes again."""
    patterns = Patterns(Refusing())
    await patterns.push(lines(3))
    with pytest.raises(Unavailable):
        await patterns.service.persist()
    unstored = (await patterns.found(step_ns=60 * S))[0]
    patterns.objects.refuses = False
    await patterns.service.persist()

    assert unstored[0][2] == [(0, 3)]
    assert (await patterns.found(step_ns=60 * S))[0] == unstored
    assert patterns.service._waiting == {}
    await patterns.stop()


async def test_buffered_counts_are_bounded_during_a_store_outage(monkeypatch):
    """The oldest counts are dropped to bound memory."""
    monkeypatch.setattr(service_module, "ROWS_WAITING_MAX", 5)
    patterns = Patterns(Refusing())
    for first_s in (0, 100, 200):
        await patterns.push(
            [({"app": "api"}, (first_s + n * 10) * S, "a b c d") for n in range(2)]
        )
        with pytest.raises(Unavailable):
            await patterns.service.persist()

    [(_, _, samples)], _ = await patterns.found()
    assert [at // S for at, _ in samples] == [100, 110, 200, 210]
    await patterns.stop()


async def test_tenants_have_files_of_their_own():
    patterns = Patterns()
    tenants = [f"t{number}" for number in range(20)]
    patterns.service.offer(group_of_all(**dict.fromkeys(tenants, batch_of(lines(1)))))
    await patterns.service.persist()

    keys = sorted(patterns.objects.list(""))
    assert [key.split("/")[0] for key in keys] == sorted(tenants)
    await patterns.stop()


async def test_file_stored_during_a_query_counts_once():
    """An instance reports which files its response already includes."""
    patterns = Patterns()
    await patterns.push(lines(3))
    service = patterns.service
    for key, file in await service._on_thread(service._take_counts):
        patterns.store.write(key, file)  # the service does not know of this write yet

    assert (await patterns.found(step_ns=60 * S))[0][0][2] == [(0, 3)]
    await patterns.stop()


async def test_damaged_file_is_reported_and_the_rest_is_returned():
    patterns = Patterns()
    for _ in range(2):
        await patterns.push(lines(3))
        await patterns.service.persist()
    key = next(iter(patterns.objects.list("")))
    patterns.objects.delete(key)
    patterns.objects.put(key, b"PAR1 nonsense")
    shown, missing = await patterns.found(step_ns=60 * S)

    assert [samples for _, _, samples in shown] == [[(0, 3)]]
    assert [text.startswith(key) for text in missing] == [True]
    await patterns.stop()


async def test_query_over_too_many_days_is_refused():
    patterns = Patterns()
    with pytest.raises(RequestRejected, match="patterns of 1158 days were requested"):
        await patterns.found(end_ns=100_000_000 * S)
    await patterns.stop()


def test_push_succeeds_after_the_service_has_stopped():
    async def run():
        patterns = Patterns()
        await patterns.stop()
        await patterns.push(lines(3))
        return patterns.left_out

    assert asyncio.run(run()) == [3]


async def test_counts_of_a_killed_process_are_stored_after_restart():
    """Counts stay on the local disk until the object store has them."""
    killed = Patterns()
    await killed.push(lines(20))
    await killed.service.keep()
    await killed.service.keep()
    assert len(list(killed.disk.list(""))) == 1
    following = Patterns(killed.objects, disk=killed.disk)
    await following.service.start()
    wanted = [("request <_> took 5ms", "info", [(0, 20)])]

    assert (await following.found(step_ns=60 * S))[0] == wanted
    await following.service.persist()
    assert (await following.found(step_ns=60 * S))[0] == wanted
    assert list(following.disk.list("")) == []
    assert len(list(following.objects.list(""))) == 1
    await following.stop()
    await asyncio.to_thread(killed.service._pool.shutdown)


async def test_kill_right_after_upload_counts_nothing_twice():
    killed = Patterns()
    await killed.push(lines(20))
    files = dict(await killed.service._on_thread(killed.service._take_counts))
    await killed.service._keep(files)
    for key, file in files.items():
        killed.store.write(key, file)
    following = Patterns(killed.objects, disk=killed.disk)
    await following.service.start()
    await following.service.persist()

    assert (await following.found(step_ns=60 * S))[0][0][2] == [(0, 20)]
    await following.stop()
    await asyncio.to_thread(killed.service._pool.shutdown)


async def test_failing_local_disk_does_not_stop_counting():
    patterns = Patterns(disk=Refusing())
    await patterns.service.start()
    await patterns.push(lines(3))
    await patterns.service.keep()
    await patterns.service.persist()

    assert (await patterns.found(step_ns=60 * S))[0][0][2] == [(0, 3)]
    await patterns.stop()


async def test_damaged_counts_on_the_local_disk_are_dropped():
    disk = MemoryStore()
    disk.put("t/patterns/1970-01-01/x-i.parquet", b"PAR1 nonsense")
    patterns = Patterns(disk=disk)
    await patterns.service.start()

    assert (await patterns.found())[0] == []
    assert list(disk.list("")) == []
    await patterns.stop()


async def test_slow_lines_reduce_the_sampling_rate(monkeypatch):
    """After lines took more CPU time than their budget, later lines are skipped."""
    monkeypatch.setattr(service_module, "LINE_S", 1e-12)
    patterns = Patterns()
    await patterns.push(lines(10))
    await patterns.found()  # waits until the worker thread has processed the lines
    await patterns.push(lines(10))

    assert patterns.left_out == [10]
    await patterns.stop()
