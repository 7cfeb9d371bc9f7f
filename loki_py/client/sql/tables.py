"""Fetch what a statement needs of a table, and show it as a view of DuckDB."""

import hashlib
import json
import re
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import replace
from functools import reduce
from typing import NamedTuple

from loki_py.client.export import ExportQuery
from loki_py.client.sql.column_types import Kinds, kinds_in, typed
from loki_py.client.sql.conditions import SERVICE, TIMESTAMP, Bounds
from loki_py.client.sql.engine import rows_of
from loki_py.client.sql.failure import SqlFailed
from loki_py.client.sql.fetching import Fetcher
from loki_py.client.sql.statement import LOGQL, LOGS, Need
from loki_py.client.sql.syntax import identifier, literal

MACRO = f"""CREATE MACRO {LOGQL}(q) AS TABLE
    SELECT * FROM query_table('{LOGQL}_' || md5(q)) AS {LOGQL}"""
"""Turns a call into the view of its query, so that the statement stays as it is."""

NAMES_MAX = 250
"""With more names, a table is fetched whole; the store allows 256 columns."""

COLUMNS_MAX = 1_000
"""Of a table that is fetched whole; rarer names are only in the maps."""

NANOS, LINE, VALUE, LABELS, METADATA = "nanos", "line", "value", "labels", "metadata"

_IN_EVERY_LOGS = ("detected_level", "level")
_LOG_QUERY = re.compile(r"(?:[\s(]|#.*\n)*\{")
_LABEL = re.compile(r"[^\W\d]\w*")
_SPECIAL = re.compile(r"[\\.+*?()|\[\]{}^$]")
_OWN_VALUES = {
    TIMESTAMP: f'make_timestamptz(epoch_ns("{TIMESTAMP}") // 1000)',
    NANOS: f'(epoch_ns("{TIMESTAMP}") % 1000)::INTEGER',
}


class Field(NamedTuple):
    """A column for a label, metadata or parsed field.

    Attributes:
        value: its text, as SQL.
    """

    name: str
    value: str
    kinds: Kinds


class Table:
    """`logs`, or the result of one query, for all its mentions in a statement.

    Attributes:
        own_names: see `Need`.
        fields: those of the wanted names that have values, by their lower case.
    """

    def __init__(self, fetcher: Fetcher, needs: Sequence[Need]) -> None:
        self._fetcher, self._query = fetcher, needs[0].query
        self._names = {name for need in needs for name in need.names}
        self._is_whole = any(need.is_whole for need in needs)
        self.is_metric = not _LOG_QUERY.match(self._query or "{")
        self._limit = Need(None) if needs[1:] or self.is_metric else needs[0]
        self._bounds = reduce(Bounds.__or__, (need.bounds for need in needs))
        self._own = self._own_columns()
        self._labels = {
            name: name
            for name in sorted(self._names)
            if name.lower() not in self._own and _LABEL.fullmatch(name)
        }
        self._is_whole |= len(self._labels) > NAMES_MAX
        self._empty: set[str] = set(_IN_EVERY_LOGS if self._query is None else ())
        self._rows, self.rows_count = "", 0
        self.own_names = {name for need in needs for name in need.own_names}
        self.fields: dict[str, Field] = {}

    def __str__(self) -> str:
        return LOGS if self._query is None else f"{LOGQL}({literal(self._query)})"

    @property
    def absent(self) -> list[str]:
        """The names in the statement that may be its columns, but are not."""
        known = {*self.fields, *map(str.lower, self._empty)}
        return [name for name in self._labels if name.lower() not in known]

    def fetch(self) -> None:
        """Raises: SqlFailed, and the errors of the source."""
        query = replace(self._narrowed(), direction=self._limit.direction)
        if not self._is_whole:
            query = replace(query, columns=self._requested())
        self._rows, self.rows_count = self._fetcher.fetch(query, self._limit.rows_max)
        self.fields = {}
        for each in self._all_fields() if self._is_whole else self._named_fields():
            if other := self.fields.get(each.name.lower()):
                raise SqlFailed(
                    f"{self} has both {other.name} and {each.name}, which SQL cannot "
                    f"tell apart; write {METADATA}[{literal(each.name)}]"
                )
            self.fields[each.name.lower()] = each

    def show(self, kinds: Mapping[str, Kinds]) -> None:
        """Create the view; `kinds` has those of each field, in all tables."""
        named = {name.lower() for name in self._names}
        is_listed = self._is_whole and (self._query is None or not self.fields)
        columns = {
            name: _OWN_VALUES.get(name, identifier(name))
            for name in self._own
            if name in named
            or (self._is_whole and name in {TIMESTAMP, LINE, VALUE})
            or (is_listed and (name != NANOS or self._query is None))
        }
        if self._is_whole and SERVICE in columns:
            columns[SERVICE] = f"{LABELS}['{SERVICE}']"
        for key, each in self.fields.items():
            columns[each.name] = typed(each.value, kinds[key])
        for name in sorted(self._empty):
            if name.lower() not in self.fields:
                columns[name] = "NULL::VARCHAR" if name in _IN_EVERY_LOGS else "NULL"
        listed = ", ".join(f"{v} AS {identifier(n)}" for n, v in columns.items())
        # The alias keeps the names of the view from hiding those of the export.
        select = f"SELECT {listed or 'NULL AS _'} FROM {self._rows} AS _export"
        view = LOGS
        if self._query is not None:
            digest = hashlib.md5(self._query.encode(), usedforsecurity=False)
            view = f"{LOGQL}_{digest.hexdigest()}"
        rows_of(self._fetcher.connection, f"CREATE OR REPLACE VIEW {view} AS {select}")

    def add_empty(self, name: str) -> None:
        self._empty.add(name)

    def rename(self, name: str, label: str) -> bool:
        """Fetch again with another label for a column; False if that is its label."""
        if is_new := self._labels[name] != label:
            self._labels[name] = label
            self.fetch()
        return is_new

    def sampled_columns(self, rows_max: int) -> dict[str, str]:
        """Return the label of each column that the newest rows have; "" if none."""
        query = replace(self._narrowed(), direction="backward")
        rows, _ = self._fetcher.fetch(query, rows_max)
        listing = f"SELECT DISTINCT name FROM ({self._cells_of(rows)})"
        labels = [name for (name,) in rows_of(self._fetcher.connection, listing)]
        return dict.fromkeys(self._own, "") | self._columns_of(labels)

    def has_elsewhere(self, name: str) -> bool:
        """Return whether rows have a field that the statement's conditions exclude."""
        whole = replace(self._fetcher.asked, query=self._query or "{}")
        is_cut = self._narrowed() != whole or self._limit.rows_max is not None
        if self.is_metric or not is_cut:
            return False
        query = f'{whole.query}\n| {name} != ""'
        probe = replace(whole, query=query, columns=[TIMESTAMP], direction="backward")
        return self._fetcher.fetch(probe, 1)[1] > 0

    def _own_columns(self) -> Sequence[str]:
        if self._query is None:
            return TIMESTAMP, NANOS, SERVICE, LABELS, LINE, METADATA
        if self.is_metric:
            return TIMESTAMP, NANOS, VALUE, LABELS
        return TIMESTAMP, NANOS, LINE, LABELS, METADATA

    def _narrowed(self) -> ExportQuery:
        """Return the export within the options and the statement's conditions."""
        asked, query = self._fetcher.asked, self._query
        bounds = Bounds(asked.start_ns, asked.end_ns)
        if not self.is_metric:  # whose samples depend on earlier entries
            bounds &= self._bounds
        if query is None:
            query = "{}"
            if bounds.services:
                names = sorted(bounds.services)
                regex = "|".join(_SPECIAL.sub(r"\\\g<0>", name) for name in names)
                query = f"{{{SERVICE}=~{json.dumps(regex, ensure_ascii=False)}}}"
        # The store reads a range without length as one nanosecond.
        start_ns = min(bounds.start_ns, asked.end_ns - 1)
        end_ns = max(bounds.end_ns, start_ns + 1)
        return replace(asked, query=query, start_ns=start_ns, end_ns=end_ns)

    def _requested(self) -> list[str]:
        named = {name.lower() for name in self._names}
        own = (TIMESTAMP if n == NANOS else n for n in self._own if n in named)
        columns = [*own, *map(self._exported_as, self._labels.values())]
        return [*dict.fromkeys(columns)] or [SERVICE]  # the cheapest way to count

    def _exported_as(self, label: str) -> str:
        is_taken = label.replace("_label", "") in {*self._own} - {NANOS, SERVICE}
        return f"{label}_label" if is_taken else label

    def _named_fields(self) -> list[Field]:
        # DuckDB renames columns that differ only in case, so they go by position.
        requested = self._requested()
        aliases = [
            name if name in self._own else f"_{at}" for at, name in enumerate(requested)
        ]
        self._rows = (
            f"(FROM {self._rows} AS _export({', '.join(map(identifier, aliases))}))"
        )
        values = {
            name: identifier(aliases[requested.index(self._exported_as(label))])
            for name, label in self._labels.items()
        }
        cells = " UNION ALL ".join(
            f"SELECT {literal(name)} AS name, {value} AS value FROM {self._rows}"
            for name, value in values.items()
        )
        kinds = kinds_in(self._fetcher.connection, cells) if cells else {}
        return [Field(n, value, kinds[n]) for n, value in values.items() if n in kinds]

    def _all_fields(self) -> list[Field]:
        connection, cells = self._fetcher.connection, self._cells_of(self._rows)
        kinds = kinds_in(connection, cells)
        shown: Iterable[str] = kinds
        if self._query is None or len(kinds) > COLUMNS_MAX:
            # Of `logs`, labels are columns only if the statement names them.
            of_maps = self._cells_of(self._rows, has_labels=self._query is not None)
            commonest = f"""SELECT name FROM ({of_maps}) GROUP BY name
                ORDER BY count(*) DESC, name LIMIT {COLUMNS_MAX}"""
            shown = [name for (name,) in rows_of(connection, commonest)]
        named = {name.lower() for name in self._names}
        labels = {*shown, *(name for name in kinds if name.lower() in named)}
        return [
            Field(column, self._value_in_maps(label), kinds[label])
            for column, label in self._columns_of(labels).items()
        ]

    def _value_in_maps(self, label: str) -> str:
        maps = [LABELS] if self.is_metric else [METADATA, LABELS]
        return f"coalesce({', '.join(f'_export.{m}[{literal(label)}]' for m in maps)})"

    def _cells_of(self, rows: str, *, has_labels: bool = True) -> str:
        maps = [LABELS] * has_labels + [METADATA] * (not self.is_metric)
        entries = " UNION ALL ".join(
            f"SELECT unnest(map_entries({each})) AS entry FROM {rows}" for each in maps
        )
        return f"SELECT entry.key AS name, entry.value AS value FROM ({entries})"

    def _columns_of(self, labels: Iterable[str]) -> dict[str, str]:
        """Return each label by its column, which gets `_` until its name is unique."""
        taken, columns = {*self._own}, {}
        left = sorted(
            (each for each in labels if each != SERVICE or self._query),
            key=lambda name: (name not in self._names, not name.islower(), name),
        )
        suffix = ""
        while left:
            waiting, left = left, []
            for label in waiting:
                if (column := label + suffix).lower() in taken:
                    left.append(label)
                else:
                    taken.add(column.lower())
                    columns[column] = label
            suffix += "_"
        return dict(sorted(columns.items()))
