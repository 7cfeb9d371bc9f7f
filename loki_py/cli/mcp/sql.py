"""The tool `sql`, whose statements reach no file or network, and end in time."""

import math
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import partial
from typing import Annotated, Any

from pydantic import Field

from loki_py.cli.mcp.results import Result, shortened
from loki_py.cli.mcp.selection import Selection
from loki_py.client import Client
from loki_py.client.export import ExportQuery, exported
from loki_py.client.sql.database import Options, database_of
from loki_py.client.sql.engine import Relation
from loki_py.client.sql.failure import SqlFailed

SECONDS_MAX = 60.0
ROWS_MAX, COLUMNS_MAX = 200, 40
VALUE_CHARS_MAX = 1_000
NAME_BYTES_MAX = 60
BATCH_ROWS = 2_048

_PLAIN_TYPES = {"BOOLEAN", "INTEGER", "BIGINT", "DOUBLE"}
"""JSON has values for these."""


def sql(
    client: Client,
    chosen: Selection,
    *,
    statement: Annotated[str, Field(description="One SELECT in DuckDB's SQL.")],
) -> Result:
    """Join, sort and aggregate lines with SQL. Tables have only `start` to `end`.

    `logql('{service_name="a"} | json')` is a table: timestamp, line, and a column for
    each label, metadata and parsed field. `logs` has all lines, without parsed fields.
    Example: SELECT service_name, count(*) FROM logs WHERE trace_id IN
    (SELECT trace_id FROM logql('{service_name="a"} |= "ERROR"')) GROUP BY ALL
    """
    warnings: list[str] = []
    deadline_s = time.monotonic() + SECONDS_MAX

    def check_time(_rows_count: int = 0) -> None:
        if time.monotonic() > deadline_s:
            raise SqlFailed(f"the statement ran for over {SECONDS_MAX:g} s, its limit")

    asked = ExportQuery("", chosen.start_ns, chosen.end_ns)
    options = Options(asked, warnings.append, is_sandboxed=True, on_rows=check_time)
    source = partial(exported, client.connections, warn=warnings.append)
    with (
        database_of(source, options) as database,
        _interrupting(database.connection.interrupt, check_time),
    ):
        result = database.run(statement)
        assert result is not None
        rows, count = _first_rows(result)
    return Result("rows", rows, {}, warnings, items_count=count)


@contextmanager
def _interrupting(
    interrupt: Callable[[], None], check_time: Callable[[], None]
) -> Iterator[None]:
    """Interrupt DuckDB after SECONDS_MAX, and again until the block has ended."""
    ended = threading.Event()

    def watch() -> None:
        wait_s = SECONDS_MAX
        while not ended.wait(wait_s):
            interrupt()
            wait_s = 0.1

    watcher = threading.Thread(target=watch)
    watcher.start()
    try:
        yield
    except Exception:
        check_time()
        raise
    finally:
        ended.set()
        watcher.join()


def _first_rows(result: Relation) -> tuple[list[dict[str, Any]], int]:
    """Return up to ROWS_MAX rows, and the number of all."""
    if (count := len(result.columns)) > COLUMNS_MAX:
        raise SqlFailed(f"{count} columns; select at most {COLUMNS_MAX}")
    names: list[str] = []
    for name in result.columns:
        short = shortened(name, NAME_BYTES_MAX)
        names.append(f"{short}_{len(names) + 1}" if short in names else short)
    values = ", ".join(
        f"{_bounded(f'#{number}', str(kind))} AS c{number}"
        for number, kind in enumerate(result.types, 1)
    )
    rows: list[dict[str, Any]] = []
    count = 0
    for batch in result.project(values).to_arrow_reader(BATCH_ROWS):
        rows += batch.slice(0, ROWS_MAX - len(rows)).to_pylist()
        count += len(batch)
    shown = (map(_json_of, row.values()) for row in rows)
    return [dict(zip(names, row, strict=True)) for row in shown], count


def _bounded(value: str, kind: str) -> str:
    if kind in _PLAIN_TYPES:
        return value
    return f"left({value}::VARCHAR, {VALUE_CHARS_MAX})"


def _json_of(value: object) -> object:
    if isinstance(value, float) and not math.isfinite(value):
        return str(value)
    return shortened(value) if isinstance(value, str) else value
