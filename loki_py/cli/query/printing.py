"""Query results as text, as logcli prints them."""

import json
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from datetime import tzinfo
from typing import Any, Literal

from loki_py.base.encoding.rfc3339 import print_time
from loki_py.cli.terminal import inert, inert_json, shown_json
from loki_py.client.answers import Rows
from loki_py.model.labels import quote

type Labels = tuple[tuple[str, str], ...]
Mode = Literal["default", "raw", "jsonl"]

_BLUE, _RED, _BOLD, _PLAIN = "\x1b[34m", "\x1b[31m", "\x1b[1m", "\x1b[0m"


@dataclass(frozen=True, slots=True)
class Row:
    """One entry as it is shown, with its metadata among the labels."""

    timestamp_ns: int
    labels: Labels
    line: str
    id: str = ""


def rows_of(found: Rows) -> list[Row]:
    plain = [tuple(sorted(labels.items())) for labels in found.streams]
    labels = [plain[stream] for stream in found.stream]
    if found.extras:
        labels = [
            tuple(sorted({**found.streams[stream], **extra.merged()}.items()))
            for stream, extra in zip(found.stream, found.extras, strict=True)
        ]
    columns = zip(found.timestamp_ns, labels, found.lines, strict=True)
    return [Row(*cells) for cells in columns]


@dataclass(frozen=True, slots=True)
class EntryStyle:
    """How entries are shown.

    Attributes:
        zone: the time zone of timestamps; None means local time.
        label_width_min: labels are padded to this many characters.
        labels_shown: if not empty, only labels with these names are shown.
        labels_hidden: the names of labels that are never shown.
        is_inert: show control characters as symbols, and in JSON as escapes. Raw output
            is never changed.
    """

    mode: Mode = "default"
    zone: tzinfo | None = None
    has_colours: bool = False
    has_labels: bool = True
    has_common_labels: bool = False
    label_width_min: int = 0
    labels_shown: Sequence[str] = ()
    labels_hidden: Sequence[str] = ()
    is_inert: bool = False

    def blue(self, text: str) -> str:
        return f"{_BLUE}{text}{_PLAIN}" if self.has_colours else text

    def bold(self, text: str) -> str:
        return f"{_BOLD}{text}{_PLAIN}" if self.has_colours else text

    def red(self, text: str) -> str:
        return f"{_RED}{text}{_PLAIN}" if self.has_colours else text


def lines_of(rows: Sequence[Row], style: EntryStyle, common: Labels) -> Iterator[str]:
    """Yield one string for each row; `common` are the labels that all rows share."""
    if style.mode == "raw":
        yield from (row.line.removesuffix("\n") for row in rows)
        return
    shown = {labels: shown_labels(labels, style, common) for labels in _distinct(rows)}
    if style.mode == "jsonl":
        lines = (_json_line(row, shown[row.labels], style) for row in rows)
        yield from map(inert_json, lines) if style.is_inert else lines
        return
    printed = {labels: print_labels(visible) for labels, visible in shown.items()}
    width = max(style.label_width_min, *map(len, printed.values()), 0)
    for row in rows:
        timestamp = style.blue(print_time(row.timestamp_ns, style.zone))
        line = row.line.strip()
        if style.is_inert:
            line = inert(line)
        if style.has_labels:
            labels = style.red(printed[row.labels].ljust(width))
            yield f"{timestamp} {labels} {line}"
        else:
            yield f"{timestamp} {line}"


def common_labels(rows: Iterable[Row]) -> Labels:
    distinct = [set(labels) for labels in _distinct(rows)]
    if not distinct:
        return ()
    return tuple(sorted(set.intersection(*distinct)))


def notes_of(style: EntryStyle, common: Labels) -> Iterator[str]:
    """Yield messages about labels that are not shown with the entries."""
    common = tuple(pair for pair in common if pair[0] not in style.labels_shown)
    if common:
        yield f"Common labels: {style.red(print_labels(common))}"
    if style.labels_hidden:
        yield f"Ignoring labels key: {style.red(','.join(style.labels_hidden))}"
    if style.labels_shown:
        yield f"Print only labels key: {style.red(','.join(style.labels_shown))}"


def print_labels(labels: Labels) -> str:
    """Return the labels in LogQL syntax, including those with empty values."""
    pairs = (f"{inert(name)}={quote(value)}" for name, value in labels)
    return "{" + ", ".join(pairs) + "}"


def print_samples(result: Any) -> str:
    """Return a metric result as indented JSON, for standard output."""
    return shown_json(json.dumps(result, indent=2, ensure_ascii=False))


def stats_lines(
    stats: Mapping[str, Any], style: EntryStyle, prefix: str = ""
) -> Iterator[str]:
    """Yield a line for each non-zero statistic, such as `Summary.ExecTime  0.0123`."""
    for key, value in stats.items():
        name = f"{prefix}{key[:1].upper()}{key[1:]}"
        if isinstance(value, Mapping):
            yield from stats_lines(value, style, f"{name}.")
        elif value:
            yield f"{style.blue(inert(name))}\t{json.dumps(value)}"


def _distinct(rows: Iterable[Row]) -> Iterable[Labels]:
    return dict.fromkeys(row.labels for row in rows)


def shown_labels(labels: Labels, style: EntryStyle, common: Labels) -> Labels:
    """Return the labels to show; the `common` ones only if `style` asks for them."""
    wanted = style.labels_shown
    hidden = () if style.has_common_labels or wanted else common
    return tuple(
        (name, value)
        for name, value in labels
        if (name, value) not in hidden and name not in style.labels_hidden
        if not wanted or name in wanted
    )


def _json_line(row: Row, labels: Labels, style: EntryStyle) -> str:
    fields: dict[str, Any] = {}
    if style.has_labels:
        fields["labels"] = dict(labels)
    fields["line"] = row.line
    fields["timestamp"] = print_time(row.timestamp_ns, style.zone, fraction=True)
    return json.dumps(fields, ensure_ascii=False, separators=(",", ":"))
