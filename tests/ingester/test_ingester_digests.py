"""An ingester's range digests cover exactly the selected entries, in heads or files."""

import contextlib
from dataclasses import replace
from types import SimpleNamespace

import pytest
from fakes.ingesters import batch_of, group_of
from fakes.memory_store import MemoryStore
from prometheus_client import CollectorRegistry

from loki_py.base.runtime import lru
from loki_py.base.runtime.clock import ManualClock
from loki_py.config.limits import Limits, StaticOverrides
from loki_py.config.schema import Config
from loki_py.ingester import range_digests as module
from loki_py.ingester.metrics import IngesterMetrics
from loki_py.ingester.service import Ingester, IngesterSettings
from loki_py.model.matchers import Matcher, MatchType
from loki_py.scan.range_digests import DIGESTS_MAX, SHIFT_MIN, range_digests_of
from loki_py.scan.spec import Scan

CLOCK = ManualClock()
A, B = {"app": "a"}, {"app": "b"}
ROWS = [
    (labels, CLOCK.time_ns + n * 10**9, f"{n}") for n in range(40) for labels in (A, B)
]
ALL = Scan((Matcher("app", MatchType.REGEXP, ".+"),), 0, 2**62)


@contextlib.asynccontextmanager
async def started(folder):
    settings = IngesterSettings(
        "i-0", Config().ingester, folder / "wal", folder / "blocks", folder / "flush"
    )
    ingester = Ingester(
        settings,
        store=MemoryStore(),
        overrides=StaticOverrides(Limits()),
        clock=CLOCK,
        metrics=IngesterMetrics(CollectorRegistry()),
    )
    await ingester.start()
    try:
        yield ingester
    finally:
        await ingester.stop()


async def select_digests(ingester, scan=ALL):
    return digests_in(await ingester.select("t", scan))


def digests_in(selection):
    """Return the digests as (labels, slice, count, total), sorted."""
    return listed(selection.range_digests(DIGESTS_MAX), selection.streams)


def listed(digests, streams):
    rows = zip(digests.stream, digests.slice, digests.count, digests.total, strict=True)
    return sorted((streams[s].text, int(k), int(n), int(t)) for s, k, n, t in rows)


def expected_digests(rows):
    batch = batch_of(rows)
    return listed(range_digests_of(batch), batch.streams)


async def test_digests_of_heads_and_files_are_equal(tmp_path, monkeypatch):
    """Replicas that were sealed at different times compare equal."""
    monkeypatch.setattr(module, "ROWS_PER_DIGEST", 1)
    async with started(tmp_path) as ingester:
        await ingester.push(group_of("t", batch_of(ROWS[:30])))
        await ingester.push(group_of("t", batch_of(ROWS[30:])))
        in_head = await select_digests(ingester)
    async with started(tmp_path) as ingester:
        in_file = await select_digests(ingester)
        again = await select_digests(ingester)

    assert in_head == in_file == again == expected_digests(ROWS)


async def test_digests_reflect_the_time_of_the_selection(tmp_path):
    """A selection's digests exclude entries pushed later, and count no entry twice."""
    async with started(tmp_path) as ingester:
        await ingester.push(group_of("t", batch_of(ROWS[:10])))
        early = await ingester.select("t", ALL)
        await ingester.push(group_of("t", batch_of(ROWS[10:])))
        late = await ingester.select("t", ALL)

        assert digests_in(late) == expected_digests(ROWS)
        assert digests_in(early) == expected_digests(ROWS[:10])
        assert digests_in(late) == expected_digests(ROWS)


async def test_arrivals_are_the_latest_selected_entries_in_order(tmp_path, monkeypatch):
    monkeypatch.setattr(module, "ARRIVALS_MAX", 3)
    rows = [row for row in ROWS[::-1] if row[0] == B]
    async with started(tmp_path) as ingester:
        for row in ROWS[::-1]:
            await ingester.push(group_of("t", batch_of([row])))
            scan = replace(ALL, matchers=(Matcher("app", MatchType.EQUAL, "b"),))
            found = await ingester.select("t", scan)
            assert not found.arrivals()  # the event loop must not hash a head for them
            digests_in(found)

    arrivals = found.arrivals()
    assert arrivals.stream.tolist() == [0, 0, 0]
    assert arrivals.total.tolist() == [
        expected_digests([row])[0][3] for row in rows[-3:]
    ]


async def test_digests_count_as_cached_until_many_rows_are_new(tmp_path, monkeypatch):
    """`are_digests_cached` means that digests can be returned on the event loop.

    It is False if there are more than INLINE_DIGESTS_MAX, even if they are cached.
    """
    is_cached = []
    monkeypatch.setattr(module, "INLINE_ROWS_MAX", 1)

    async def record_cache_state(ingester):
        is_cached.append((await ingester.select("t", ALL)).are_digests_cached)
        await select_digests(ingester)
        is_cached.append((await ingester.select("t", ALL)).are_digests_cached)

    async with started(tmp_path) as ingester:
        await ingester.push(group_of("t", batch_of(ROWS[:30])))
        await record_cache_state(ingester)
        await ingester.push(group_of("t", batch_of(ROWS[30:])))
        await record_cache_state(ingester)
    async with started(tmp_path) as ingester:
        await record_cache_state(ingester)
        monkeypatch.setattr(module, "INLINE_DIGESTS_MAX", 1)
        await record_cache_state(ingester)

    assert is_cached == [False, True, False, True, False, True, False, False]


async def test_earlier_snapshot_hashes_only_the_rows_after_a_cached_state(
    tmp_path, monkeypatch
):
    async with started(tmp_path) as ingester:
        await ingester.push(group_of("t", batch_of(ROWS[:10])))
        await select_digests(ingester)
        await ingester.push(group_of("t", batch_of(ROWS[10:12])))
        early = await ingester.select("t", ALL)
        await ingester.push(group_of("t", batch_of(ROWS[12:])))
        await select_digests(ingester)
        hashed, digests_of = [], module.entry_digests_of
        monkeypatch.setattr(
            module, "entry_digests_of", lambda b: hashed.append(len(b)) or digests_of(b)
        )

        assert digests_in(early) == expected_digests(ROWS[:12])
        assert hashed == [2]


async def test_empty_head_does_not_invalidate_cached_digests(tmp_path):
    async with started(tmp_path) as ingester:
        await ingester.push(group_of("t", batch_of(ROWS)))
        await ingester.flush()
        await select_digests(ingester)
        await ingester.push(group_of("other", batch_of(ROWS)))

        assert (await ingester.select("t", ALL)).are_digests_cached


async def test_block_file_with_few_rows_uses_longer_time_slices_for_digests(tmp_path):
    """Cached digests stay small relative to the rows, and have the same sums."""
    async with started(tmp_path) as ingester:
        await ingester.push(group_of("t", batch_of(ROWS)))
    async with started(tmp_path) as ingester:
        selection = await ingester.select("t", ALL)
        digests = selection.range_digests(DIGESTS_MAX)

    whole = range_digests_of(batch_of(ROWS)).coarser(digests.shift)
    assert len(digests) <= len(ROWS) // module.ROWS_PER_DIGEST
    assert listed(digests, selection.streams) == listed(whole, batch_of(ROWS).streams)


@pytest.mark.parametrize("few_max", [0, 64])
async def test_only_streams_of_the_scan_have_digests(tmp_path, monkeypatch, few_max):
    monkeypatch.setattr(module, "FEW_STREAMS_MAX", few_max)
    monkeypatch.setattr(module, "ROWS_PER_DIGEST", 1)
    async with started(tmp_path) as ingester:
        await ingester.push(group_of("t", batch_of(ROWS)))
        only_b = replace(ALL, matchers=(Matcher("app", MatchType.EQUAL, "b"),))
        in_head = await select_digests(ingester, only_b)
    async with started(tmp_path) as ingester:
        in_file = await select_digests(ingester, only_b)

    assert in_head == in_file == expected_digests([row for row in ROWS if row[0] == B])


async def test_only_time_slices_that_overlap_the_scan_have_digests(tmp_path):
    """A slice that the scan partly covers is counted whole, as on every replica."""
    async with started(tmp_path) as ingester:
        await ingester.push(group_of("t", batch_of(ROWS)))
        middle_ns = ROWS[40][1]
        found = await select_digests(ingester, replace(ALL, end_ns=middle_ns))

    last = (middle_ns - 1) >> 33
    assert found == expected_digests([row for row in ROWS if row[1] >> 33 <= last])


async def test_damaged_block_yields_no_digests(tmp_path):
    """Unreadable data must not be considered equal to another replica's."""
    async with started(tmp_path) as ingester:
        await ingester.push(
            group_of("t", batch_of([(A, CLOCK.time_ns, "a needle in the hay")]))
        )
    path = next((tmp_path / "blocks").glob("*.blocks"))
    path.write_bytes(path.read_bytes().replace(b"needle", b"noodle"))
    async with started(tmp_path) as ingester:
        found = await ingester.select("t", ALL)

        assert found.range_digests(DIGESTS_MAX) is None


async def test_uncached_digests_are_recomputed(tmp_path, monkeypatch):
    monkeypatch.setattr(module, "CACHED_DIGESTS_MAX", 1)
    async with started(tmp_path) as ingester:
        await ingester.push(group_of("t", batch_of(ROWS)))

        assert (
            await select_digests(ingester)
            == await select_digests(ingester)
            == expected_digests(ROWS)
        )


async def test_cached_digests_stay_correct_for_other_streams_times_and_new_files(
    tmp_path, monkeypatch
):
    monkeypatch.setattr(module, "ROWS_PER_DIGEST", 1)
    a, b = (replace(ALL, matchers=(Matcher("app", MatchType.EQUAL, v),)) for v in "ab")
    edge_ns = ROWS[30][1] >> SHIFT_MIN << SHIFT_MIN
    async with started(tmp_path) as ingester:
        for count in (40, 80):
            await ingester.push(group_of("t", batch_of(ROWS[count - 40 : count])))
            await ingester.flush()
            late = [row for row in ROWS[:count:2] if row[1] >= edge_ns]

            assert await select_digests(
                ingester, replace(a, start_ns=edge_ns)
            ) == expected_digests(late)
            assert await select_digests(ingester, a) == expected_digests(ROWS[:count:2])
            assert await select_digests(ingester, b) == expected_digests(
                ROWS[1:count:2]
            )


async def test_digests_of_idle_heads_leave_the_cache(tmp_path, monkeypatch):
    time = SimpleNamespace(monotonic=lambda: 0)
    monkeypatch.setattr(lru, "time", time)
    async with started(tmp_path) as ingester:
        await ingester.push(group_of("t", batch_of(ROWS[:30])))
        await select_digests(ingester)
        await ingester.flush()

        time.monotonic = lambda: module.HEAD_IDLE_S_MAX + 1
        await ingester.push(group_of("t", batch_of(ROWS[30:])))
        await select_digests(ingester)

        assert [[*states] for states in ingester._digests._heads.values()] == [[50]]
