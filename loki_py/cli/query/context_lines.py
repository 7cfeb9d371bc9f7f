"""`query -A/-B/-C`: print each match with the lines around it in its stream."""

import sys
from collections.abc import Iterator
from dataclasses import dataclass, replace
from functools import partial
from itertools import islice, repeat
from typing import Annotated

import typer

from loki_py.base.time_units import HOUR_NS
from loki_py.cli.options import option
from loki_py.cli.query.printing import (
    EntryStyle,
    Labels,
    Row,
    common_labels,
    lines_of,
    notes_of,
    print_labels,
)
from loki_py.cli.query.runner import RangeQuery, print_lines
from loki_py.cli.terminal import say
from loki_py.client.answers import WrongKind
from loki_py.client.connection import Connections
from loki_py.client.paging import Page, fetch_page, pages

RANGE_NS = HOUR_NS
"""How far before and after a match to search for context lines."""

LINES_MAX = 1_000
PAGE_MIN = 50
SEPARATOR = "--"


def _lines(text: str, *names: str) -> object:
    return option(
        f"Lines of the same stream {text} each match.", *names, min=0, max=LINES_MAX
    )


@dataclass(frozen=True, slots=True)
class ContextOptions:
    """How many lines of context are shown; as in grep, -A and -B override -C."""

    after: Annotated[int | None, _lines("after", "--after-context", "-A")] = None
    before: Annotated[int | None, _lines("before", "--before-context", "-B")] = None
    both: Annotated[int, _lines("around", "--context", "-C")] = 0

    @property
    def counts(self) -> tuple[int, int]:
        """The number of context lines before and after each match."""
        before = self.both if self.before is None else self.before
        return before, self.both if self.after is None else self.after


_Group = dict[Row, Row | None]
"""A block of consecutive entries of one stream, printed together.

It maps each stored entry to the query's output for it, or to None for a context line.
"""


def print_with_context(
    client: Connections,
    request: RangeQuery,
    around: ContextOptions,
    style: EntryStyle,
    *,
    quiet: bool,
) -> None:
    """Print each match with its context lines, merging contexts that overlap."""
    whole = Page(request.start_ns, request.end_ns, request.batch, request.forward)
    groups: list[_Group] = []
    last: dict[Labels, _Group] = {}
    try:
        matches = list(_rows(client, request.query, whole, request.limit or None))
    except WrongKind:
        raise typer.BadParameter("-A, -B and -C need a log query") from None
    for match in matches:
        stored, context = _context_of(client, match, request.batch, *around.counts)
        group = last.get(stored.labels, {})
        if not any(row in group for row in context):
            group = last[stored.labels] = {}
            groups.append(group)
        for row in context if request.forward else reversed(context):
            group.setdefault(row, None)
        group[stored] = replace(match, labels=stored.labels)
    common = common_labels(row for group in groups for row in group)
    for note in () if quiet else notes_of(style, common):
        print(note, file=sys.stderr)
    for number, group in enumerate(groups):
        if number and style.mode != "jsonl":
            print(SEPARATOR)
        lines = lines_of([match or row for row, match in group.items()], style, common)
        print_lines(map(partial(_marked, style), lines, group.values(), strict=True))


def _marked(style: EntryStyle, text: str, match: Row | None) -> str:
    if style.mode == "jsonl":
        return f'{text.removesuffix("}")},"match":{"true" if match else "false"}}}'
    return text if style.mode == "raw" else f"{'>' if match else ' '} {text}"


def _context_of(
    client: Connections, match: Row, size: int, before: int, after: int
) -> tuple[Row, list[Row]]:
    """Look up a match as it is stored, and the entries around it.

    Return the stored entry, and a list of that entry and its context, oldest first.

    Args:
        size: the most entries of one request.
    """
    selector, at_ns = print_labels(match.labels), match.timestamp_ns
    instant = Page(at_ns, at_ns + 1, size, forward=True)
    tied = list(_rows(client, selector, instant)) if match.labels else []
    if not tied:
        return match, [match]
    stored = min(tied, key=partial(_distance, match))
    tied = [row for row in tied if row.labels == stored.labels]
    position = tied.index(stored)

    def extended(known: list[Row], count: int, page: Page) -> list[Row]:
        if len(known) >= count:
            return known[:count]
        # The selector also matches streams that have further labels.
        rows = _rows(client, print_labels(stored.labels), page)
        own = (row for row in rows if row.labels == stored.labels)
        return [*known, *islice(own, count - len(known))]

    earlier = Page(
        at_ns - RANGE_NS, at_ns, min(max(before, PAGE_MIN), size), forward=False
    )
    later = Page(
        at_ns + 1, at_ns + 1 + RANGE_NS, min(max(after, PAGE_MIN), size), forward=True
    )
    return stored, [
        *reversed(extended(tied[:position][::-1], before, earlier)),
        stored,
        *extended(tied[position + 1 :], after, later),
    ]


def _distance(match: Row, stored: Row) -> tuple[bool, ...]:
    """Compare by id; Loki has none, and a query may change the line and the labels."""
    return (
        stored.id != match.id,
        stored.line != match.line,
        stored.labels != match.labels,
    )


def _rows(
    client: Connections, query: str, page: Page, limit: int | None = None
) -> Iterator[Row]:
    """Yield a query's entries with stream labels, but no metadata or parsed labels."""
    page = replace(page, ids="all")
    for found in pages(partial(fetch_page, client, query), page, entries_max=limit):
        for warning in found.warnings:
            say(f"warning: {warning}")
        streams = [tuple(sorted(labels.items())) for labels in found.streams]
        labels = (streams[stream] for stream in found.stream)
        yield from map(
            Row,
            found.timestamp_ns,
            labels,
            found.lines,
            found.ids or repeat(""),
            strict=False,
        )
