"""A merge deduplicates entries and sorts them by service and time, from any order."""

import random
from itertools import count, groupby

import numpy as np
import pyarrow as pa
import pytest
from fakes.entry_batches import rows_of
from fakes.flushes import flush
from fakes.memory_store import MemoryStore
from fakes.packs import released_packs, selection_of

from loki_py.base.time_units import DAY_NS
from loki_py.chunks.pack.reader import Pack, row_read
from loki_py.compaction import external_sort, merge, output, rewrite
from loki_py.compaction.plan import Merge, stored_of
from loki_py.compaction.rewrite import Rewriter
from loki_py.index.files import PackEntry, decode_index_file, encode_index_file
from loki_py.model.batch import METADATA_COLUMNS_MAX
from loki_py.model.tombstones import NO_TOMBSTONES
from loki_py.scan.spec import Columns

HOUR = DAY_NS // 24
START = 20_000 * DAY_NS


def merged(store, folder, *, pack_bytes=1 << 30):
    """Merge all packs of the store; return the new packs and the duplicate count."""
    keys = sorted(store.list("t/index/"))
    files = [decode_index_file(store.get(key)) for key in keys]
    stored, packs = stored_of(files), []

    def upload(path, _):
        packs.append(Pack.open(pa.py_buffer(path.read_bytes())))
        return str(len(packs))

    tombstones = NO_TOMBSTONES.over(stored.streams)
    rewriter = Rewriter(
        store, "t", "c", folder, upload, stored.streams, tombstones, pack_bytes
    )
    rewriter.rewrite(Merge(stored.packs, -(2**63), 2**63, [START + DAY_NS]))
    assert list(folder.iterdir()) == []
    return packs, rewriter.duplicates


def entries_of(packs):
    """Return the packs' rows in order, each with all its metadata in one dict."""
    batches = (pack.run(row_read(selection_of(pack), Columns())) for pack in packs)
    return [(*row[:3], row[3] | row[4]) for batch in batches for row in rows_of(batch)]


def distinct(rows):
    return {
        (*sorted(labels.items()), ns, line, *sorted(metadata.items()))
        for labels, ns, line, metadata in rows
    }


def some_rows(rng, rows_count, *, hours):
    """Return rows of one large service, two small services, and no service."""
    services = rng.choices(["large", "b", "a", ""], [20, 2, 1, 1], k=rows_count)
    return [
        (
            {"pod": str(rng.randrange(3))} | ({"service_name": name} if name else {}),
            START + rng.randrange(hours * 6) * HOUR // 6 + rng.randrange(2),
            f"line {rng.randrange(10**6)}".ljust(100, "."),
            rng.choice([{}, {"trace": "1"}, {"user": "2"}]),
        )
        for name in services
    ]


@pytest.mark.parametrize("pass_bytes", [10**9, 100_000, 6_000])
@pytest.mark.parametrize("run_bytes", [10**9, 30_000])
def test_each_entry_is_written_once(tmp_path, monkeypatch, pass_bytes, run_bytes):
    """A small `pass_bytes` splits the merge into passes by service, time or stream.

    `run_bytes` decides whether rows are sorted in memory or through temporary files.
    """
    monkeypatch.setattr(rewrite, "PASS_BYTES", pass_bytes)
    monkeypatch.setattr(rewrite, "READ_BYTES", 10_000)
    monkeypatch.setattr(external_sort, "RUN_BYTES", run_bytes)
    monkeypatch.setattr(external_sort, "STEP_BYTES", 20_000)
    monkeypatch.setattr(merge, "SLICE_BYTES_MIN", 4_000)
    monkeypatch.setattr(merge, "CHUNK_BYTES_MIN", 100)
    rng, store = random.Random(pass_bytes), MemoryStore()
    rows = some_rows(rng, 1500, hours=27)
    copies = [rng.sample(rows, 1000) for _ in range(3)]
    for number, some in enumerate(copies):
        flush(store, some, now_ns=START, writer=f"i-{number}", row_group_bytes=30_000)

    packs, duplicates = merged(store, tmp_path)

    found = entries_of(packs)
    assert distinct(found) == distinct(row for some in copies for row in some)
    assert len(found) == len(distinct(found)) == 3000 - duplicates
    days = [{row[1] // DAY_NS for row in entries_of([pack])} for pack in packs]
    assert sorted(map(len, days)) == [1, 1]
    for pack in packs:
        names = [row[0].get("service_name", "") for row in entries_of([pack])]
        assert names == sorted(names)


def test_memory_is_bounded_if_all_rows_come_in_one_burst(tmp_path, monkeypatch):
    """The merge cannot foresee a burst: a chunk has only its overall time range."""
    monkeypatch.setattr(rewrite, "READ_BYTES", 10_000)
    monkeypatch.setattr(external_sort, "RUN_BYTES", 50_000)
    monkeypatch.setattr(external_sort, "STEP_BYTES", 50_000)
    sizes, sort = [], merge.MergeOrder.sorted
    monkeypatch.setattr(
        merge.MergeOrder, "sorted", lambda o, b: sizes.append(len(b)) or sort(o, b)
    )
    store = MemoryStore()
    for first in range(4):
        times = [0, *range(HOUR + first, HOUR + 4000, 4), 20 * HOUR]
        rows = [({"app": "a"}, START + ns, "x" * 100) for ns in times]
        flush(store, rows, now_ns=START, row_group_bytes=10_000)

    packs, _ = merged(store, tmp_path)

    assert [row[1] - START for row in entries_of(packs)][1:-1] == [
        *range(HOUR, HOUR + 4000)
    ]
    assert max(sizes) < 500


def test_reading_one_hour_or_service_has_low_read_amplification(tmp_path, monkeypatch):
    monkeypatch.setattr(rewrite, "MERGED_ROW_GROUP_BYTES", 20_000)
    monkeypatch.setattr(merge, "SLICE_BYTES_MIN", 4_000)
    monkeypatch.setattr(merge, "CHUNK_BYTES_MIN", 100)
    store = MemoryStore()
    flush(store, some_rows(random.Random(1), 10_000, hours=24), now_ns=START)

    [pack], _ = merged(store, tmp_path)

    whole = selection_of(pack)
    is_small = np.array([labels.get("service_name") == "a" for labels in whole.streams])
    hour = whole.narrowed(
        start_ns=START + 15 * HOUR // 2, end_ns=START + 17 * HOUR // 2
    )
    for part in (hour, whole.take(is_small[whole.stream])):
        own_bytes = pack.run(row_read(part, Columns())).total_line_bytes()
        assert 0 < part.line_bytes_max <= 3 * own_bytes


def test_time_slicing_does_not_multiply_the_chunks_of_small_streams(
    tmp_path, monkeypatch
):
    monkeypatch.setattr(merge, "SLICE_BYTES_MIN", 100)
    store = MemoryStore()
    rows = [({"pod": str(n)}, START + h * HOUR, "x" * 100)
            for n in range(20) for h in range(24)]  # fmt: skip
    flush(store, rows, now_ns=START)

    [pack], _ = merged(store, tmp_path)

    assert len(pack.footer.chunks) == 20


def test_entries_with_equal_timestamps_keep_pack_order(tmp_path, monkeypatch):
    monkeypatch.setattr(external_sort, "RUN_BYTES", 1)
    store = MemoryStore()
    for lines in ("zc", "ca", "m"):
        flush(store, [({"app": "a"}, START, line) for line in lines], now_ns=START)

    packs, _ = merged(store, tmp_path)

    assert "".join(row[2] for row in entries_of(packs)) == "zcam"


def test_duplicates_are_found_if_metadata_is_a_column_in_one_pack_only(tmp_path):
    entry = ({"app": "a"}, START, "x", {"z": "1", "level": "info"})
    many = {f"name{n}": "1" for n in range(METADATA_COLUMNS_MAX)}
    store = MemoryStore()
    flush(store, [entry], now_ns=START)
    flush(store, [({"app": "a"}, START - 1, "y", many), entry], now_ns=START)

    packs, duplicates = merged(store, tmp_path)

    assert duplicates == 1
    assert [row for row in entries_of(packs) if row[2] == "x"] == [entry]


def test_frequent_metadata_name_moves_from_the_map_to_a_column(tmp_path):
    many = {f"name{n}": "1" for n in range(METADATA_COLUMNS_MAX)}
    traced = [({"app": "a"}, START + n, "x", {"trace_id": "1"}) for n in (1, 2)]
    store, rows = MemoryStore(), [({"app": "a"}, START, "y", many), *traced]
    flush(store, rows, now_ns=START)

    [pack], _ = merged(store, tmp_path)

    assert "trace_id" in pack.footer.metadata_names
    assert entries_of([pack]) == rows


def test_packs_of_all_versions_merge(tmp_path):
    store, old, serial = MemoryStore(), released_packs(), count()
    for pack in old:
        key, size = f"t/packs/{next(serial)}", pack.footer.object_bytes
        store.put(key, pack.source.to_pybytes())
        entry = PackEntry(key, size, size, "", pack.footer.chunks)
        store.put(
            f"t/index/{key[8:]}", encode_index_file([entry], tenant="t", writer="w")
        )
    flush(store, entries_of(old[:1]), now_ns=START)

    packs, _ = merged(store, tmp_path, pack_bytes=100_000)

    found = entries_of(packs)
    assert [version for version, _ in groupby(p.footer.version for p in old)] == [1, 2]
    assert distinct(found) == distinct(entries_of(old))
    assert len(found) == len(distinct(found))


def test_many_small_services_make_neither_tiny_row_groups_nor_huge_footers(
    tmp_path, monkeypatch
):
    monkeypatch.setattr(rewrite, "MERGED_ROW_GROUP_BYTES", 20_000)
    monkeypatch.setattr(external_sort, "RUN_BYTES", 1)
    monkeypatch.setattr(external_sort, "STEP_BYTES", 20_000)
    monkeypatch.setattr(output, "COLUMN_CHUNKS_MAX", 500)
    store = MemoryStore()
    rows = [({"service_name": str(n)}, START, "x" * 2000, {f"m{n}": "1"})
            for n in range(90)]  # fmt: skip
    flush(store, rows, now_ns=START)

    packs, _ = merged(store, tmp_path)

    counts = [len(pack.footer.row_groups) for pack in packs]
    assert distinct(entries_of(packs)) == distinct(rows)
    assert sum(counts) < 40
    assert max(counts) < 10
