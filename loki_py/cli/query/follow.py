"""Show the entries of a log query as they arrive."""

import asyncio
import sys
from typing import TYPE_CHECKING

from loki_py.cli.query.printing import (
    EntryStyle,
    Row,
    lines_of,
    notes_of,
    print_labels,
    rows_of,
)
from loki_py.cli.query.runner import RangeQuery
from loki_py.cli.terminal import say
from loki_py.client.answers import DroppedEntry
from loki_py.client.connection import Connections
from loki_py.client.tail import TAIL, Tail

if TYPE_CHECKING:
    from loki_py.cli.query.live import LiveScreen


class Printer:
    """Prints entries on standard output and messages on stderr.

    If it is `quiet`, the only messages are those about missed entries.
    """

    def __init__(self, style: EntryStyle, *, quiet: bool) -> None:
        self._style = style
        self._quiet = quiet
        for note in () if quiet else notes_of(style, ()):
            print(note, file=sys.stderr)

    def show(self, rows: list[Row]) -> None:
        for line in lines_of(rows, self._style, ()):
            sys.stdout.write(f"{line}\n")
        sys.stdout.flush()

    def note(self, text: str) -> None:
        if not self._quiet:
            say(text)

    def drop(self, dropped: list[DroppedEntry]) -> None:
        for entry in dropped:
            labels = print_labels(tuple(sorted(entry.labels.items())))
            say(f"dropped by the server (slow client): {entry.timestamp} {labels}")


def follow(
    client: Connections,
    request: RangeQuery,
    delay_s: int,
    screen: Printer | LiveScreen,
) -> None:
    """Show entries as they arrive, until interrupted.

    Args:
        delay_s: how long the server delays entries so that it can sort them.

    Raises: RequestFailed if the server refuses the query or cannot be reached.
    """

    async def show() -> None:
        tail = Tail(
            client.server,
            request.query,
            start_ns=request.start_ns,
            delay_s=delay_s,
            limit=request.limit,
            told=screen.note,
            warned=say if isinstance(screen, Printer) else None,
        )
        screen.note(client.url_of(TAIL, tail.params()))
        async with tail:
            async for frame in tail.frames():
                screen.show(rows_of(frame.rows))
                if frame.dropped:
                    screen.drop(frame.dropped)

    asyncio.run(show())
