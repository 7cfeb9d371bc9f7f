"""Print the result of SQL, and the progress towards it."""

import os
import stat
import sys
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Literal

from loki_py.cli.terminal import inert_row, say, shown, shown_json
from loki_py.client.spreadsheets import FORMULA, NEGATIVE_NUMBER

if TYPE_CHECKING:
    from loki_py.client.sql.engine import Connection, Relation

Format = Literal["table", "csv", "jsonl", "parquet"]

BATCH_ROWS = 2_048

TABLE_ROWS_MAX = 10_000
"""The maximum number of rows printed as a table; aligning them holds all in memory."""

TICK_S, LOGGED_TICK_S = 1.0, 5.0
"""The time between progress lines: on a terminal, and elsewhere."""

_JSON_NUMBER = "if(isfinite({0}), to_json({0}), to_json({0}::VARCHAR))"
"""JSON has no numbers for NaN and infinity."""


class Progress:
    """Reports on standard error; on a terminal, each report replaces the last."""

    def __init__(self, *, is_shown: bool) -> None:
        self._is_shown, self._is_terminal = is_shown, sys.stderr.isatty()
        self._rows_count = 0
        self._warnings: set[str] = set()
        self._ended = threading.Event()
        self._lock = threading.Lock()
        self._has_report = False

    def add_rows(self, count: int) -> None:
        self._rows_count += count

    def warn(self, text: str) -> None:
        if text not in self._warnings:
            self._warnings.add(text)
            with self._lock:
                self._erase()
                say(f"warning: {text}")

    @contextmanager
    def ticking(self) -> Iterator[None]:
        if self._is_shown:
            threading.Thread(target=self._tick, daemon=True).start()
        try:
            yield
        finally:
            self.end()

    def end(self) -> None:
        with self._lock:
            self._ended.set()
            self._erase()

    def _tick(self) -> None:
        began_s = time.monotonic()
        while not self._ended.wait(TICK_S if self._is_terminal else LOGGED_TICK_S):
            spent_s = time.monotonic() - began_s
            with self._lock:
                if not self._ended.is_set():
                    self._erase()
                    end = "" if self._is_terminal else "\n"
                    report = f"{spent_s:.0f} s: {self._rows_count:,} rows fetched"
                    print(report, end=end, file=sys.stderr, flush=True)
                    self._has_report = self._is_terminal

    def _erase(self) -> None:
        if self._has_report:
            print("\r\x1b[K", end="", file=sys.stderr, flush=True)
            self._has_report = False


@contextmanager
def replacing(file: Path | None) -> Iterator[Path | None]:
    """Yield where to write a file, so that a failure leaves it as it was."""
    if file is None or (file.exists() and not file.is_file()):  # such as a pipe
        yield file
        return
    file = file.resolve()
    unfinished = file.with_name(f"{file.name}.{os.getpid()}.tmp")
    try:
        unfinished.touch(stat.S_IMODE(file.stat().st_mode) if file.exists() else 0o666)
        yield unfinished
        unfinished.replace(file)
    finally:
        unfinished.unlink(missing_ok=True)


def write_result(
    connection: Connection,
    result: Relation,
    output: Format,
    file: Path | None,
    before_printing: Callable[[], None],
) -> None:
    """Compute the result, and write it to the file or to standard output."""
    from loki_py.client.sql.database import converted, with_microseconds  # noqa: PLC0415

    if output == "parquet":
        with_microseconds(result).write_parquet(str(file), use_tmp_file=False)
        return
    # Select the columns by position, because their names can repeat.
    names = result.columns
    numbers = range(1, len(names) + 1)
    as_strings = ", ".join(f"#{n}::VARCHAR AS c{n}" for n in numbers)
    if output == "table":
        found = result.project(as_strings).limit(TABLE_ROWS_MAX + 1).fetchall()
        before_printing()
        _print_table(names, found)
        return
    if output == "csv":
        # The header is a row like the others, because PIVOT makes names of log text.
        header = connection.values([*names]).project(as_strings)
        row = " || ',' || ".join(_csv_cell(f"c{n}") for n in numbers)
        lines = header.union(result.project(as_strings)).project(row)
    else:
        finite = converted(result, dict.fromkeys(("DOUBLE", "FLOAT"), _JSON_NUMBER))
        lines = finite.set_alias("_row").project("to_json(_row)::VARCHAR")
    with ExitStack() as stack:
        out = sys.stdout
        if file:
            out = stack.enter_context(file.open("w", encoding="utf-8", newline=""))
        escaped = (
            shown_json if output == "jsonl" and not file else partial(shown, out=out)
        )
        for batch in lines.to_arrow_reader(BATCH_ROWS):
            if out.isatty():
                before_printing()
            out.write(escaped("\n".join(batch.column(0).to_pylist())) + "\n")


def _csv_cell(text: str) -> str:
    """Return the SQL of a cell that no spreadsheet evaluates; NULL is an empty one."""
    is_formula = (
        f"regexp_matches({text}, '{FORMULA}') "
        f"AND NOT regexp_matches({text}, '{NEGATIVE_NUMBER}')"
    )
    inert = f"if({is_formula}, chr(39) || {text}, {text})"
    quoted = f"""'"' || replace({inert}, '"', '""') || '"'"""
    needs_quotes = f"""regexp_matches({text}, '^$|[",\\r\\n]')"""
    return f"coalesce(if({needs_quotes}, {quoted}, {inert}), '')"


def _print_table(names: list[str], found: list[tuple[str | None, ...]]) -> None:
    rows = [
        [inert_row("NULL" if cell is None else cell) for cell in row]
        for row in (names, *found[:TABLE_ROWS_MAX])
    ]
    widths = [max(map(len, column)) for column in zip(*rows, strict=True)]
    for row in rows:
        print("  ".join(map(str.ljust, row, widths, strict=True)).rstrip())
    if len(found) > TABLE_ROWS_MAX:
        say(f"warning: only {TABLE_ROWS_MAX} rows are shown; -o csv prints all")
