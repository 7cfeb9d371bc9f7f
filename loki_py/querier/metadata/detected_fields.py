"""Which fields a sample of lines has: structured metadata, JSON, logfmt.

A line is taken for JSON if it parses as such, else for logfmt. Pure.
"""

import re
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from decimal import Decimal
from typing import Any

import msgspec
import numpy as np
import pyarrow as pa

from loki_py.base.runtime.checkpoints import checkpoint
from loki_py.errors import LokiError
from loki_py.logql.exec.frame import Rows
from loki_py.logql.literals import parse_go_duration, parse_size
from loki_py.logql.parser import parse
from loki_py.logql.plan import plan_of, run
from loki_py.model.batch import EntryBatch
from loki_py.model.labels import LabelSet
from loki_py.model.results import Labels, Streams
from loki_py.scan.fragments import BatchFragment

JSON, LOGFMT = "json", "logfmt"
EXTRACTED = "_extracted"
DEPTH_MAX = 100
BATCH_ROWS = 250
"""Lines that are looked at together."""


_ERRORS = {"__error__", "__error_details__", "__preserve_error__"}
_INT = re.compile(r"[+-]?[0-9]+")
_FLOAT = re.compile(
    r"[+-]?(?:(?:[0-9]+\.?[0-9]*|\.[0-9]+)(?:e[+-]?[0-9]+)?|inf(?:inity)?|nan)",
    re.IGNORECASE,
)
_BOOLEANS = {"t", "T", "TRUE", "true", "True", "f", "F", "FALSE", "false", "False"}
_NOT_IN_NAMES = re.compile(r"[^a-zA-Z0-9_]")


@dataclass(slots=True)
class Field:
    """One field of a sample.

    Attributes:
        kind: the type of its last value.
        parsers: the parsers that found it; none for structured metadata.
        values: each distinct one, in the order seen.
        json_path: where in a JSON line it was found last.
    """

    kind: str = "string"
    parsers: list[str] = field(default_factory=list)
    values: dict[str, None] = field(default_factory=dict)
    json_path: Sequence[str] = ()


@dataclass(frozen=True, slots=True)
class SampledEntry:
    """The labels of one line of a sample.

    Attributes:
        parsed: found by the query's own parsers, and by `parser`.
        parser: the one that could parse the line; "" if neither could.
    """

    line: str
    metadata: Labels
    parsed: Labels
    parser: str


def fields_of(sample: Streams, *, count_max: int) -> dict[str, Field]:
    """Return up to `count_max` fields of a sample whose labels are categorised."""
    found: dict[str, Field] = {}
    paths: dict[str, Sequence[str]] = {}
    last: dict[str, str] = {}
    for entry in entries_of(sample):
        if entry.parser == JSON:
            paths |= _paths_in(entry.line)
        for parser, pairs in (("", entry.metadata), (entry.parser, entry.parsed)):
            for name, value in pairs:
                if name not in found and len(found) < count_max:
                    found[name] = Field()
                if each := found.get(name):
                    last[name] = value
                    each.values[value] = None
                    if parser and parser not in each.parsers:
                        each.parsers.append(parser)
    for name, each in found.items():
        each.kind = kind_of(last[name])
        if JSON in each.parsers:
            base = name.removesuffix(EXTRACTED)
            each.json_path = paths.get(name) or paths.get(base) or ()
    return found


def values_of(sample: Streams, name: str, *, count_max: int) -> list[str]:
    """Return distinct values of one field, at most `count_max`."""
    found: dict[str, None] = {}
    for entry in entries_of(sample):
        if len(found) >= count_max:
            break
        given = [v for n, v in (*entry.metadata, *entry.parsed) if n == name]
        found |= dict.fromkeys(given)
    return list(found)[:count_max]


def kind_of(value: str) -> str:
    """Return what a value looks like, the narrowest of Loki's types."""
    if _INT.fullmatch(value) and -(2**63) <= Decimal(value) < 2**63:
        return "int"
    if _FLOAT.fullmatch(value):
        return "float"
    if value in _BOOLEANS:
        return "boolean"
    for kind, read in (("duration", parse_go_duration), ("bytes", parse_size)):
        try:
            read(value)
        except (ValueError, LokiError):
            continue
        return kind
    return "string"


def entries_of(sample: Streams) -> Iterator[SampledEntry]:
    """Yield the labels of each line, stream by stream."""
    for start in range(0, len(sample), BATCH_ROWS):
        yield from _entries_in(sample, start, min(start + BATCH_ROWS, len(sample)))


def _entries_in(sample: Streams, start: int, end: int) -> Iterator[SampledEntry]:
    """Parse the lines [start, end) together."""
    categories = sample.categories
    assert categories is not None
    lines = sample.line.slice(start, end - start).to_pylist()
    stream = np.searchsorted(sample.offsets, np.arange(start, end), "right") - 1
    as_json = _parsed(sample, lines, stream, JSON)
    rest = [row for row, labels in enumerate(as_json) if _has_error(labels)]
    of_rest = _parsed(sample, [lines[row] for row in rest], stream[rest], LOGFMT)
    as_logfmt = dict(zip(rest, of_rest, strict=True))
    checkpoint()
    for row, line in enumerate(lines):
        labels, parser = as_json[row], JSON
        if row in as_logfmt:
            labels, parser = as_logfmt[row], LOGFMT
            if _has_error(labels):
                labels, parser = (), ""
        own = categories.parsed[int(categories.parsed_index[start + row])]
        at = int(categories.structured_metadata_index[start + row])
        parsed = tuple(p for p in dict.fromkeys((*own, *labels)) if p[0] not in _ERRORS)
        yield SampledEntry(line, categories.structured_metadata[at], parsed, parser)


def _has_error(labels: Labels) -> bool:
    return any(name in _ERRORS for name, _ in labels)


def _parsed(
    sample: Streams, lines: Sequence[str], stream: Rows, parser: str
) -> list[Labels]:
    """Return the labels that a parser finds in each line; `stream` is ascending."""
    if not lines:
        return []
    checkpoint()
    first, last = int(stream[0]), int(stream[-1])
    batch = EntryBatch(
        [LabelSet.of(labels) for labels in sample.labels[first : last + 1]],
        (stream - first).astype(np.uint32),
        np.arange(len(lines), dtype=np.int64),
        pa.array(lines, pa.large_string()),
    )
    plan = plan_of(
        parse(f'{{any=~".*", some=~".+"}} | {parser}'),
        start_ns=0,
        end_ns=len(lines),
        limit=len(lines),
        forward=True,
        categorize=True,
    )
    data = run(plan, lambda _scan: [BatchFragment(batch)]).data
    assert isinstance(data, Streams)
    assert data.categories is not None
    found: list[Labels] = [()] * len(lines)
    for time_ns, index in zip(
        data.timestamp_ns.tolist(), data.categories.parsed_index.tolist(), strict=True
    ):
        found[time_ns] = data.categories.parsed[index]
    return found


def _paths_in(line: str) -> dict[str, Sequence[str]]:
    """Return label names to the keys that lead to their values in a JSON line."""
    try:
        decoded = msgspec.json.decode(line)
    except (msgspec.DecodeError, RecursionError, UnicodeError):
        return {}
    return dict(_paths_of(decoded, ()))


def _paths_of(
    value: Any, path: tuple[str, ...]
) -> Iterator[tuple[str, tuple[str, ...]]]:
    if isinstance(value, dict) and len(path) < DEPTH_MAX:
        for key, each in value.items():
            yield from _paths_of(each, (*path, key))
    elif path:
        name = "_".join(_NOT_IN_NAMES.sub("_", key) for key in path)
        yield (f"_{name}" if name[:1].isdigit() else name), path
