"""Put the rows of exports into DuckDB, within a bounded memory."""

from collections.abc import Callable, Sequence
from contextlib import closing
from dataclasses import dataclass
from typing import TypeAlias

from loki_py.client.arrow import pa
from loki_py.client.export import Batches, ExportQuery
from loki_py.client.sql.engine import Connection, rows_of

Source: TypeAlias = Callable[[ExportQuery], Batches]

HELD_BYTES_MAX = 96 << 20
"""DuckDB reads this much of all tables in place. It gets a copy of the rest, which it
can spill to disk."""


@dataclass(slots=True)
class Fetcher:
    """Fetches the tables of one database.

    Attributes:
        asked: the range and the step of the user's options.
        on_rows: is told the number of rows of each batch.
    """

    connection: Connection
    source: Source
    asked: ExportQuery
    on_rows: Callable[[int], None]
    _held_bytes: int = 0
    _count: int = 0

    def fetch(self, query: ExportQuery, rows_max: int | None) -> tuple[str, int]:
        """Return a subquery with the rows of an export, and their number."""
        self._count += 1
        held, copied = f"_held_{self._count}", f"_copied_{self._count}"
        batches, rows_count, has_copies = list[pa.RecordBatch](), 0, False
        with closing(self.source(query)) as found:
            for batch in found:
                batches.append(batch)
                rows_count += len(batch)
                self._held_bytes += batch.get_total_buffer_size()
                self.on_rows(len(batch))
                if self._held_bytes > HELD_BYTES_MAX:
                    self._copy(batches, copied, is_first=not has_copies)
                    batches, has_copies = [batch.slice(0, 0)], True
                if rows_max is not None and rows_count >= rows_max:
                    break
        self.connection.register(held, pa.Table.from_batches(batches))
        copies = f"FROM {copied} UNION ALL " if has_copies else ""
        return f"({copies}FROM {held})", rows_count

    def _copy(
        self, batches: "Sequence[pa.RecordBatch]", table: str, *, is_first: bool
    ) -> None:
        self.connection.register("_batches", pa.Table.from_batches(batches))
        head = f"CREATE TABLE {table} AS" if is_first else f"INSERT INTO {table}"
        rows_of(self.connection, f"{head} FROM _batches")
        self.connection.unregister("_batches")
        self._held_bytes -= sum(b.get_total_buffer_size() for b in batches if len(b))
