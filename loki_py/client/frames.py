"""Results of queries: entries, samples and SQL's, as rows, Arrow, polars or pandas.

The columns are `timestamp`, then `line` or `value`, then one per label. If a label has
the name of another column, `_label` is appended to the label's column name.
"""

from abc import ABC, abstractmethod
from collections.abc import Iterable, Iterator, Sequence
from typing import TYPE_CHECKING, Any

from loki_py.client.answers import Rows, Series
from loki_py.client.entries import Entry

if TYPE_CHECKING:
    import pandas as pd
    import polars as pl

NS_PER_MS = 1_000_000
_RESERVED_COLUMNS = {"timestamp", "line", "value"}


class _Frame(ABC):
    """A query result that can be converted to an Arrow, polars or pandas table."""

    _warnings: list[str]

    @property
    def warnings(self) -> list[str]:
        """The store's warnings about the result."""
        return list(self._warnings)

    @abstractmethod
    def to_arrow(self) -> Any:
        """Return a `pyarrow.Table`; timestamps are in UTC."""

    def to_polars(self) -> "pl.DataFrame":
        """Return a polars frame."""
        import polars as pl  # noqa: PLC0415  # slow to import

        frame = pl.from_arrow(self.to_arrow())
        assert isinstance(frame, pl.DataFrame)
        return frame

    def to_pandas(self) -> "pd.DataFrame":
        """Return a pandas frame.

        Raises: ModuleNotFoundError if pandas is not installed; nothing else
            needs it.
        """
        frame: pd.DataFrame = self.to_arrow().to_pandas()
        return frame


class Entries(_Frame):
    """The entries of a log query, sorted by time.

    In tables, the labels of streams are dictionary columns. Structured metadata and
    labels from the query's parsers are string columns.

    Attributes:
        is_truncated: whether more entries match than the limit has allowed.
    """

    def __init__(self, rows: Rows, *, is_truncated: bool = False) -> None:
        self._rows, self._warnings = rows, rows.warnings
        self.is_truncated = is_truncated

    @property
    def lines(self) -> list[str]:
        """The lines, without times and labels."""
        return list(self._rows.lines)

    def __len__(self) -> int:
        return len(self._rows.lines)

    def __iter__(self) -> Iterator[Entry]:
        rows = self._rows
        extras: Iterable[dict[str, str]] = ({} for _ in rows.lines)
        if rows.extras:
            extras = (extra.merged() for extra in rows.extras)
        columns = zip(rows.stream, rows.lines, rows.timestamp_ns, extras, strict=True)
        for stream, line, timestamp_ns, metadata in columns:
            yield Entry(rows.streams[stream], line, timestamp_ns, metadata)

    def __repr__(self) -> str:
        cut = ", truncated by the limit" if self.is_truncated else ""
        return f"<{len(self)} entries of {len({*self._rows.stream})} streams{cut}>"

    def to_arrow(self) -> Any:
        from loki_py.client.arrow import pa  # noqa: PLC0415  # slow to import

        rows = self._rows
        columns = {
            "timestamp": _timestamps(rows.timestamp_ns),
            "line": pa.array(rows.lines, pa.large_string()),
        }
        stream = pa.array(rows.stream, pa.int32())
        extras = [extra.merged() for extra in rows.extras]
        extra_names = {name for extra in extras for name in extra}
        for name in sorted({name for labels in rows.streams for name in labels}):
            values = [labels.get(name) for labels in rows.streams]
            if name in extra_names:
                # This name is both a stream label and metadata; use one column.
                own = (values[index] for index in rows.stream)
                given = zip(extras, own, strict=True)
                found = [extra.get(name, value) for extra, value in given]
                column = pa.array(found, pa.large_string())
            else:
                column = _dictionary(values, stream)
            columns[_column_name(name)] = column
            extra_names.discard(name)
        for name in sorted(extra_names):
            found = [extra.get(name) for extra in extras]
            columns[_column_name(name)] = pa.array(found, pa.large_string())
        return pa.table(columns)


class Samples(_Frame):
    """The samples of a metric query, series by series."""

    def __init__(self, series: list[Series], warnings: list[str] | None = None) -> None:
        self._series, self._warnings = series, warnings or []

    def __len__(self) -> int:
        return sum(len(series.samples) for series in self._series)

    def __iter__(self) -> Iterator[tuple[dict[str, str], list[tuple[int, float]]]]:
        """Yield each series as its labels and a list of (time in ns, value) pairs."""
        for series in self._series:
            samples = [(_ns_of_seconds(at), float(text)) for at, text in series.samples]
            yield series.labels, samples

    def __repr__(self) -> str:
        return f"<{len(self)} samples of {len(self._series)} series>"

    def to_arrow(self) -> Any:
        from loki_py.client.arrow import pa  # noqa: PLC0415  # slow to import

        series = self._series
        samples = [sample for found in series for sample in found.samples]
        owner = [at for at, found in enumerate(series) for _ in found.samples]
        columns = {
            "timestamp": _timestamps([_ns_of_seconds(time) for time, _ in samples]),
            "value": pa.array([float(value) for _, value in samples], pa.float64()),
        }
        index = pa.array(owner, pa.int32())
        for name in sorted({name for found in series for name in found.labels}):
            values = [found.labels.get(name) for found in series]
            columns[_column_name(name)] = _dictionary(values, index)
        return pa.table(columns)


class Table(_Frame):
    """The result of SQL; iterating yields each row as a dictionary."""

    def __init__(self, table: Any, warnings: list[str]) -> None:
        self._table, self._warnings = table, warnings

    def __len__(self) -> int:
        return len(self._table)

    def __iter__(self) -> Iterator[dict[str, Any]]:
        for batch in self._table.to_batches():
            yield from batch.to_pylist()

    def __repr__(self) -> str:
        return f"<{len(self)} rows of {', '.join(self._table.column_names)}>"

    def __arrow_c_stream__(self, requested_schema: object = None) -> object:
        """Let any library read it, as in `polars.DataFrame(result)`."""
        return self._table.__arrow_c_stream__(requested_schema)

    def to_arrow(self) -> Any:
        return self._table


def _column_name(label: str) -> str:
    return f"{label}_label" if label in _RESERVED_COLUMNS else label


def _ns_of_seconds(seconds: float) -> int:
    """Convert seconds to nanoseconds, rounded to the store's millisecond precision."""
    return round(seconds * 1000) * NS_PER_MS


def _timestamps(timestamps_ns: Sequence[int]) -> Any:
    from loki_py.client.arrow import pa  # noqa: PLC0415  # slow to import

    return pa.array(timestamps_ns, pa.int64()).cast(pa.timestamp("ns", "UTC"))


def _dictionary(values: Sequence[str | None], index: Any) -> Any:
    """Return `values[i] for i in index` as a dictionary column."""
    from loki_py.client.arrow import pa  # noqa: PLC0415  # slow to import

    encoded = pa.array(values, pa.string()).dictionary_encode()
    codes = encoded.indices.take(index)
    return pa.DictionaryArray.from_arrays(codes, encoded.dictionary)
