"""Run statements: fetch their tables, and let DuckDB do the rest."""

import difflib
import re
import tempfile
import threading
from collections import defaultdict
from collections.abc import Callable, Iterator, Mapping, Sequence
from concurrent.futures import Future, wait
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from functools import partial
from typing import TypeVar

from loki_py.client.arrow import pa
from loki_py.client.export import ExportQuery, Warn
from loki_py.client.sql.column_types import NUMBERS, Kinds, type_of
from loki_py.client.sql.conditions import SERVICE
from loki_py.client.sql.engine import Connection, Relation, duckdb, rows_of
from loki_py.client.sql.failure import SqlFailed
from loki_py.client.sql.fetching import Fetcher, Source
from loki_py.client.sql.statement import Need, needs_of_tokens, needs_of_tree
from loki_py.client.sql.syntax import (
    Node,
    Token,
    identifier,
    literal,
    statements_of,
    tree_of,
)
from loki_py.client.sql.tables import MACRO, Table
from loki_py.client.sql.text_uses import ordered_columns, text_uses
from loki_py.errors import LokiError

T = TypeVar("T")

MEMORY_LIMIT = "512MB"
"""Beyond this, DuckDB spills to a temporary directory."""

SANDBOX_DISK_LIMIT = "4GB"

SAMPLED_ROWS = 5_000
"""The columns that an error suggests are those of this many rows."""

SIMILAR_MAX, LISTED_MAX = 3, 30

INTERRUPT_S_MAX = 2.0

_RULES = {"default_collation", "default_order"}
"""These settings change what a condition or a sort means, so all is fetched."""


@dataclass(frozen=True, slots=True)
class Options:
    """How statements run.

    Attributes:
        asked: the range and the step of all tables.
        timezone: of times without an offset, and of days; "" for the machine's.
        is_sandboxed: allows only one SELECT, and no file or network.
        threads_count: 0 for one per core of the machine.
        on_rows: is told how many further rows have arrived.
    """

    asked: ExportQuery
    warn: Warn
    timezone: str = "UTC"
    is_sandboxed: bool = False
    threads_count: int = 0
    on_rows: Callable[[int], None] = lambda _: None


@contextmanager
def database_of(source: Source, options: Options) -> "Iterator[Database]":
    """Yield an empty database; in the block, DuckDB's errors become SqlFailed."""
    with tempfile.TemporaryDirectory(prefix="loki-py-sql-") as folder:
        settings = {
            "memory_limit": MEMORY_LIMIT,
            "temp_directory": folder,
            "autoinstall_known_extensions": "false",
            "python_enable_replacements": "false",
        }
        if options.threads_count:
            settings["threads"] = str(options.threads_count)
        # These can be set only in a running database.
        later = {"TimeZone": options.timezone} if options.timezone else {}
        if options.is_sandboxed:
            settings["max_temp_directory_size"] = SANDBOX_DISK_LIMIT
            settings["autoload_known_extensions"] = "false"
            later |= {"enable_external_access": "false", "lock_configuration": "true"}
        setting = "".join(f"SET {k} = {literal(v)};" for k, v in later.items())
        try:
            with duckdb.connect(config={**settings}) as connection:
                rows_of(connection, setting + MACRO)
                yield Database(connection, source, options)
        except duckdb.Error as error:
            raise SqlFailed(str(error)) from None
        except RecursionError:
            raise SqlFailed("the statement is nested too deeply") from None


class Database:
    """A result is valid until the next statement, or the end of `database_of`."""

    def __init__(
        self, connection: Connection, source: Source, options: Options
    ) -> None:
        self.connection, self._options = connection, options
        self._fetcher = Fetcher(connection, source, options.asked, options.on_rows)
        self._has_other_rules = False

    def run(self, text: str) -> Relation | None:
        """Run statements in turn; return the last one's result, which is lazy.

        Raises: SqlFailed, and the errors of the source.
        """
        duckdb.extract_statements(text)  # reports a typo before anything is fetched
        statements, result = statements_of(text), None
        if not statements:
            raise SqlFailed("there is no statement")
        if self._options.is_sandboxed and statements[1:]:
            raise SqlFailed("only one statement is allowed")
        for tokens in statements:
            result = self._run_one(tokens)
        return result

    def computed(self, work: Callable[[], T]) -> T:
        """Call DuckDB on another thread, because it does not notice Ctrl-C itself."""
        result = Future[T]()

        def compute() -> None:
            try:
                result.set_result(work())
            except Exception as error:  # noqa: BLE001  # the caller gets it
                result.set_exception(error)

        threading.Thread(target=compute, daemon=True).start()
        try:
            return result.result()
        except KeyboardInterrupt:
            self.connection.interrupt()
            wait([result], INTERRUPT_S_MAX)
            raise

    def table_of(self, text: str) -> "pa.Table":
        """Like `run`, but return the whole result; without one, no columns."""
        if (result := self.run(text)) is None:
            return pa.table({})
        found = self.computed(with_microseconds(result).to_arrow_table)
        columns = [
            column.cast(pa.duration("us")) if str(kind) == "INTERVAL" else column
            for column, kind in zip(found.columns, result.types, strict=True)
        ]
        return pa.table(columns, result.columns)

    def _run_one(self, tokens: Sequence[Token]) -> Relation | None:
        text = "".join(token.text for token in tokens)
        tree = tree_of(self.connection, text)
        if tree is None and self._options.is_sandboxed:
            raise SqlFailed("only SELECT is allowed; a PIVOT needs its values after IN")
        if tree and not self._has_other_rules:
            needs = needs_of_tree(self.connection, tree)
        else:
            self._has_other_rules |= any(each.word in _RULES for each in tokens)
            needs = needs_of_tokens(self.connection, tokens)
        tables = self._fetched(needs)
        while True:  # each round adds a column that the statement names
            with_casts = self._show(tables, text, tree or {})
            try:
                return self.computed(partial(self.connection.sql, with_casts))
            except duckdb.BinderException as error:
                if not (name := _name_in(error, tables)):
                    raise
            self._add_column([table for table in tables if name in table.absent], name)

    def _fetched(self, needs: Sequence[Need]) -> list[Table]:
        by_query = defaultdict[str | None, list[Need]](list)
        for need in needs:
            by_query[need.query].append(need)
        tables = [Table(self._fetcher, own) for own in by_query.values()]
        for table in tables:
            table.fetch()
        for table in tables:
            for name in table.own_names.intersection(table.absent):
                if any(name.lower() in other.fields for other in tables):
                    self._add_column([table], name)
        return tables

    def _show(self, tables: Sequence[Table], text: str, tree: Node) -> str:
        """Create the views; return the statement with the casts that it needs.

        A name has one type in all tables, so that they can be joined.
        """
        found = defaultdict[str, Kinds](lambda: Kinds(0))
        for table in tables:
            for name, field in table.fields.items():
                found[name] |= field.kinds
        found[SERVICE] = Kinds.TEXT
        text, as_text = text_uses(self.connection, text, tree, found)
        kinds = found | dict.fromkeys(as_text, Kinds.TEXT)
        for name in sorted({*ordered_columns(tree)} & found.keys()):
            has_numbers = found[name] & (NUMBERS | Kinds.DURATION)
            if has_numbers and type_of(kinds[name]) == "VARCHAR":
                why = "is used as" if name in as_text else "has values that are"
                self._options.warn(
                    f"{name} is ordered as text, because it {why} text; "
                    f"TRY_CAST({name} AS DOUBLE) gives its numbers"
                )
        for table in tables:
            table.show(kinds)
        return text

    def _add_column(self, tables: Sequence[Table], name: str) -> None:
        """Give one of the tables a column that none of its rows has by this name.

        Raises: SqlFailed if the name is probably wrong.
        """
        known: set[str] = set()
        for table in sorted(tables, key=lambda each: each.rows_count > 0):
            if not table.rows_count:
                return table.add_empty(name)
            columns = table.sampled_columns(SAMPLED_ROWS)
            for column, label in columns.items():
                if column.lower() == name.lower() and table.rename(name, label):
                    return None
            with suppress(LokiError):  # as for a name that is a keyword of LogQL
                if table.has_elsewhere(name):
                    return table.add_empty(name)
            known |= {*columns}
        raise SqlFailed(_unknown_column(name, tables, known))


def converted(result: Relation, templates: Mapping[str, str]) -> Relation:
    """Put each column into the `{0}` of the template for its type, if there is one."""
    columns = enumerate(zip(result.columns, result.types, strict=True), 1)
    return result.project(
        ", ".join(  # by position, because names can repeat
            f"{templates.get(str(kind), '{0}').format(f'#{n}')} AS {identifier(name)}"
            for n, (name, kind) in columns
        )
    )


def with_microseconds(result: Relation) -> Relation:
    """Convert intervals, which data frames lack, and which Parquet would round."""
    return converted(result, {"INTERVAL": "epoch_us({0})"})


def _name_in(error: Exception, tables: Sequence[Table]) -> str:
    """Return the absent column that an error is about, or ""."""
    reason = str(error).partition("\n")[0]
    if not re.search("not found|does not (have|exist)", reason):
        return ""
    absent = (name for table in tables for name in table.absent)
    return next((name for name in absent if f'"{name}"' in reason), "")


def _unknown_column(name: str, tables: Sequence[Table], known: set[str]) -> str:
    similar = difflib.get_close_matches(name, known, SIMILAR_MAX)
    similar += sorted(
        n for n in known if name.lower() in n.lower() and n not in similar
    )
    listed = sorted(known)[:LISTED_MAX] + ["…"] * (len(known) > LISTED_MAX)
    advice = f"Its columns include: {', '.join(listed)}"
    if similar:
        advice = f"Similar columns: {', '.join(similar[:LISTED_MAX])}"
    return (
        f"no line of {' or '.join(map(str, tables))} has the column {name}. {advice}\n"
        "A field within lines needs a parser, as in logql('{app=\"a\"} | json')."
    )
