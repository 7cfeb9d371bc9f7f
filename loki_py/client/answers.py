"""Decode the store's responses to queries. Pure."""

from collections.abc import Hashable, Iterable, Iterator
from dataclasses import dataclass, field
from typing import Any, NamedTuple
from warnings import warn

import msgspec

CATEGORIZE_LABELS = "categorize-labels"
CATEGORIZED = {"X-Loki-Response-Encoding-Flags": CATEGORIZE_LABELS}


class WrongKind(TypeError):
    """The method needs a metric query and got a log query, or the other way round."""


class Extra(msgspec.Struct, frozen=True):
    """An entry's structured metadata, and the labels that the query's parsers added."""

    structured: dict[str, str] = msgspec.field(
        name="structuredMetadata", default_factory=dict
    )
    parsed: dict[str, str] = {}

    def merged(self) -> dict[str, str]:
        """Return metadata and parsed labels together; parsed labels take precedence."""
        return {**self.structured, **self.parsed}


class _Categorized(msgspec.Struct):
    stream: dict[str, str]
    values: list[tuple[str, str, Extra]]


class _Plain(msgspec.Struct):
    stream: dict[str, str]
    values: list[tuple[str, str]]


class Series(msgspec.Struct):
    """One label set and its samples, as (unix seconds, value) pairs."""

    labels: dict[str, str] = msgspec.field(name="metric")
    samples: list[tuple[float, str]] = msgspec.field(name="values")


class SampleAnswer(NamedTuple):
    """The series of a response to a metric query."""

    series: list[Series]
    warnings: list[str]


class _VectorSeries(msgspec.Struct):
    metric: dict[str, str]
    value: tuple[float, str]


class _Result(msgspec.Struct):
    kind: str = msgspec.field(name="resultType")
    result: msgspec.Raw
    stats: msgspec.Raw = msgspec.Raw(b"{}")
    ids: list[str] = []
    next_id: str | None = msgspec.field(name="next", default=None)
    flags: list[str] = msgspec.field(name="encodingFlags", default_factory=list)


class Answer(msgspec.Struct):
    data: _Result
    warnings: list[str] = []


class DroppedEntry(msgspec.Struct, frozen=True):
    """An entry that the store dropped from a tail because we read too slowly."""

    timestamp: str
    labels: dict[str, str]


class _TailFrame(msgspec.Struct):
    streams: msgspec.Raw
    dropped: list[DroppedEntry] | None = msgspec.field(
        name="dropped_entries", default=None
    )
    flags: list[str] = msgspec.field(name="encodingFlags", default_factory=list)


class _Insight(msgspec.Struct):
    data: dict[str, Any]
    warnings: list[str] = []


class _List(msgspec.Struct):
    data: list[Any] = []
    warnings: list[str] = []


@dataclass(slots=True)
class Rows:
    """Entries stored as columns, sorted by time.

    Attributes:
        streams: the label sets of the rows.
        stream: for each row, the index of its label set in `streams`.
        extras: each row's metadata and parsed labels; empty if no row has any.
        ids: each row's id; empty unless the store was asked for them, and has them.
        next_id: the id after which the next page begins; None if the store has no ids.
    """

    streams: list[dict[str, str]] = field(default_factory=list)
    stream: list[int] = field(default_factory=list)
    timestamp_ns: list[int] = field(default_factory=list)
    lines: list[str] = field(default_factory=list)
    extras: list[Extra] = field(default_factory=list)
    warnings: list[str] = field(default_factory=list)
    ids: list[str] = field(default_factory=list)
    next_id: str | None = None

    def append(self, other: "Rows") -> None:
        offset = len(self.streams)
        if other.extras and not self.extras:
            self.extras = [_NO_EXTRA] * len(self.lines)
        elif self.extras and not other.extras:
            self.extras += [_NO_EXTRA] * len(other.lines)
        self.streams += other.streams
        self.stream += [offset + index for index in other.stream]
        self.timestamp_ns += other.timestamp_ns
        self.lines += other.lines
        self.extras += other.extras
        self.warnings += [w for w in other.warnings if w not in self.warnings]

    def identities(self, positions: Iterable[int]) -> Iterator[Hashable]:
        """Yield a key for each row in `positions`; equal entries have equal keys."""
        keys = [tuple(sorted(labels.items())) for labels in self.streams]
        for at in positions:
            extra = self.extras[at].merged() if self.extras else {}
            yield (
                self.timestamp_ns[at],
                keys[self.stream[at]],
                self.lines[at],
                tuple(sorted(extra.items())),
            )

    def taken(self, order: list[int]) -> "Rows":
        return Rows(
            streams=self.streams,
            stream=[self.stream[at] for at in order],
            timestamp_ns=[self.timestamp_ns[at] for at in order],
            lines=[self.lines[at] for at in order],
            extras=[self.extras[at] for at in order] if self.extras else [],
            warnings=self.warnings,
            ids=[self.ids[at] for at in order] if self.ids else [],
            next_id=self.next_id,
        )


# Built at import: msgspec crashes if two threads build a type's first decoder at once.
ANSWER = msgspec.json.Decoder(Answer)
_TAIL_FRAME = msgspec.json.Decoder(_TailFrame)
_PLAIN = msgspec.json.Decoder(list[_Plain] | None)
_CATEGORIZED = msgspec.json.Decoder(list[_Categorized])
_SECONDS_MAX = 1e11
"""A scalar result's timestamp above this is taken to be in milliseconds.

Loki sends that timestamp in milliseconds; loki_py sends it in seconds.
"""

_MATRIX = msgspec.json.Decoder(list[Series])
_VECTOR = msgspec.json.Decoder(list[_VectorSeries])
_LIST = msgspec.json.Decoder(_List)

_INSIGHT = msgspec.json.Decoder(_Insight)
_NO_EXTRA = Extra()


def decode_rows(body: bytes, *, forward: bool) -> Rows:
    """Return the entries of a response, sorted by time.

    Raises: WrongKind.
    """
    response = ANSWER.decode(body)
    if response.data.kind != "streams":
        raise WrongKind(
            f"the result is a {response.data.kind}; metric queries are for"
            " query_samples and query_instant"
        )
    rows = _rows_of(response.data.result, response.data.flags)
    rows.warnings = response.warnings
    rows.ids, rows.next_id = response.data.ids, response.data.next_id
    times = rows.timestamp_ns
    order = sorted(range(len(times)), key=times.__getitem__, reverse=not forward)
    return rows.taken(order)


def decode_tail_frame(frame: str | bytes) -> tuple[Rows, list[DroppedEntry]]:
    """Return a tail frame's entries as sent, and those that the store dropped."""
    decoded = _TAIL_FRAME.decode(frame)
    return _rows_of(decoded.streams, decoded.flags), decoded.dropped or []


def _rows_of(streams: msgspec.Raw, flags: list[str]) -> Rows:
    rows = Rows()
    decoder = _CATEGORIZED if CATEGORIZE_LABELS in flags else _PLAIN
    for found in decoder.decode(streams) or ():
        if found.values:
            times, lines, *extras = zip(*found.values, strict=True)
            rows.stream += [len(rows.streams)] * len(lines)
            rows.streams.append(found.stream)
            rows.timestamp_ns += map(int, times)
            rows.lines += lines
            rows.extras += extras[0] if extras else ()
    if all(extra == _NO_EXTRA for extra in rows.extras):
        rows.extras = []
    return rows


def decode_samples(body: bytes) -> SampleAnswer:
    """Return series and warnings of a response to a metric query.

    Raises: WrongKind.
    """
    response = ANSWER.decode(body)
    result = response.data.result
    match response.data.kind:
        case "matrix":
            series = _MATRIX.decode(result)
        case "vector":
            vector = _VECTOR.decode(result)
            series = [Series(found.metric, [found.value]) for found in vector]
        case "scalar":
            at, value = msgspec.json.decode(result, type=tuple[float, str])
            series = [Series({}, [(at / 1000 if at > _SECONDS_MAX else at, value)])]
        case kind:
            raise WrongKind(f"the result is {kind}; log queries are for query")
    return SampleAnswer(series, response.warnings)


def decode_insight(body: bytes) -> dict[str, Any]:
    """Return the `data` of a response, with its `warnings` as one more key."""
    response = _INSIGHT.decode(body)
    return {**response.data, "warnings": response.warnings}


def decode_list(body: bytes) -> list[Any]:
    """Return the names, values or label sets of a response.

    A list cannot carry the store's warnings, so they are issued as Python warnings.
    """
    response = _LIST.decode(body)
    for text in response.warnings:
        warn(text, stacklevel=3)
    return response.data
