"""The WAL: acknowledged appends are on disk, and failed ones never are."""

import asyncio
import errno

import pytest
from fakes.disks import FakeDisk
from fakes.entry_batches import batch_of
from fakes.ingesters import group_of

from loki_py.errors import DurabilityFailed, NotReady, Overloaded
from loki_py.ingester.wal.log import RECENT_NS, RETRY_NS_MIN, Log, LogSettings
from loki_py.ingester.wal.records import record_of
from loki_py.ingester.wal.replay import ReplayStats, replay
from loki_py.ingester.wal.segment_file import segment_numbers, segment_path
from loki_py.model.group_batch import GroupBatch
from loki_py.model.segment_refs import SegmentRef

IO_ERROR = OSError(errno.EIO, "Input/output error")


def lines_on_disk(folder):
    """Return {segment: lines} that a restart would find."""
    found, lines = {}, []
    for record in replay(folder, ReplayStats()):
        if isinstance(record, GroupBatch):
            lines += record.rows.entries().line.to_pylist()
        elif isinstance(record, SegmentRef) and lines:
            found[record.number], lines = lines, []
    return found


class Clock:
    now_ns = 1_000_000_000

    def __call__(self):
        return self.now_ns


class LogBench:
    """A log on a fake disk, with helpers for the tests."""

    def __init__(self, folder, **settings):
        self.folder = folder
        self.disk = FakeDisk()
        self.clock = Clock()
        self.log = Log(
            folder,
            LogSettings("ingester-0", **settings),
            disk=self.disk.calls,
            monotonic_ns=self.clock,
        )

    def append(self, line):
        batch = batch_of([({"app": "a"}, 1, line)])
        return self.log.append(record_of(group_of("t", batch)))

    async def append_while_syncing(self, *lines):
        """Append "first", then queue `lines` during its sync; return all appends."""
        self.disk.gate.clear()
        self.disk.sync_began.clear()
        appends = [self.append("first")]
        await asyncio.to_thread(self.disk.sync_began.wait)
        return [*appends, *map(self.append, lines)]


@pytest.fixture
async def bench(tmp_path):
    bench = LogBench(tmp_path / "wal")
    bench.log.start()
    yield bench
    bench.disk.gate.set()
    bench.disk.sync_error = bench.disk.write_error = None
    await bench.log.stop()


async def test_acknowledged_lines_are_on_disk_in_order(bench):
    for line in ("a", "b", "c"):
        await bench.append(line)

    assert lines_on_disk(bench.folder) == {1: ["a", "b", "c"]}


async def test_nothing_is_acknowledged_before_its_sync(bench):
    await bench.append("opens the segment")
    (append,) = await bench.append_while_syncing()
    await asyncio.sleep(0)
    assert not append.done()

    bench.disk.gate.set()
    await append


async def test_one_sync_covers_all_waiting_appends(bench):
    await bench.append("opens the segment")
    before = bench.disk.syncs
    appends = await bench.append_while_syncing(*map(str, range(100)))
    bench.disk.gate.set()
    await asyncio.gather(*appends)

    assert bench.disk.syncs == before + 2
    assert bench.log.stats.records == 102
    assert bench.log.stats.groups == 3


async def test_failed_sync_is_never_acknowledged(bench):
    """Both the lines being synced and the lines queued behind them fail."""
    await bench.append("kept")
    appends = await bench.append_while_syncing("x", "y")
    bench.disk.sync_error = IO_ERROR
    bench.disk.gate.set()
    outcomes = await asyncio.gather(*appends, return_exceptions=True)

    assert [type(outcome) for outcome in outcomes] == [DurabilityFailed] * 3
    assert "Input/output error" in str(outcomes[0])
    assert bench.log.unavailable == str(outcomes[0])
    assert lines_on_disk(bench.folder) == {1: ["kept"]}


async def test_failure_is_reported_only_for_a_while_without_further_appends(bench):
    bench.disk.sync_error = IO_ERROR
    with pytest.raises(DurabilityFailed):
        await bench.append("lost")
    assert "Input/output error" in bench.log.recent_failure

    bench.clock.now_ns += RETRY_NS_MIN + RECENT_NS

    assert bench.log.recent_failure == ""


async def test_after_a_failure_the_segment_is_never_used_again(bench):
    await bench.append("kept")
    bench.disk.sync_error = IO_ERROR
    with pytest.raises(DurabilityFailed):
        await bench.append("lost")
    size = segment_path(bench.folder, 1).stat().st_size
    assert bench.log.segment == 2

    bench.disk.sync_error = None
    bench.clock.now_ns += RETRY_NS_MIN
    await bench.append("new")

    assert segment_path(bench.folder, 1).stat().st_size == size
    assert lines_on_disk(bench.folder) == {1: ["kept"], 2: ["new"]}
    assert bench.log.unavailable == ""
    assert bench.log.stats.segments_abandoned == 1


async def test_partly_written_append_is_truncated_from_the_segment(bench):
    await bench.append("kept")
    bench.disk.taken_max = 30
    bench.disk.fill_up()
    with pytest.raises(DurabilityFailed, match="No space left"):
        await bench.append("x" * 100)

    stats = ReplayStats()
    assert len(list(replay(bench.folder, stats))) == 2  # one record and a SegmentRef
    assert (stats.torn_bytes, stats.quarantined) == (0, 0)


async def test_short_writes_are_continued(bench):
    bench.disk.taken_max = 100
    await bench.append("x" * 1000)

    assert lines_on_disk(bench.folder) == {1: ["x" * 1000]}


async def test_disk_that_writes_zero_bytes_fails_instead_of_hanging(bench):
    await bench.append("kept")
    bench.disk.taken_max = 0
    with pytest.raises(DurabilityFailed, match=r"accepted only 0 of \d+ bytes"):
        await bench.append("lost")


async def test_full_disk_leaves_no_file_behind_and_recovers(bench):
    bench.disk.fill_up()
    for wait_ns in (0, RETRY_NS_MIN, 2 * RETRY_NS_MIN):
        bench.clock.now_ns += wait_ns
        with pytest.raises(DurabilityFailed, match="No space left"):
            await bench.append("lost")
        assert list(bench.folder.glob("[!.]*")) == []
    bench.disk.make_room()
    bench.clock.now_ns += 4 * RETRY_NS_MIN
    bench.log.check()
    await bench.append("kept")

    assert lines_on_disk(bench.folder) == {4: ["kept"]}


async def test_failed_disk_is_retried_with_backoff(bench):
    """Each failure doubles the time in which pushes are rejected without a write."""
    bench.disk.fill_up()
    with pytest.raises(DurabilityFailed):
        await bench.append("lost")
    writes = bench.disk.writes
    for backoff_ns in (RETRY_NS_MIN, 2 * RETRY_NS_MIN):
        bench.clock.now_ns += backoff_ns - 1
        with pytest.raises(DurabilityFailed, match="No space left"):
            bench.log.check()
        with pytest.raises(DurabilityFailed, match="No space left"):
            await bench.append("lost")
        assert bench.disk.writes == writes

        bench.clock.now_ns += 1
        bench.log.check()
        with pytest.raises(DurabilityFailed):
            await bench.append("lost")
        assert bench.disk.writes == writes + 1
        writes += 1


async def test_rotate_separates_earlier_appends_from_later_ones(bench):
    appends = await bench.append_while_syncing("before")
    [first] = bench.log.rotate()
    appends.append(bench.append("between"))
    [second] = bench.log.rotate()
    appends.append(bench.append("after"))
    bench.disk.gate.set()
    await asyncio.gather(*appends)

    assert lines_on_disk(bench.folder) == {
        1: ["first", "before"],
        2: ["between"],
        3: ["after"],
    }
    assert segment_numbers(bench.folder) == [1, 2, 3]
    ends = [r for r in replay(bench.folder, ReplayStats()) if isinstance(r, SegmentRef)]
    assert ends[:2] == [first, second]


async def test_failure_in_an_old_segment_also_fails_queued_appends(bench):
    await bench.append("kept")
    failing = await bench.append_while_syncing("same segment")
    bench.log.rotate()
    later = bench.append("next segment")
    bench.disk.sync_error = IO_ERROR
    bench.disk.gate.set()
    outcomes = await asyncio.gather(*failing, return_exceptions=True)
    assert [type(outcome) for outcome in outcomes] == [DurabilityFailed] * 2

    # The writer is backing off, so the next segment's lines fail with the same error.
    with pytest.raises(DurabilityFailed, match="Input/output"):
        await later
    assert bench.log.segment == 3


async def test_only_released_segments_are_deleted(bench):
    await bench.append("a")
    bench.log.release(bench.log.rotate())
    await bench.append("b")
    bench.log.release(bench.log.rotate())
    await bench.append("c")
    size = segment_path(bench.folder, 3).stat().st_size
    await asyncio.to_thread(bench.log.delete_released)

    assert segment_numbers(bench.folder) == [3]
    assert bench.log.size_bytes == size
    assert lines_on_disk(bench.folder) == {3: ["c"]}


async def test_segment_that_is_written_after_its_release_is_deleted_later(bench):
    appends = await bench.append_while_syncing("before")
    bench.log.rotate()
    appends.append(bench.append("late"))
    bench.log.release(bench.log.rotate())
    bench.log.delete_released()
    bench.disk.gate.set()
    await asyncio.gather(*appends)
    await bench.log.stop()

    bench.log.delete_released()

    assert lines_on_disk(bench.folder) == {1: ["first", "before"]}


async def test_different_file_with_the_name_of_a_released_segment_is_not_deleted(
    bench, tmp_path
):
    """A segment's file is replaced when a volume is mounted over the WAL folder."""
    other = LogBench(tmp_path / "volume")
    other.log.start()
    await other.append("other")
    await other.log.stop()
    await bench.append("a longer line")
    bench.log.release(bench.log.rotate())
    segment_path(other.folder, 1).replace(segment_path(bench.folder, 1))

    bench.log.delete_released()

    assert lines_on_disk(bench.folder) == {1: ["other"]}


async def test_log_starts_after_the_existing_segments(bench, tmp_path):
    await bench.append("old")
    await bench.log.stop()
    again = LogBench(tmp_path / "wal")
    again.log.start()
    await again.append("new")
    await again.log.stop()

    assert lines_on_disk(again.folder) == {1: ["old"], 2: ["new"]}


async def test_first_segment_number_can_be_set(tmp_path):
    bench = LogBench(tmp_path)
    bench.log.start(segment_min=41)
    assert bench.log.segment == 41
    await bench.log.stop()


async def test_log_reports_overload_when_its_queue_exceeds_the_size_limit(tmp_path):
    bench = LogBench(tmp_path, queue_bytes_max=2000)
    bench.log.start()
    appends = await bench.append_while_syncing("x" * 500)
    bench.log.check()
    appends.append(bench.append("y" * 500))
    with pytest.raises(Overloaded, match="limit is 2000"):
        bench.log.check()
    bench.disk.gate.set()
    await asyncio.gather(*appends)
    await bench.log.stop()

    assert bench.log._queued_bytes == 0


async def test_stop_writes_queued_appends_and_then_rejects_new_ones(bench):
    appends = await bench.append_while_syncing("queued")
    stopping = asyncio.create_task(bench.log.stop())
    await asyncio.sleep(0)
    bench.disk.gate.set()
    await stopping
    await asyncio.gather(*appends)

    assert lines_on_disk(bench.folder) == {1: ["first", "queued"]}
    with pytest.raises(NotReady):
        bench.log.check()
    with pytest.raises(NotReady):
        await bench.append("late")


async def test_waiter_that_was_cancelled_does_not_disturb_the_others(bench):
    appends = await bench.append_while_syncing("cancelled", "other")
    appends[1].cancel()
    bench.disk.gate.set()
    await asyncio.gather(appends[0], appends[2])

    assert appends[1].cancelled()


@pytest.mark.filterwarnings("ignore::pytest.PytestUnhandledThreadExceptionWarning")
async def test_bug_in_the_writer_thread_fails_waiting_appends(bench):
    bench.disk.write_error = ZeroDivisionError("our mistake")
    with pytest.raises(DurabilityFailed, match="has ended"):
        await bench.append("lost")
    with pytest.raises(NotReady):
        bench.log.check()
