"""Find the lines of one request, whether its id is in lines, metadata or labels.

LogQL has no filter for "anywhere", and an `or` over lines and metadata could not use
the Bloom filters. So there are queries for each, and their results are merged.
"""

import re
from collections.abc import Iterable, Iterator
from typing import Any, NamedTuple

import polars as pl

from loki_py.analysis.insights.sample import Sample
from loki_py.errors import ValidationFailed
from loki_py.logql import ast
from loki_py.logql.lexer import SYMBOLS
from loki_py.logql.printer import print_expr
from loki_py.logql.required_strings import ALTERNATIVES_MAX
from loki_py.model.labels import quote
from loki_py.model.matchers import literal_regex
from loki_py.model.results import Labels, Streams

ID_CHARS_MAX = 200
NAMES_MAX = 40

LONG_CHARS = 16
"""A shorter id must be a whole word, as it could be part of another by chance."""

USUAL_NAMES = (
    "trace_id", "traceId", "traceID", "TraceId", "traceid", "request_id", "requestId",
    "correlation_id",
)  # fmt: skip
"""These names are searched even if they are too rare to be in the sample."""

_ID_NAME = r"(?i)^\w*(trace(parent)?|(trace|req|request|correlation|transaction)_?id)$"
# An escape sequence or a colour before a word may end with a letter.
_WORD = r"(^|[^0-9a-z]|\\[nrt]|\[[0-9;]*m){}([^0-9a-z]|$)"
_TRACEPARENT = re.compile(r"(?i)[0-9a-f]{2}-([0-9a-f]{32})-[0-9a-f]{16}-[0-9a-f]{2}")


class TraceLine(NamedTuple):
    timestamp_ns: int
    labels: Labels
    line: str
    metadata: Labels
    id: str


def trace_id_of(text: str) -> str:
    """Return the id in what a user pasted. Raises: ValidationFailed."""
    text = text.strip()
    if not 0 < len(text) <= ID_CHARS_MAX:
        raise ValidationFailed(
            f"id has {len(text)} characters; expected 1 to {ID_CHARS_MAX}"
        )
    parent = _TRACEPARENT.fullmatch(text)
    return parent[1] if parent else text


def id_fields(sample: Sample, *, id_chars: int) -> list[dict[str, Any]]:
    """Return the labels and metadata that may hold an id, by their name or length.

    Each has its `name`, and `is_wrapped` if its values are longer than the id.
    """
    length = pl.col("value").str.len_chars()
    is_named = pl.col("name").str.contains(_ID_NAME)
    is_alike = (length == id_chars) & pl.col("name").str.contains(r"^[A-Za-z_]\w*$")
    is_alike &= ~pl.col("name").str.to_lowercase().is_in(SYMBOLS)
    cells = sample.cells.filter(pl.col("source") != "parsed", is_named | is_alike)
    names = cells.group_by("name").agg(is_wrapped=length.max() > id_chars)
    return names.sort(~is_named, "name").head(NAMES_MAX).to_dicts()


def trace_queries(
    query: ast.LogQuery, trace_id: str, fields: list[dict[str, Any]]
) -> list[str]:
    """Return the queries that together find an id, within the streams of `query`."""
    literal = literal_regex(trace_id)
    word = literal if len(trace_id) >= LONG_CHARS else _WORD.format(literal)
    names = dict.fromkeys([*USUAL_NAMES, *(each["name"] for each in fields)])
    spellings = dict.fromkeys([trace_id, trace_id.lower(), trace_id.upper()])
    equal = [f"{name}={quote(text)}" for name in names for text in spellings]
    within = quote(f"(?is).*{word}.*")
    wrapped = [f"{each['name']}=~{within}" for each in fields if each["is_wrapped"]]
    filters = [f"|~ {quote(f'(?i){word}')}"]
    filters += [
        f"| {' or '.join(tests[at : at + ALTERNATIVES_MAX])}"  # more would skip no data
        for tests in (equal, wrapped)
        for at in range(0, len(tests), ALTERNATIVES_MAX)
    ]
    return [f"{print_expr(query)} {each}" for each in filters]


def merged(results: Iterable[Streams]) -> list[TraceLine]:
    """Return the distinct lines of categorized results, the oldest first."""
    distinct = dict.fromkeys(line for each in results for line in _lines_of(each))
    return sorted(distinct, key=lambda line: line.timestamp_ns)


def _lines_of(result: Streams) -> Iterator[TraceLine]:
    categories, ids = result.categories, result.ids
    if categories is None or ids is None:
        return
    times_ns, lines = result.timestamp_ns.tolist(), result.line.to_pylist()
    for stream, labels in enumerate(result.labels):
        for row in range(*result.offsets[stream : stream + 2]):
            at = categories.structured_metadata_index[row]
            metadata = categories.structured_metadata[at]
            yield TraceLine(times_ns[row], labels, lines[row], metadata, ids[row])
