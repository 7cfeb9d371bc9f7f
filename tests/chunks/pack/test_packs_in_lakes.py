"""Other query engines can read packs, which are Parquet with common types."""

import io
import random

import duckdb
import polars as pl
import pyarrow.parquet as pq
import pytest
from fakes.entry_batches import batch_of
from fakes.rigs.pack_files import opened, rows_read, written

from loki_py.base.encoding.checksum import crc32c
from loki_py.chunks.pack import schema as pack_schema
from loki_py.chunks.sorting import sort_and_deduplicate

AT = 1_767_225_600_123_456_789
ROWS = [
    ({"app": app, "env": "prod"}, AT + n, f"{app} {n}", {"status": str(200 + n)})
    for app in ("cart", "users")
    for n in range(3)
]


@pytest.fixture
def pack(tmp_path):
    path = tmp_path / "pack.parquet"
    path.write_bytes(written(sort_and_deduplicate(batch_of(ROWS))[0])[0])
    return path


def test_duckdb_groups_by_a_label_and_filters_by_metadata(pack):
    found = duckdb.sql(
        f"""
        SELECT labels['app'] AS app, count(*) AS lines
        FROM '{pack}'
        WHERE status >= '201' AND timestamp >= '2026-01-01'
        GROUP BY app ORDER BY app
        """
    ).fetchall()

    assert found == [("cart", 2), ("users", 2)]


def test_polars_reads_labels_and_metadata_as_columns(pack):
    found = (
        pl.scan_parquet(pack)
        .filter(pl.col("labels").map.get("app") == "cart", pl.col("status") == "202")
        .select("line", "timestamp", "nanos")
        .collect()
    )

    assert found["line"].to_list() == ["cart 2"]
    assert found["timestamp"].dt.epoch("us").to_list() == [AT // 1000]
    assert found["nanos"].to_list() == [791]


def test_every_column_has_an_iceberg_compatible_type(pack):
    """No unsigned integers and no ns timestamps, which Spark and Iceberg refuse."""
    types = {name: str(kind) for name, kind, *_ in duckdb.sql(
        f"DESCRIBE SELECT * FROM '{pack}'").fetchall()}  # fmt: skip

    assert types == {
        "stream": "BIGINT",
        "timestamp": "TIMESTAMP WITH TIME ZONE",
        "nanos": "INTEGER",
        "service_name": "VARCHAR",
        "labels": "MAP(VARCHAR, VARCHAR)",
        "status": "VARCHAR",
        "line": "VARCHAR",
    }


def test_metadata_column_with_a_colliding_name_gets_a_suffix(tmp_path):
    """Names that differ only in case collide too, because SQL is case-insensitive."""
    metadata = {"line": "1", "Status": "2", "status": "3", "labels": "4"}
    path = tmp_path / "pack.parquet"
    path.write_bytes(written(batch_of([({"app": "a"}, 1, "x", metadata)]))[0])

    found = duckdb.sql(
        f"SELECT line, line_, \"Status\", status_, labels_ FROM '{path}'"
    )

    assert found.fetchall() == [("x", "1", "2", "3", "4")]


def test_pack_with_shapes_has_its_lines_untouched(tmp_path):
    rng = random.Random(1)
    lines = [f"status={200 + n % 3} id={rng.getrandbits(256):x}" for n in range(900)]
    rows = [({"app": "a"}, AT + n, x, {"status": "x"}) for n, x in enumerate(lines)]
    path = tmp_path / "pack.parquet"
    path.write_bytes(written(batch_of(rows))[0])

    found = duckdb.sql(f"SELECT status, line FROM '{path}'")

    assert found.fetchall() == [("x", line) for line in lines]
    assert opened(path.read_bytes()).footer.shapes


def field_ids_of(path):
    """Return (name, field id) pairs, without the root and `key_value` group nodes."""
    schema = duckdb.sql(
        f"""SELECT name, field_id FROM parquet_schema('{path}')
        WHERE name NOT IN ('schema', 'key_value')"""
    )
    return schema.fetchall()


def test_field_ids_are_stable_across_packs(tmp_path):
    ids = []
    for metadata in ({"status": "1"}, {"Status": "1", "a": "2", "status": "3"}):
        path = tmp_path / f"{len(ids)}.parquet"
        batch = batch_of([({"app": "a"}, 1, "x", metadata)])
        path.write_bytes(written(batch, has_rest=True)[0])
        ids.append(field_ids_of(path))

    assert ids[0] == [
        *(("stream", 1), ("timestamp", 2), ("nanos", 3), ("service_name", 4)),
        *(("labels", 5), ("key", 6), ("value", 7), ("line", 8)),
        *(
            (name, 1000 + crc32c(name.encode()) % 1_999_999_000)
            for name in ("detected_level", "level", "status")
        ),
        *(("metadata", 9), ("key", 10), ("value", 11)),
    ]
    assert dict(ids[1])["status_"] == dict(ids[0])["status"] != dict(ids[1])["Status"]


def test_metadata_with_a_colliding_field_id_goes_to_the_map(monkeypatch):
    monkeypatch.setattr(pack_schema, "metadata_id_of", lambda _: 1000)
    data, _ = written(batch_of([({"app": "a"}, 1, "x", {"a": "1", "b": "2"})]))

    assert rows_read(opened(data))[0][3:] == ({"a": "1"}, {"b": "2"})


def test_row_groups_have_statistics_of_service_and_time():
    rows = [({"service_name": name}, AT, "x" * 100) for name in ("cart", "users")]
    data, _ = written(batch_of(rows), is_merged=True, row_group_bytes=400)
    footer = pq.read_metadata(io.BytesIO(data))

    groups = [footer.row_group(number) for number in range(footer.num_row_groups)]

    services = [group.column(3).statistics for group in groups]
    assert [(s.min, s.max) for s in services] == [("cart",) * 2, ("users",) * 2]
    assert {group.column(1).statistics.min_raw for group in groups} == {AT // 1000}
