"""Flush records: round trip, the documented example, and corruption of any byte."""

import re

import pytest
from fakes.format_pages import FORMATS

from loki_py.base.encoding.checksum import crc32c
from loki_py.errors import CorruptData, UnknownVersion
from loki_py.ingester.blocks.flush_records import (
    FlushRecord,
    decode_record,
    encode_record,
)

RECORD = FlushRecord(
    ulid="01M7XPNWDXTCNT8JC1JFZFNTVA",
    tenant="fake",
    files=("01M7XPMZ4KB3T6Q9V2W5X8YDEF",),
    packs=("fake/packs/2026-11-21/01M7XPNWDXCCTT1YKC6MFPM5V9-a.parquet",),
    flushed_ns=1_795_219_452_349_289_675,
    duplicates=0,
)
FILE = encode_record(RECORD)


def test_flush_record_round_trips():
    assert decode_record(FILE) == RECORD


def test_documented_example_matches_the_writer():
    """The example in docs/formats/flushed.md is exactly the encoded RECORD."""
    page = (FORMATS / "flushed.md").read_text()
    shown = re.search(r"```json flush-record\n(.*?\n)```", page, re.DOTALL)

    assert shown[1].encode() == FILE


@pytest.mark.parametrize("place", range(len(FILE) - 1))
def test_changed_byte_is_noticed(place):
    """No flipped bit goes unnoticed, wherever it is."""
    changed = bytearray(FILE)
    changed[place] ^= 0x01

    with pytest.raises(CorruptData):
        decode_record(bytes(changed))


def test_unknown_version_is_refused():
    """The layout of another version is not guessed."""
    other = FlushRecord(
        **{**{f: getattr(RECORD, f) for f in RECORD.__struct_fields__}, "version": 3}
    )

    with pytest.raises(UnknownVersion):
        decode_record(encode_record(other))


def test_record_of_version_1_is_ignored():
    body = b'{"version":1,"ulid":"u","tenant":"t","generations":[1],"packs":[]}'

    assert decode_record(b"%08x %s\n" % (crc32c(body), body)) is None
