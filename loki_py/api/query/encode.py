"""Encode results as JSON, as Loki's query API does.

As in Go's encoder, `<`, `>`, `&` and the two Unicode line separators are escaped, so
that responses can be embedded in a web page.
"""

import io
from bisect import bisect_right
from collections.abc import Iterator, Mapping, Sequence
from itertools import pairwise
from typing import Any

import msgspec
import numpy as np
import polars as pl
import pyarrow as pa
import pyarrow.compute as pc

from loki_py.api.query.numbers import points_of, seconds_of, strings_of, text_of
from loki_py.base.kernels.sandbox import Output, run
from loki_py.base.runtime.checkpoints import checkpoint
from loki_py.logql.exec.label_keys import Key, keys_of
from loki_py.model.batch import Rows, bytes_of, offsets_of
from loki_py.model.labels import LabelSet
from loki_py.model.results import (
    Categories,
    Data,
    Matrix,
    Scalar,
    Streams,
    Vector,
)
from loki_py.model.stream_list import ITERATED_AT_ONCE, StreamList

STREAMED_ROWS_MIN = 5_000
"""Log results with more rows than this are encoded and sent batch by batch."""

BATCH_ROWS = 2_000
BATCH_BYTES = 1 << 20
"""A batch ends after BATCH_ROWS rows, or with the line that reaches BATCH_BYTES."""

_ESCAPE_BYTES = len(r"\u003c")
_ENTRY_BYTES = len(f',["{-(2**63)}",""]')

CATEGORIZE_LABELS = "categorize-labels"
_ESCAPES = (
    (b"<", b"\\u003c"),
    (b">", b"\\u003e"),
    (b"&", b"\\u0026"),
    ("\u2028".encode(), b"\\u2028"),
    ("\u2029".encode(), b"\\u2029"),
)
_encoder = msgspec.json.Encoder()


def encode_json(value: Any) -> bytes:
    """Return JSON in which characters with a meaning in HTML are escaped."""
    return _safe_in_html(_encoder.encode(value))


def _safe_in_html(encoded: bytes) -> bytes:
    for plain, escaped in _ESCAPES:
        # Most responses need no escaping, and searching for one byte is fast.
        if plain[0] in encoded:
            encoded = encoded.replace(plain, escaped)
    return encoded


def encode_result(
    data: Data, stats: Mapping[str, Any], warnings: Sequence[str] = ()
) -> bytes:
    """Return the response to a query or a range query."""
    return b"".join(encode_batches(data, stats, warnings))


def encode_batches(
    data: Data,
    stats: Mapping[str, Any],
    warnings: Sequence[str] = (),
    *,
    batch_rows: int = BATCH_ROWS,
) -> Iterator[bytes]:
    """Yield a query's response in batches, so that large results need little memory."""
    fields: dict[str, Any] = {"resultType": type(data).__name__.lower()}
    if isinstance(data, Streams) and data.categories is not None:
        fields["encodingFlags"] = [CATEGORIZE_LABELS]
    yield b'{"status":"success","data":%b,"result":[' % encode_json(fields)[:-1]
    match data:
        case Streams():
            yield from _encoded_streams(data, batch_rows)
        case Matrix():
            yield _encoded_matrix(data)
        case Vector():
            yield encode_json(_shown_vector(data))[1:-1]
        case Scalar():
            seconds = seconds_of(np.array([data.timestamp_ns]))[0]
            yield encode_json([seconds, text_of(data.value)])[1:-1]
    end = b"]"
    if isinstance(data, Streams) and data.ids is not None:
        end += b',"ids":' + encode_json(data.ids)
    if isinstance(data, Streams) and data.next_id is not None:
        end += b',"next":' + encode_json(data.next_id)
    end += b',"stats":%b}' % encode_json(stats)
    if warnings:
        end += b',"warnings":' + encode_json(list(warnings))
    yield end + (b"}\n" if isinstance(data, Streams) else b"}")


def with_warnings(
    response: Mapping[str, Any], warnings: Sequence[str]
) -> Mapping[str, Any]:
    """Return a response with the field `warnings`, if there are any."""
    return {**response, "warnings": warnings} if warnings else response


def encode_names(names: Sequence[str], warnings: Sequence[str] = ()) -> bytes:
    """Return the response to a labels or label values request.

    As in Loki, there is no `data` if there are no values.
    """
    response: dict[str, Any] = {"status": "success"}
    if names:
        response["data"] = list(names)
    return encode_json(with_warnings(response, warnings)) + b"\n"


def encode_series(series: StreamList, warnings: Sequence[str] = ()) -> bytes:
    """Return the label sets, sorted by their text."""
    order = pc.sort_indices(series.texts_at(np.arange(len(series)))).to_numpy()
    empty = encode_json(with_warnings({"status": "success", "data": []}, warnings))
    head, _, tail = empty.partition(b"[]")
    body = io.BytesIO()  # joining a list of parts would need twice the memory
    body.write(head + b"[")
    for start in range(0, len(order), ITERATED_AT_ONCE):
        checkpoint()
        positions = order[start : start + ITERATED_AT_ONCE].astype(np.int64)
        objects = _as_objects(pl.Series(series.texts_at(positions)))
        body.write(b"," if start else b"")
        body.write(_safe_in_html(objects.str.join(",").item().encode()))
    body.write(b"]" + tail + b"\n")
    return body.getvalue()


def _as_objects(texts: pl.Series) -> pl.Series:
    """Turn canonical texts into JSON objects, mostly by replacing their punctuation."""
    found = texts.str.replace_many(['="', '", '], ['":"', '","'])
    found = found.str.replace("{", '{"', literal=True)
    # These have escapes, no labels, or a value whose edge looks like punctuation.
    rare = texts.str.contains_any(["\\", "{}", '=", ', '="}']).arg_true()
    objects = [encode_json(LabelSet.of_text(t).as_dict).decode() for t in texts[rare]]
    return found.scatter(rare, objects) if objects else found


def _encoded_streams(data: Streams, batch_rows: int) -> Iterator[bytes]:
    """Yield the JSON objects of the streams with commas between them, in batches."""
    edges: list[int] = data.offsets.tolist()
    keys = keys_of(data.labels)
    line_start = offsets_of(data.line)
    start = 0
    while start < len(data):
        full = int(line_start.searchsorted(line_start[start] + BATCH_BYTES))
        end = min(start + batch_rows, full, len(data))
        low, high = bisect_right(edges, start) - 1, bisect_right(edges, end - 1)
        labels = _objects_of(keys[low:high])
        text, at = _printed(data, slice(start, end))
        cuts = at[[0, *(data.offsets[low + 1 : high] - start).tolist(), -1]].tolist()
        parts: list[bytes | memoryview] = []
        for stream, (a, b) in enumerate(pairwise(cuts), low):
            first, last = edges[stream], edges[stream + 1]
            if first >= start:
                opening = b',{"stream":' if first else b'{"stream":'
                parts += opening, labels[stream - low], b',"values":[', text[a + 1 : b]
            else:
                parts.append(text[a:b])
            if last <= end:
                parts.append(b"]}")
        yield b"".join(parts)
        start = end


def _printed(data: Streams, rows: slice) -> tuple[memoryview, Rows]:
    """Return the entries as JSON, each preceded by a comma, and each entry's offset."""
    lines = data.line[rows]
    count, text = len(lines), bytes_of(lines)
    extra = text[:0]
    extra_start = np.zeros(count + 1, np.int64)
    if data.categories is not None:
        shown, index = category_objects(data.categories, rows)
        column = pa.array([b"," + each for each in shown], pa.large_binary()).take(
            index
        )
        extra, extra_start = bytes_of(column), offsets_of(column)
    printed, start = run(
        "print_entries",
        count,
        np.ascontiguousarray(data.timestamp_ns[rows]),
        text,
        offsets_of(lines),
        extra,
        extra_start,
        Output(np.uint8, _ENTRY_BYTES * count + _ESCAPE_BYTES * len(text) + len(extra)),
        Output(np.uint32, count + 1),
    )
    return printed.data, start


def _objects_of(keys: Sequence[Key]) -> list[bytes]:
    """Return each label set as a JSON object."""
    joined = b"\xff".join([*keys, b""])
    printed, _, (size,) = run(
        "print_labels",
        *(joined, len(joined)),
        *(Output(np.uint8, _ESCAPE_BYTES * len(joined)), Output(np.uint8, len(joined))),
        Output(np.uint32, 1),
    )
    return printed[:size].tobytes().split(b"\xff")[:-1]


def category_objects(
    categories: Categories, rows: slice = slice(None)
) -> tuple[list[bytes], Rows]:
    """Return the distinct category objects as JSON, and each entry's index in them.

    The category object is the third element of an entry in a response. It holds the
    entry's structured metadata and parsed labels.
    """
    width = len(categories.parsed)
    code = (
        categories.structured_metadata_index[rows] * width
        + categories.parsed_index[rows]
    )
    used, index = np.unique(code, return_inverse=True)
    metadata, parsed = map(keys_of, (categories.structured_metadata, categories.parsed))
    keys = [*map(metadata.__getitem__, (used // width).tolist())]
    keys += map(parsed.__getitem__, (used % width).tolist())
    objects = _objects_of(keys)
    return [*map(_category_object, objects, objects[len(used) :], strict=False)], index


def _category_object(metadata: bytes, parsed: bytes) -> bytes:
    if parsed == b"{}":
        return parsed if metadata == b"{}" else b'{"structuredMetadata":%b}' % metadata
    if metadata == b"{}":
        return b'{"parsed":%b}' % parsed
    return b'{"structuredMetadata":%b,"parsed":%b}' % (metadata, parsed)


def _shown_vector(vector: Vector) -> list[dict[str, Any]]:
    seconds = seconds_of(np.array([vector.timestamp_ns]))[0]
    return [
        {"metric": dict(labels), "value": (seconds, text)}
        for labels, text in zip(vector.labels, strings_of(vector.values), strict=True)
    ]


def _encoded_matrix(matrix: Matrix) -> bytes:
    parts: list[bytes | memoryview] = []
    # msgspec never frees the iterator of anything but a list.
    metrics = _safe_in_html(_encoder.encode_lines([*map(dict, matrix.labels)]))
    for labels, points in zip(metrics.splitlines(), points_of(matrix), strict=True):
        parts += b",", b'{"metric":', labels, b',"values":[', points, b"]}"
    return b"".join(parts[1:])
