"""Buckets that Loki wrote decode to the entries that Loki's own queries return."""

import gzip
import random

import pytest
from fakes.entry_batches import rows_of
from fakes.loki_buckets import NAMES, entry, expected, unpacked

from loki_py.base.time_units import HOUR_NS
from loki_py.cli.ingest import loki_import
from loki_py.importing.loki import chunks as loki_chunks
from loki_py.importing.loki import days as loki_days
from loki_py.importing.loki.bucket import chunk_of_key
from loki_py.importing.loki.catalog import ImportSelection
from loki_py.importing.loki.index import chunks_of_index
from loki_py.importing.notes import Notes
from loki_py.importing.options import Unreadable


def find(root, *, index_prefix="index", **selection):
    return loki_import.find(
        str(root),
        ImportSelection(**selection),
        index_prefix=index_prefix,
        s3_endpoint="",
    )


def entries(root, notes=None, **options):
    return sorted(
        entry(item.tenant, labels, time_ns, line, metadata | rest)
        for item in find(root, **options).items("")
        for batch in item.batches(notes or Notes())
        for labels, time_ns, line, metadata, rest in rows_of(batch)
    )


def chunks(root):
    files = (path for path in sorted(root.rglob("*")) if path.is_file())
    return [p for p in files if chunk_of_key(p.relative_to(root).as_posix(), 0)]


@pytest.mark.parametrize("name", sorted(set(NAMES) - {"pending"}))
def test_bucket_decodes_to_the_entries_that_loki_returns(name, tmp_path, capsys):
    notes = Notes()

    assert entries(unpacked(name, tmp_path), notes) == expected(name)
    assert (notes.problems, capsys.readouterr().err) == ([], "")


def test_replica_copies_are_deduplicated_across_batches(tmp_path, monkeypatch):
    monkeypatch.setattr(loki_days, "BATCH_BYTES", 1)
    name = "v13-lz4-replicas"

    assert entries(unpacked(name, tmp_path)) == expected(name)


def test_pending_delete_request_causes_a_warning(tmp_path, capsys):
    found = entries(unpacked("pending", tmp_path))

    assert set(found) > set(expected("pending"))
    assert "delete requests that are pending" in capsys.readouterr().err


@pytest.mark.parametrize("name", ["v11-flate", "v12-gzip", "v13-zstd-s3keys"])
def test_chunks_only_import_needs_no_index(name, tmp_path):
    root = unpacked(name, tmp_path / "bucket")
    (root / "index").rename(tmp_path / "away")

    with pytest.raises(Unreadable, match="--chunks-only"):
        entries(root)
    assert entries(root, index_prefix=None) == expected(name)


@pytest.mark.parametrize("delimiter", ["-", "__"])
@pytest.mark.parametrize("index_prefix", ["index", None])
def test_chunks_are_found_if_loki_replaced_the_colons_in_their_keys(
    delimiter, index_prefix, tmp_path
):
    root = unpacked("v13-zstd-s3keys", tmp_path)
    for path in chunks(root):
        path.rename(path.with_name(path.name.replace(":", delimiter)))

    assert entries(root, index_prefix=index_prefix) == expected("v13-zstd-s3keys")


def test_chunks_only_import_restores_deleted_lines_with_a_warning(tmp_path, capsys):
    found = entries(unpacked("deleted-unswept", tmp_path), index_prefix=None)

    assert set(found) > set(expected("deleted-unswept"))
    assert "may come back" in capsys.readouterr().err


def test_selection_filters_by_tenant_and_time_range(tmp_path):
    root, everything = unpacked("v14", tmp_path), expected("v14")
    own = sorted(each[2] for each in everything if each[0] == "fake")
    start_ns, end_ns = own[100], own[100] + 30 * HOUR_NS

    found = entries(root, tenants=frozenset({"fake"}), start_ns=start_ns, end_ns=end_ns)

    assert found == [
        each
        for each in everything
        if each[0] == "fake" and start_ns <= each[2] < end_ns
    ]
    with pytest.raises(Unreadable, match="no chunks of nobody"):
        find(root, tenants=frozenset({"fake", "nobody"}))


def test_missing_and_damaged_chunks_are_reported_and_the_rest_is_read(tmp_path):
    root, notes = unpacked("v13-zstd-s3keys", tmp_path), Notes()
    missing, *_, damaged = chunks(root)
    missing.unlink()
    damaged.write_bytes(damaged.read_bytes()[:-1] + b"?")

    found = entries(root, notes)

    assert set(notes.problems) == {
        f"chunk {missing.relative_to(root)}: it is missing",
        f"chunk {damaged.relative_to(root)}: it is damaged: its checksum is wrong",
    }
    assert len(found) > 1_000
    assert set(found) < set(expected("v13-zstd-s3keys"))


def test_unreadable_index_files_are_reported_and_other_days_read(tmp_path, capsys):
    root = unpacked("v14", tmp_path)
    first = min(root.glob("index/*/*.tsdb.gz"))
    first.write_bytes(first.read_bytes()[:-9])
    (first.parent / "compactor-1.gz").write_bytes(gzip.compress(b"bolt"))

    found = find(root)

    errors = capsys.readouterr().err
    assert f"{first.name}: gzip" in errors
    assert "compactor-1.gz: it is not a TSDB index" in errors
    assert found.has_problems
    assert len(found.days) == 6


def test_day_without_an_index_table_causes_a_warning(tmp_path, capsys):
    root = unpacked("v14", tmp_path / "bucket")
    sorted(root.glob("index/*"))[1].rename(tmp_path / "away")

    find(root)

    assert "days without an index table: 1, the first from" in capsys.readouterr().err


def test_chunk_over_the_decompressed_size_limit_is_refused(tmp_path, monkeypatch):
    data = max(
        (p.read_bytes() for p in chunks(unpacked("v12-gzip", tmp_path))), key=len
    )
    monkeypatch.setattr(loki_chunks, "PLAIN_BYTES_MAX", 1_000)

    with pytest.raises(Unreadable, match="unpacks to more than"):
        loki_chunks.batch_of_chunk(data)


def test_corrupt_bytes_give_a_clear_error_even_if_checksums_pass(tmp_path, monkeypatch):
    def unchecked(reader, size):
        return reader.take(size + 4)[:-4]

    monkeypatch.setattr(loki_chunks.BigEndianReader, "checked", unchecked)
    root, rng, errors = unpacked("v14", tmp_path), random.Random(1), 0
    chunk = sorted((path.read_bytes() for path in chunks(root)), key=len)[2]
    index = gzip.decompress(min(root.glob("index/*/*.gz")).read_bytes())
    readers = {
        chunk: loki_chunks.batch_of_chunk,
        index: lambda d: [*chunks_of_index(d)],
    }
    for data, read in readers.items():
        for _ in range(300):
            changed = bytearray(data)
            changed[rng.randrange(len(data))] = rng.choice([0, 1, 0x7F, 0x80, 0xFF])
            try:
                read(bytes(changed))
            except Unreadable:
                errors += 1

    assert errors > 30
