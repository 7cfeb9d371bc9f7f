"""Import DuckDB, which the client's own distribution makes optional."""

from typing import Any, TypeAlias

try:
    import duckdb
except ModuleNotFoundError as error:
    error.add_note("SQL needs the extra [sql]: pip install duckdb pyarrow")
    raise

__all__ = ["Connection", "Relation", "duckdb", "rows_of"]

Connection: TypeAlias = duckdb.DuckDBPyConnection
Relation: TypeAlias = duckdb.DuckDBPyRelation


def rows_of(connection: Connection, statement: str) -> list[Any]:
    return connection.execute(statement).fetchall()
