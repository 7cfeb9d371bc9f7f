"""The WAL segment writer: when it syncs, and how it handles disk errors."""

import errno

import pytest
from fakes.disks import FakeDisk

from loki_py.errors import DurabilityFailed
from loki_py.ingester.wal.log import RETRY_NS_MAX, LogSettings, SegmentWriter
from loki_py.ingester.wal.segment import SegmentHeader
from loki_py.ingester.wal.segment_file import segment_path

INTERVAL_NS = 100


class WriterBench:
    def __init__(self, folder, sync):
        self.now_ns = 0
        self.folder = folder
        self.disk = FakeDisk()
        self.writer = SegmentWriter(
            folder,
            self.disk.calls,
            LogSettings("", sync, INTERVAL_NS),
            monotonic_ns=lambda: self.now_ns,
        )

    def write(self, number=1):
        return self.writer.write(SegmentHeader(number, 0, ""), [b"x" * 8])


def test_interval_mode_syncs_once_per_interval_and_only_after_writes(tmp_path):
    bench = WriterBench(tmp_path, "interval")
    bench.write()
    opened = bench.disk.syncs
    bench.now_ns = 40
    bench.write()
    assert bench.writer.seconds_to_sync() == pytest.approx(60e-9)
    assert bench.disk.syncs == opened

    bench.now_ns = 100
    assert bench.writer.seconds_to_sync() == 0
    bench.writer.sync_acknowledged()
    bench.writer.sync_acknowledged()

    assert bench.disk.syncs == opened + 1
    assert bench.writer.seconds_to_sync() is None


def test_interval_mode_syncs_before_closing(tmp_path):
    bench = WriterBench(tmp_path, "interval")
    bench.write()
    opened = bench.disk.syncs
    bench.writer.close()

    assert bench.disk.syncs == opened + 1


def test_failed_interval_sync_abandons_the_segment(tmp_path):
    bench = WriterBench(tmp_path, "interval")
    bench.write()
    bench.disk.sync_error = OSError(errno.EIO, "Input/output error")
    with pytest.raises(DurabilityFailed, match=r"segment 1: .*Input/output"):
        bench.writer.sync_acknowledged()

    assert bench.writer.number == 0
    assert bench.writer.is_backing_off()


def test_only_the_header_is_synced_if_the_sync_mode_is_never(tmp_path):
    bench = WriterBench(tmp_path, "never")
    for _ in range(3):
        bench.write()
    bench.now_ns = 10 * INTERVAL_NS
    assert bench.writer.seconds_to_sync() is None
    bench.writer.close()

    assert bench.disk.syncs == 1


def test_write_to_another_segment_closes_the_previous_segment(tmp_path):
    bench = WriterBench(tmp_path, "always")
    bench.write(1)
    bench.write(2)

    assert bench.writer.number == 2
    assert segment_path(tmp_path, 1).exists()


def test_existing_segment_number_fails_and_its_file_is_untouched(tmp_path):
    segment_path(tmp_path, 1).write_bytes(b"another's")
    bench = WriterBench(tmp_path, "always")
    with pytest.raises(DurabilityFailed, match="File exists"):
        bench.write(1)

    assert segment_path(tmp_path, 1).read_bytes() == b"another's"


def test_backoff_after_failures_has_a_maximum(tmp_path):
    bench = WriterBench(tmp_path, "always")
    bench.disk.fill_up()
    for number in range(1, 20):
        bench.now_ns = bench.writer.retry_at_ns
        with pytest.raises(DurabilityFailed):
            bench.write(number)

    assert bench.writer.retry_at_ns - bench.now_ns == RETRY_NS_MAX
