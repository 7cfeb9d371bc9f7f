"""Responses of the legacy API at `/api/prom`: labels as strings, times as RFC 3339."""

from collections.abc import Iterable, Mapping, Sequence
from typing import Any

from loki_py.api.query.encode import encode_json, with_warnings
from loki_py.base.encoding.rfc3339 import print_time
from loki_py.errors import RequestRejected
from loki_py.logql.exec.tail_leaf import TailEntries
from loki_py.model.labels import quote
from loki_py.model.results import Data, Labels, Streams


def query_with_regexp(query: str, regexp: str) -> str:
    """Return the query with a line filter for `regexp`, unless that is empty."""
    # The filter goes on a new line, because the query may end with a comment.
    return f"{query}\n|~ {quote(regexp)}" if regexp else query


def encode_legacy_result(
    data: Data, stats: Mapping[str, Any], warnings: Sequence[str] = ()
) -> bytes:
    """Return the response to a query.

    Raises: RequestRejected if the result has samples instead of entries.
    """
    if not isinstance(data, Streams):
        raise RequestRejected(
            "rpc error: code = Code(400) desc = legacy endpoints only support streams"
            " result type"
        )
    edges = data.offsets.tolist()
    streams = legacy_streams(data, zip(data.labels, edges[:-1], edges[1:], strict=True))
    response = with_warnings({"streams": streams, "stats": stats}, warnings)
    return encode_json(response) + b"\n"


def legacy_streams(
    entries: Streams | TailEntries, runs: Iterable[tuple[Labels, int, int]]
) -> list[dict[str, Any]]:
    """Return a legacy stream object for each (labels, start, end) in `runs`."""
    pairs = zip(entries.timestamp_ns.tolist(), entries.line.to_pylist(), strict=True)
    rows = [{"ts": print_time(at, fraction=True), "line": line} for at, line in pairs]
    return [
        {"labels": labels_text(labels), "entries": rows[start:end]}
        for labels, start, end in runs
    ]


def labels_text(labels: Labels) -> str:
    return "{" + ", ".join(f"{name}={quote(value)}" for name, value in labels) + "}"
