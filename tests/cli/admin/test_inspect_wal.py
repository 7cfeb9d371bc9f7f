"""Inspecting a WAL segment: records, torn tails, damage and non-segment files."""

import json
from dataclasses import replace

import numpy as np
import pyarrow as pa
import pytest
from fakes.ingesters import batch_of, group_of_all
from fakes.old_wal import encode_entries, encode_record, encode_series
from typer.testing import CliRunner

from loki_py.cli.admin.inspect_commands import aligned_lines, app
from loki_py.cli.admin.inspect_wal import wal_rows
from loki_py.errors import CorruptData
from loki_py.ingester.wal.records import record_of
from loki_py.ingester.wal.segment import SegmentHeader, encode_header
from loki_py.ingester.wal.segment_file import segment_path
from loki_py.model.batch import EntryBatch, within_columns_max
from loki_py.model.labels import LabelSet

T = 1_767_225_600_000_000_000
STREAM = LabelSet.of({"app": "a"})
HEADER = SegmentHeader(number=7, seed=5, ingester="i-1")


def segment():
    batch = EntryBatch(
        [STREAM],
        np.zeros(2, np.uint32),
        np.array([T, T + 1]),
        pa.array(["one", "two"], pa.large_string()),
    )
    records = [
        encode_series("t1", np.array([3], np.uint32), [STREAM.text]),
        encode_entries("t1", np.array([3, 3], np.uint32), batch),
    ]
    buffers = [buffer for record in records for buffer in encode_record(record, HEADER)]
    return encode_header(HEADER) + b"".join(bytes(buffer) for buffer in buffers)


def rows(data):
    return list(wal_rows(pa.py_buffer(data)))


def test_header_and_records_are_listed():
    listed = [(row["kind"], row["detail"]) for row in rows(segment())]

    assert listed[0] == ("header", "segment 7 of i-1")
    assert ("series", 't1 3={app="a"}') in listed
    assert listed[-1] == (
        "entries",
        "t1 2 entries 2026-01-01T00:00:00Z to 2026-01-01T00:00:00.000000001Z",
    )


def test_torn_tail_is_listed_after_the_valid_records():
    listed = [row["kind"] for row in rows(segment()[:-1])]

    assert listed[-1] == "torn"
    assert "series" in listed


def test_changed_byte_is_listed_as_a_damaged_range():
    data = bytearray(segment())
    data[-5] ^= 1

    last = rows(bytes(data))[-1]

    assert last["kind"] == "damaged"
    assert last["bytes"] > 0


def test_file_that_is_not_a_segment_is_refused():
    with pytest.raises(CorruptData):
        rows(b"no segment" * 100)


def test_group_record_lists_each_tenant_with_its_streams():
    group = group_of_all(**{t: batch_of([({"app": t}, T, "x")]) for t in "ab"})
    data = b"".join([encode_header(HEADER), *encode_record(record_of(group), HEADER)])

    times = "2026-01-01T00:00:00Z to 2026-01-01T00:00:00Z"
    assert rows(data)[-1]["detail"] == (
        f'a 1 entries {times} {{app="a"}}; b 1 entries {times} {{app="b"}}'
    )


METADATA = {f"n{number}": "v" for number in range(120)}


@pytest.fixture
def inspect(tmp_path):
    """Run the command on a segment of an earlier release, and one of today."""
    columns = {n: pa.array([v, None], pa.large_string()) for n, v in METADATA.items()}
    two = batch_of([({"app": "a"}, T, "new\nline"), ({"app": "b"}, T, "other")])
    groups = (
        group_of_all(t1=within_columns_max(replace(two, metadata=columns))),
        group_of_all(**{t: batch_of([({"app": "a"}, T, t)]) for t in ("t2", "t3")}),
    )
    records = [b for each in groups for b in encode_record(record_of(each), HEADER)]
    segment_path(tmp_path, 7).write_bytes(segment())
    segment_path(tmp_path, 8).write_bytes(b"".join([encode_header(HEADER), *records]))
    return lambda *args: CliRunner().invoke(app, ["wal", str(tmp_path), *args])


def lines_in(result):
    return [json.loads(row)["line"] for row in result.stdout.splitlines()]


@pytest.mark.parametrize(
    ("args", "lines"),
    [
        (['--selector={app="a"}'], ["one", "two", "new\nline", "t2", "t3"]),
        (['--selector={app="a"}', "--org-id=t3"], ["t3"]),
        (['--selector={app!="a"}'], ["other"]),
        (['--selector={app="c"}'], []),
        (["--org-id=t2"], ["t2"]),
    ],
)
def test_entries_of_streams_are_printed_in_the_order_of_the_log(inspect, args, lines):
    result = inspect("--json", *args)

    assert (result.exit_code, lines_in(result)) == (0, lines)
    assert len(inspect(*args).stdout.splitlines()[1:]) == len(lines)


def test_entry_has_its_tenant_stream_time_and_all_metadata(inspect):
    *_, row, other = inspect("--json", "--org-id=t1").stdout.splitlines()

    assert json.loads(row) == {
        "tenant": "t1",
        "labels": '{app="a"}',
        "timestamp_ns": T,
        "metadata": METADATA,
        "line": "new\nline",
    }
    assert json.loads(other)["metadata"] == {}


@pytest.mark.parametrize(
    ("data", "status"),
    [
        (segment()[:-1], 0),
        (segment().replace(b"one", b"???"), 1),
        (segment().replace(b"app", b"???"), 1),
    ],
    ids=["torn", "entries", "series"],
)
def test_damage_is_reported_and_the_rest_is_printed(inspect, tmp_path, data, status):
    segment_path(tmp_path, 7).write_bytes(data)

    result = inspect("--json", '--selector={app="a"}')

    assert (result.exit_code, lines_in(result)) == (status, ["new\nline", "t2", "t3"])
    assert ("may be missing" if status else "is incomplete") in result.stderr


def test_data_directory_stands_for_its_wal(tmp_path):
    (tmp_path / "wal").mkdir()
    segment_path(tmp_path / "wal", 7).write_bytes(segment())

    result = CliRunner().invoke(app, ["wal", str(tmp_path), "--selector={}", "--json"])

    assert lines_in(result) == ["one", "two"]


@pytest.mark.parametrize("selector", ["", "app=a", '{app="a"} |= "x"'])
def test_anything_but_a_selector_is_a_wrong_command(inspect, selector):
    assert inspect("--selector", selector).exit_code == 2


def test_one_long_value_does_not_widen_the_other_rows():
    *_, last = aligned_lines([{"a": "x" * 30_000, "b": "y"}, {"a": "x", "b": "y"}])

    assert last == "x  y"
