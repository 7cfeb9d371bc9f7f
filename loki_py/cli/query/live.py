"""`--live`: a full-screen view of the newest entries, coloured by level."""

import sys
import threading
from collections import Counter, deque
from typing import Self

from rich.console import Console, Group, RenderableType
from rich.live import Live
from rich.text import Text

from loki_py.cli.query.printing import (
    EntryStyle,
    Labels,
    Row,
    print_labels,
    shown_labels,
)
from loki_py.cli.terminal import inert_row
from loki_py.cli.times import print_clock
from loki_py.client.answers import DroppedEntry

ROWS_MAX = 1_000
REFRESHES_PER_S = 8
LABELS_WIDTH_SHARE = 3
"""Labels take at most one third of the width."""

WIDE_COLUMNS = 100
"""The minimum terminal width at which labels are shown."""

MEDIUM_COLUMNS = 48
"""The minimum terminal width at which the time and level are shown."""

_STYLES = {
    "critical": "bold white on red",
    "fatal": "bold white on red",
    "error": "bold red",
    "warn": "yellow",
    "info": "green",
    "debug": "cyan",
    "trace": "dim",
    "unknown": "",
}
_LEVEL_LABELS = ("detected_level", "level")
_LEVEL_ALIASES = {
    "warning": "warn",
    "err": "error",
    "crit": "critical",
    "panic": "fatal",
}
_LEVEL_WIDTH = max(map(len, _STYLES))


class LiveScreen:
    """Shows entries as they arrive, and at the end prints how many there were."""

    def __init__(
        self, query: str, look: EntryStyle, console: Console | None = None
    ) -> None:
        self._query = query
        self._style = look
        self._console = console or Console(highlight=False)
        self._rows: deque[Row] = deque(maxlen=ROWS_MAX)
        self._levels: Counter[str] = Counter()
        self._dropped_count = 0
        self._message = ""
        self._lock = threading.Lock()
        self._live = Live(
            get_renderable=self.view,
            console=self._console,
            screen=True,
            refresh_per_second=REFRESHES_PER_S,
        )

    def __enter__(self) -> Self:
        self._live.start()
        return self

    def __exit__(self, *_: object) -> None:
        self._live.stop()
        summary = f"{self._levels.total():,} entries"
        if self._dropped_count:
            summary += f"; {self._dropped_count:,} dropped by the server (slow client)"
        print(summary, file=sys.stderr)

    def show(self, rows: list[Row]) -> None:
        with self._lock:
            self._rows.extend(rows)
            self._levels.update(level_of(row.labels) for row in rows)
            self._message = ""

    def note(self, text: str) -> None:
        """Show a message about the tail until the next entries arrive."""
        with self._lock:
            self._message = text

    def drop(self, dropped: list[DroppedEntry]) -> None:
        with self._lock:
            self._dropped_count += len(dropped)

    def view(self) -> RenderableType:
        size = self._console.size
        with self._lock:
            rows = list(self._rows)[-max(size.height - 2, 0) :]
            head, message = self._head(), self._message
        lines = [self._line(row, size.width) for row in rows]
        blank = [Text()] * max(size.height - 2 - len(lines), 0)
        foot = Text(inert_row(message) or "press Ctrl-C to quit", style="dim")
        all_lines = [head, *lines, *blank, foot][: size.height]
        for line in all_lines:
            line.truncate(size.width, overflow="ellipsis")
            line.no_wrap = True
        return Group(*all_lines)

    def _head(self) -> Text:
        parts = [Text(f"{self._levels.total():,} entries", style="bold")]
        if self._dropped_count:
            parts.append(Text(f"{self._dropped_count:,} dropped", style="bold red"))
        for level, style in _STYLES.items():
            if self._levels[level]:
                parts.append(Text(f"{level} {self._levels[level]:,}", style=style))
        parts.append(Text(inert_row(self._query), style="dim"))
        return Text("  ").join(parts)

    def _line(self, row: Row, width: int) -> Text:
        level = level_of(row.labels)
        style = _STYLES[level]
        line = Text()
        if width >= MEDIUM_COLUMNS:
            line.append(print_clock(row.timestamp_ns, self._style.zone), style="dim")
            line.append(f" {level.ljust(_LEVEL_WIDTH)} ", style=style)
        if width >= WIDE_COLUMNS and self._style.has_labels:
            shown = shown_labels(row.labels, self._style, _levels_in(row.labels))
            labels = Text(inert_row(print_labels(shown)), style="magenta")
            labels.truncate(width // LABELS_WIDTH_SHARE, overflow="ellipsis")
            line.append_text(labels).append(" ")
        return line.append(inert_row(row.line.strip()), style=style)


def level_of(labels: Labels) -> str:
    """Return an entry's level, or `unknown` if it is missing or not in `_STYLES`."""
    found = dict(labels)
    for name in _LEVEL_LABELS:
        if name in found:
            level = found[name].lower()
            level = _LEVEL_ALIASES.get(level, level)
            return level if level in _STYLES else "unknown"
    return "unknown"


def _levels_in(labels: Labels) -> Labels:
    """Return the labels that hold the level, which is shown in its own column."""
    return tuple(pair for pair in labels if pair[0] in _LEVEL_LABELS)
