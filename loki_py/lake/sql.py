"""Run SQL on a tenant's table with DuckDB, in this process.

The table's packs are selected from the index in the same way as for a snapshot, so no
snapshot has to be published first. Objects in a bucket are read through our own client,
because DuckDB would have to download an extension. Blocking.
"""

from collections.abc import Sequence
from datetime import UTC, datetime
from typing import Any

import duckdb
from fsspec.spec import AbstractBufferedFile, AbstractFileSystem

from loki_py.base.system.resources import usable_cores
from loki_py.chunks.pack.schema import REST, SERVICE
from loki_py.compaction.catalog import Catalog
from loki_py.compaction.index_jobs import summarize
from loki_py.compaction.workspace import Workspace
from loki_py.lake.selection import table_of
from loki_py.lake.snapshots import current_state
from loki_py.lake.table import TABLE, LakeTable, PackLayout
from loki_py.storage.abc import ObjectStore

_PROTOCOL = "packs"
_MAP = "MAP(VARCHAR, VARCHAR)"
_TYPES = {
    "timestamp": "TIMESTAMPTZ",
    "nanos": "INTEGER",
    SERVICE: "VARCHAR",
    "labels": _MAP,
    "line": "VARCHAR",
}


class _File(AbstractBufferedFile):  # type: ignore[misc]
    def _fetch_range(self, start: int, end: int) -> bytes:
        if not hasattr(self, "input"):
            self.input = self.fs.store.open_input(self.path)
        return bytes(self.input.read_at(end - start, start))


class _Packs(AbstractFileSystem):  # type: ignore[misc]
    """The packs of a table as a file system."""

    protocol = _PROTOCOL
    cachable = False

    def __init__(self, store: ObjectStore, table: LakeTable) -> None:
        super().__init__()
        self.store = store
        self._sizes = {file.key: file.size_bytes for file in table.files}

    def info(self, path: str, **_: object) -> dict[str, Any]:
        key = self._strip_protocol(path)
        if key not in self._sizes:
            raise FileNotFoundError(key)
        return {"name": key, "size": self._sizes[key], "type": "file"}

    def modified(self, _path: str) -> datetime:
        return datetime.fromtimestamp(0, UTC)  # packs never change

    def _open(self, path: str, **_: object) -> _File:
        return _File(self, path, cache_type="none")


def live_table(space: Workspace, tenant: str) -> LakeTable:
    """Return the tenant's table, built from the current index.

    Raises: Unavailable, UnknownVersion.
    """
    index = summarize(space, tenant)
    catalog = Catalog(damaged=index.damaged)
    catalog.add(index.files)
    published = current_state(space.store, tenant)
    return table_of(
        space.store, catalog, published[1].table if published else LakeTable()
    )


def connect(
    store: ObjectStore, table: LakeTable, location: str
) -> duckdb.DuckDBPyConnection:
    """Return a database in memory with the view `logs`."""
    database = duckdb.connect(
        config={"autoinstall_known_extensions": False, "threads": usable_cores()}
    )
    database.execute("SET TimeZone = 'UTC'")
    folder = location.removeprefix("file://")
    if folder == location:
        database.register_filesystem(_Packs(store, table))
        folder = f"{_PROTOCOL}://"
    # The same column name may hold different metadata in different packs, so the packs
    # of each `PackLayout` get their own SELECT.
    paths: dict[str, list[str]] = {}
    for day in table.days.values():
        selected = [_columns_of(table, layout) for layout in day.layouts]
        for file in day.files:
            paths.setdefault(selected[file.layout], []).append(folder + file.key)
    nulls = [f"NULL::{kind} AS {_identifier(name)}" for name, kind in _TYPES.items()]
    no_rows = _columns_of(table, PackLayout({}, has_rest=False), nulls)
    parts = [
        f"SELECT {columns} FROM read_parquet([{', '.join(map(_literal, files))}], "  # noqa: S608
        "hive_partitioning = false)"
        for columns, files in paths.items()
    ]
    union = " UNION ALL ".join(parts) or f"SELECT {no_rows} LIMIT 0"
    database.execute(f"CREATE VIEW {TABLE} AS {union}")
    return database


def _columns_of(table: LakeTable, layout: PackLayout, fixed: Sequence[str] = ()) -> str:
    """Return the expressions for the table's columns in packs of this layout.

    A name's column has all its values, wherever the pack stores them. So has the map,
    for a name without a column in the table.
    """
    columns = [*(fixed or map(_identifier, _TYPES))]
    columns.append(f"{_rest_of(table, layout)} AS {REST}")
    for name, column in table.columns.items():
        value = f"{REST}[{_literal(name)}]" if layout.has_rest else "NULL::VARCHAR"
        if name in layout.metadata:
            value = _identifier(layout.metadata[name])
        columns.append(f"{value} AS {_identifier(column)}")
    return ", ".join(columns)


def _rest_of(table: LakeTable, layout: PackLayout) -> str:
    """Return the expression for the pack's map and its columns that the table lacks."""
    rest = REST if layout.has_rest else f"NULL::{_MAP}"
    others = {n: each for n, each in layout.metadata.items() if n not in table.columns}
    if not others:
        return rest
    names = ", ".join(map(_literal, others))
    values = ", ".join(map(_identifier, others.values()))
    pairs = f"list_zip([{names}], [{values}])"
    present = f"list_filter({pairs}, lambda pair: pair[2] IS NOT NULL)"
    return f"map_concat({rest}, map_from_entries({present}))"


def _identifier(text: str) -> str:
    return '"' + text.replace('"', '""') + '"'


def _literal(text: str) -> str:
    return "'" + text.replace("'", "''") + "'"
