"""Packs are readable in any encoding, and do not depend on pyarrow's defaults."""

import random

import pyarrow as pa
import pyarrow.parquet as pq
import pytest
from fakes.entry_batches import rows_of
from fakes.packs import selection_of, stored_packs
from fakes.rigs.pack_files import opened, sorted_batch, written

from loki_py.chunks.pack import check as pack_check
from loki_py.chunks.pack import columns as pack_columns
from loki_py.chunks.pack import decoding
from loki_py.chunks.pack.byte_ranges import SparseFile
from loki_py.chunks.pack.check import check_decoding
from loki_py.chunks.pack.decoding import FetchedRows
from loki_py.chunks.pack.page_search import searched_pages
from loki_py.chunks.pack.pages import coded_of
from loki_py.chunks.pack.reader import row_read
from loki_py.chunks.pack.scan import scanned
from loki_py.chunks.pack.writer import _CheckedSink
from loki_py.errors import BadChecksum, Undecodable
from loki_py.index.files import PackEntry, encode_index_file
from loki_py.scan.spec import Columns

NAMES = ("area", "id", "zone")


def batch_with(seed):
    """Return a batch whose `area` and `zone` data could be taken for a page header.

    The resemblance arises when the columns are written as Parquet v2 data pages.
    """
    rng = random.Random(seed)
    rows = []
    for n in range(80):
        metadata = {"id": rng.randbytes(8).hex()}
        metadata |= {"area": "north"} if n % 8 == 2 else {}
        metadata |= {"zone": "b"} if n % 8 == 2 and seed % 2 else {}
        rows.append(({"pod": str(n // 20)}, n, rng.randbytes(9).hex(), metadata))
    return sorted_batch(rows)


def read_from_ranges(pack, selection, columns):
    """Decode as a query does, from only the byte ranges that its read requests."""
    ranges = row_read(selection, columns).ranges
    fetched = SparseFile([(each[0], pack.read(*each)) for each in ranges])
    [found] = scanned([FetchedRows(selection, fetched)], columns)
    return rows_of(found.batch)


def check(pack):
    footer_bytes = len(pack.source) - int(pack.footer.checksums.ends[-1])
    check_decoding(pack.source, footer_bytes=footer_bytes)


@pytest.mark.parametrize("seed", range(2))
@pytest.mark.parametrize(
    "options",
    [
        {},
        {"data_page_version": "2.0"},
        {"compression": "gzip"},
        {"compression": "brotli", "data_page_version": "2.0"},
    ],
)
def test_each_column_is_read_in_any_encoding(monkeypatch, options, seed):
    changed = pack_columns.PARQUET_OPTIONS | options
    monkeypatch.setattr(pack_columns, "PARQUET_OPTIONS", changed)
    batch = batch_with(seed)
    pack = opened(written(batch)[0])
    one_stream = selection_of(pack, pack.footer.chunks[0])

    for name in NAMES:
        columns = Columns(metadata=frozenset({name}))
        wanted = [
            (*row[:3], {k: v for k, v in row[3].items() if k == name}, {})
            for row in rows_of(batch)
        ]
        assert read_from_ranges(pack, selection_of(pack), columns) == wanted
        assert read_from_ranges(pack, one_stream, columns) == wanted[:20]
    check(pack)


def test_columns_that_share_a_checksum_are_read_alone_and_verified():
    [pack] = stored_packs("f25f94c5-pyarrow27", "depot")
    selection, columns = selection_of(pack), Columns(metadata=frozenset({"area"}))
    [(offset, length)] = pack.footer.parquet.excerpt(
        selection.row_groups, ["area"]
    ).ranges()
    assert offset + length not in pack.footer.checksums.ends

    found = read_from_ranges(pack, selection, columns)

    assert [row[1] % 1000 for row in found if row[3]] == list(range(2, 80, 8))
    changed = bytearray(pack.source)
    changed[offset + length - 1] ^= 1
    with pytest.raises(BadChecksum):
        read_from_ranges(opened(bytes(changed)), selection, columns)


def test_changed_pyarrow_defaults_do_not_change_the_output(monkeypatch):
    def files():
        data, summary = written(batch_with(1))
        entry = PackEntry("key", len(data), 1, "sha", summary.chunks)
        return data, encode_index_file([entry], tenant="t", writer="w")

    before = files()
    others = {
        "version": "1.0",
        "compression": "lz4",
        "data_page_version": "2.0",
        "use_compliant_nested_type": False,
        "use_deprecated_int96_timestamps": True,
        "use_byte_stream_split": True,
        "write_page_index": True,
    }
    real = pq.ParquetWriter
    monkeypatch.setattr(
        pq, "ParquetWriter", lambda *given, **named: real(*given, **others | named)
    )
    write_table = pq.write_table
    monkeypatch.setattr(
        pq, "write_table", lambda *given, **named: write_table(*given, **others | named)
    )
    monkeypatch.setenv("ARROW_PRE_0_15_IPC_FORMAT", "1")
    monkeypatch.setenv("ARROW_PRE_1_0_METADATA_VERSION", "1")

    assert files() == before


@pytest.mark.parametrize(
    "release", ["6e3e39f", "a370f99", "f25f94c5", "f25f94c5-pyarrow27"]
)
def test_packs_of_every_release_pass_the_decoding_check(release):
    packs = stored_packs(release, "shop")

    for pack in packs:
        check(pack)

    assert packs


def test_invalid_pages_with_valid_checksums_are_not_reported_as_damage(monkeypatch):
    write_ranges = _CheckedSink.write_ranges

    def spoiled(sink, ranges):
        write_ranges(sink, [each.replace(b"\x28\xb5", b"??") for each in ranges])

    monkeypatch.setattr(_CheckedSink, "write_ranges", spoiled)

    with pytest.raises(Undecodable) as error:
        check(opened(written(batch_with(0))[0]))

    assert "matches its checksums" in error.value.problem_of("pack p")
    assert "damaged" not in error.value.problem_of("pack p")


def test_decoding_check_fails_if_page_search_and_pyarrow_disagree(monkeypatch):
    def wrong(*arguments):
        return searched_pages(*arguments)._replace(lines=pa.array(["?"], "large_utf8"))

    monkeypatch.setattr(pack_check, "searched_pages", wrong)

    with pytest.raises(Undecodable, match="two decoders"):
        check(opened(written(batch_with(0))[0]))


def test_decoding_check_fails_if_the_decoders_of_metadata_disagree(monkeypatch):
    """This also shows that the kernel accepts the pages that we write."""

    def wrong(*arguments):
        found = coded_of(*arguments)
        return found | {"area": found["id"]}

    monkeypatch.setattr(decoding, "CHUNKS_MIN", 1)
    monkeypatch.setattr(decoding, "coded_of", wrong)

    with pytest.raises(Undecodable, match="column area: two decoders"):
        check(opened(written(batch_with(0))[0]))
