"""Pattern files: rows round-trip, and corrupt files are rejected."""

import pyarrow as pa
import pyarrow.parquet as pq
import pytest
from fakes.format_pages import hex_example

from loki_py.analysis.patterns import store as files
from loki_py.analysis.patterns.store import (
    PatternFile,
    decode_pattern_file,
    encode_pattern_file,
)
from loki_py.base.encoding.parquet_check import verify, with_check
from loki_py.errors import CorruptData, UnknownVersion
from loki_py.model.labels import LabelSet
from loki_py.model.matchers import Matcher, MatchType
from loki_py.model.pattern_rows import (
    NO_ROWS,
    SPAN_NS,
    RowsBuilder,
    check_rows,
    selected_rows,
)
from loki_py.wire.payloads import decode_patterns, encode_patterns

API, WEB = LabelSet.of({"app": "api"}), LabelSet.of({"app": 'w"eb'})
END = bytes(4) + b"PAR1"


def rows_of(*counted):
    built = RowsBuilder()
    for each in counted:
        built.add(*each)
    return built.rows()


ROWS = rows_of(
    (API, "info", "took <_> ms", {1: 2.0, 5: 3.5}), (WEB, "", "x ü", {2: 1.0})
)
FILE = encode_pattern_file(PatternFile("t", "i-1", ROWS))


def test_rows_round_trip():
    for rows in (ROWS, NO_ROWS):
        found = decode_pattern_file(encode_pattern_file(PatternFile("t", "i", rows)))

        assert (found.tenant, found.writer) == ("t", "i")
        assert found.rows.to_pylist() == rows.to_pylist()


def test_pattern_file_is_readable_as_plain_parquet():
    table = pq.read_table(pa.BufferReader(FILE))

    assert table["pattern"].to_pylist() == ["took <_> ms"] * 2 + ["x ü"]
    assert table["stream"].to_pylist() == [API.text, API.text, WEB.text]


def test_every_changed_byte_is_detected():
    for at in range(len(FILE)):
        changed = bytearray(FILE)
        changed[at] ^= 1 << at % 8
        with pytest.raises(CorruptData):
            decode_pattern_file(bytes(changed))


def test_every_truncation_is_detected():
    for end in range(len(FILE)):
        with pytest.raises(CorruptData):
            decode_pattern_file(FILE[:end])


def test_unknown_version_is_refused(monkeypatch):
    monkeypatch.setattr(files, "FORMAT_VERSION", 2)
    newer = encode_pattern_file(PatternFile("t", "i", ROWS))
    monkeypatch.undo()

    with pytest.raises(UnknownVersion, match="has version 2; supported is 1"):
        decode_pattern_file(newer)


def test_table_with_wrong_columns_is_rejected():
    for table in (ROWS.drop_columns("lines"), pa.table({"a": [1]})):
        with pytest.raises(CorruptData):
            check_rows(table)


def test_checksum_example_in_docs_matches_the_writer():
    example = b"PAR1" + hex_example("patterns.md", "patterns-check") + END
    what = {"magic": files.CHECK_MAGIC, "what": files.WHAT}

    assert with_check(pa.py_buffer(b"PAR1" + END), **what) == example
    verify(pa.py_buffer(example), **what)


def test_rows_are_selected_by_stream_and_time():
    api = (Matcher("app", MatchType.EQUAL, "api"),)

    def line_counts(matchers, start, end):
        rows = selected_rows(
            ROWS, matchers, start_ns=start * SPAN_NS, end_ns=end * SPAN_NS
        )
        return rows["lines"].to_pylist()

    assert line_counts((), 0, 9) == [2.0, 3.5, 1.0]
    assert line_counts(api, 0, 9) == [2.0, 3.5]
    assert line_counts(api, 1, 5) == [2.0]
    assert line_counts((), 6, 9) == []


def test_rows_round_trip_through_the_wire_format():
    for rows in (ROWS, NO_ROWS):
        found = decode_patterns(memoryview(encode_patterns(rows)))

        assert found.to_pylist() == rows.to_pylist()


def test_malformed_wire_messages_are_refused():
    good = encode_patterns(ROWS).to_pybytes()
    for bad in (b"", b"x" * 40, good[: len(good) // 2]):
        with pytest.raises(CorruptData):
            decode_patterns(memoryview(bad))
