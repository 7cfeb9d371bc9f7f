"""The columns of an export. Pure."""

from collections.abc import Sequence
from typing import NamedTuple

import pyarrow as pa

from loki_py.model.label_maps import MAP_TYPE

TIMESTAMP, LINE, VALUE = "timestamp", "line", "value"
LABELS, METADATA = "labels", "metadata"
LABEL_SUFFIX = "_label"

TEXT_TYPE = pa.large_string()
TIME_TYPE = pa.timestamp("ns", "UTC")

_TYPES = {
    TIMESTAMP: TIME_TYPE,
    LINE: TEXT_TYPE,
    VALUE: pa.float64(),
    LABELS: MAP_TYPE,
    METADATA: MAP_TYPE,
}


class Column(NamedTuple):
    """A column of an export.

    Attributes:
        label: the label, metadata or parsed field that it shows; None for one of
            `own_columns`.
    """

    name: str
    label: str | None = None


def own_columns(*, is_metric: bool) -> list[Column]:
    """Return the columns that together have all of an entry, or of a sample."""
    names = (VALUE, LABELS) if is_metric else (LINE, LABELS, METADATA)
    return [*map(Column, (TIMESTAMP, *names))]


def columns_named(names: Sequence[str], *, is_metric: bool) -> list[Column]:
    """Return the columns that a request names.

    A label that is named like one of `own_columns` is reached by a suffix: `line_label`
    is the label `line`, and `line_label_label` the label `line_label`.
    """
    own = {column.name for column in own_columns(is_metric=is_metric)}

    def column_of(name: str) -> Column:
        if name in own:
            return Column(name)
        is_escaped = name.replace(LABEL_SUFFIX, "") in own
        return Column(name, name.removesuffix(LABEL_SUFFIX) if is_escaped else name)

    return [*map(column_of, names)]


def schema_of(columns: Sequence[Column]) -> pa.Schema:
    return pa.schema(
        (name, _TYPES[name] if label is None else TEXT_TYPE) for name, label in columns
    )
