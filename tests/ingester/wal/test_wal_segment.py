"""Decoding of intact, torn and damaged WAL segments."""

import numpy as np
import pytest
from fakes.attack import bit_flips, byte_flips, cuts
from fakes.entry_batches import batch_of
from fakes.old_wal import encode_entries, encode_record, encode_series

from loki_py.base.encoding.checksum import crc32c
from loki_py.base.encoding.framing import DamagedRange, ValidFrame, encode_frame
from loki_py.errors import (
    BadMagic,
    UnknownVersion,
)
from loki_py.ingester.wal.segment import (
    INGESTER_BYTES_MAX,
    SEGMENT_HEADER_BYTES,
    SegmentHeader,
    decode,
    decode_header,
    encode_header,
    iter_records_or_damage,
)
from loki_py.model.labels import LabelSet

HEADER = SegmentHeader(number=7, seed=0xC0FFEE, ingester="ingester-0")
APP = LabelSet.of({"app": "a"})


def bytes_of(buffers):
    return b"".join(bytes(memoryview(buffer)) for buffer in buffers)


def entries_of(line):
    batch = batch_of([({"app": "a"}, 1, line)])
    return bytes_of(encode_record(encode_entries("t", batch.stream, batch), HEADER))


REF = np.zeros(1, np.uint32)
SERIES = bytes_of(encode_record(encode_series("t", REF, [APP.text]), HEADER))
FIRST, SECOND, LAST = entries_of("first"), entries_of("second"), entries_of("last")
SEGMENT = encode_header(HEADER) + SERIES + FIRST + SECOND + LAST
LAST_AT = len(SEGMENT) - len(LAST)
FIRST_AT = SEGMENT_HEADER_BYTES + len(SERIES)


def lines_in(items):
    """Return the lines of the valid records; assert that their series are known."""
    known, lines = set(), []
    for item in items:
        if isinstance(item, ValidFrame):
            record = decode(item)
            if hasattr(record, "labels"):
                known |= set(record.ref.tolist())
            else:
                assert known >= set(record.ref.tolist())
                lines += record.line.to_pylist()
    return lines


def test_header_round_trips():
    assert decode_header(SEGMENT) == HEADER


def test_long_ingester_name_is_truncated():
    header = SegmentHeader(1, 2, "i" * 200)

    assert decode_header(encode_header(header)).ingester == "i" * INGESTER_BYTES_MAX


def test_records_come_back_in_order():
    assert lines_in(iter_records_or_damage(SEGMENT)) == ["first", "second", "last"]


def test_flipped_bit_in_the_last_record_leaves_earlier_records_readable():
    for _, changed in bit_flips(SEGMENT, start=LAST_AT):
        *items, damage = iter_records_or_damage(changed)

        assert lines_in(items) == ["first", "second"]
        assert (damage.offset, damage.end) == (LAST_AT, len(SEGMENT))


def test_flipped_byte_loses_at_most_one_entries_record():
    """The header and series records are stored twice, so damage there loses no line."""
    spans = {
        "first": (FIRST_AT, FIRST_AT + len(FIRST)),
        "second": (FIRST_AT + len(FIRST), LAST_AT),
        "last": (LAST_AT, len(SEGMENT)),
    }
    for position, changed in byte_flips(SEGMENT):
        items = list(iter_records_or_damage(changed))
        wanted = [
            line for line, (start, end) in spans.items() if not start <= position < end
        ]

        assert lines_in(items) == wanted
        damage = [item for item in items if isinstance(item, DamagedRange)]
        assert len(damage) == 1
        assert damage[0].offset <= position < damage[0].end
        assert not damage[0].torn


def test_truncated_last_record_leaves_earlier_records_readable():
    for length, cut in cuts(SEGMENT, start=LAST_AT + 1):
        *items, tail = iter_records_or_damage(cut)

        assert lines_in(items) == ["first", "second"]
        assert (tail.offset, tail.end, tail.torn) == (LAST_AT, length, True)


def test_segment_truncated_in_its_header_has_no_records_and_is_torn():
    for length, cut in cuts(SEGMENT[:SEGMENT_HEADER_BYTES]):
        if length:
            assert [item.torn for item in iter_records_or_damage(cut)] == [True]
    assert list(iter_records_or_damage(SEGMENT[:SEGMENT_HEADER_BYTES])) == []


def test_segment_with_both_headers_corrupt_is_damaged_as_a_whole():
    changed = bytearray(SEGMENT)
    changed[20] ^= 1
    changed[20 + SEGMENT_HEADER_BYTES // 2] ^= 1
    (item,) = iter_records_or_damage(bytes(changed))

    assert (item.offset, item.end, item.torn) == (0, len(SEGMENT), False)


def test_header_with_wrong_magic_bytes_is_rejected():
    with pytest.raises(BadMagic, match="notawal"):
        decode_header(b"notawal!" * 40)


@pytest.mark.parametrize("version", [0, 2, 2**32 - 1])
def test_unknown_version_is_refused_not_guessed(version):
    raw = bytearray(encode_header(HEADER)[: SEGMENT_HEADER_BYTES // 2])
    raw[8:12] = version.to_bytes(4, "little")
    raw[-4:] = crc32c(bytes(raw[:-4])).to_bytes(4, "little")
    data = bytes(raw) * 2 + FIRST

    with pytest.raises(UnknownVersion, match=f"version {version}, not 1"):
        list(iter_records_or_damage(data))


def test_flipped_version_is_damage_not_an_unknown_version():
    for _, changed in bit_flips(SEGMENT, start=8, end=12):
        assert decode_header(changed) == HEADER


def test_unknown_kind_of_record_is_refused():
    data = encode_header(HEADER) + bytes_of(encode_frame(9, [b"x"], seed=HEADER.seed))
    (frame,) = iter_records_or_damage(data)

    with pytest.raises(UnknownVersion, match="unknown kind 9"):
        decode(frame)


def test_record_inside_a_line_is_not_mistaken_for_a_real_one():
    """Without the segment's seed, a client cannot smuggle a record into a line."""
    stranger = SegmentHeader(7, seed=1, ingester="")
    forged = bytes_of(encode_record(encode_series("victim", REF, [APP.text]), stranger))
    changed = bytearray(encode_header(HEADER) + SERIES + b"????????" + forged + LAST)

    assert lines_in(iter_records_or_damage(bytes(changed))) == ["last"]
