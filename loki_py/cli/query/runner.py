"""Send queries to a server, or evaluate them locally, and print the results."""

import sys
from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from typing import TYPE_CHECKING, Self, TextIO

import msgspec

from loki_py.cli.admin.status_commands import refusals_note
from loki_py.cli.connection import Connection
from loki_py.cli.query.printing import (
    EntryStyle,
    common_labels,
    lines_of,
    notes_of,
    print_samples,
    rows_of,
    stats_lines,
)
from loki_py.cli.terminal import say
from loki_py.client.answers import ANSWER, Answer, Rows, decode_rows
from loki_py.client.connection import QUERY_RANGE, Connections, Params
from loki_py.client.paging import Page, pages
from loki_py.model.partial_responses import PARAMETER

if TYPE_CHECKING:
    from loki_py.cli.query.stdin_client import StdinClient


@dataclass(frozen=True, slots=True)
class RangeQuery:
    """A range query.

    Attributes:
        limit: the maximum number of entries to print; 0 means all.
        batch: entries per request.
        is_strict: refuse a partial response, even if the tenant's limit allows it.
    """

    query: str
    start_ns: int
    end_ns: int
    limit: int
    batch: int
    forward: bool
    step: str = ""
    interval: str = ""
    is_strict: bool = False


class IsMetric(Exception):  # not an error
    """Raised to stop paging if the query is a metric query; carries the samples."""


@dataclass(slots=True)
class QueryRunner:
    """Sends queries and prints their results; raises RequestFailed.

    Attributes:
        quiet: print nothing but the result.
        has_stats: print what each request cost.
    """

    client: Connections | StdinClient
    look: EntryStyle
    quiet: bool = False
    has_stats: bool = False

    @classmethod
    def of(
        cls, connection: Connection, look: EntryStyle, *, quiet: bool, stats: bool
    ) -> Self:
        """Return a runner that queries the server, or standard input with `--stdin`."""
        if not connection.stdin:
            return cls(connection.client(), look, quiet, stats)
        from loki_py.cli.query.stdin_client import StdinClient  # noqa: PLC0415  # slow

        return cls(StdinClient(), look, quiet, stats)

    def query(self, request: RangeQuery) -> None:
        """Print the entries or samples of a range query."""
        noted, has_rows = None, False
        try:
            for found in self.pages(request):
                rows = rows_of(found)
                has_rows |= bool(rows)
                common = common_labels(rows)
                if common != noted:
                    noted = common
                    for note in notes_of(self.look, common):
                        self.note(note)
                print_lines(lines_of(rows, self.look, common))
        except IsMetric as samples:
            print(print_samples(*samples.args))
            has_rows = any(samples.args)
        may_ask = not (has_rows or self.quiet)
        if may_ask and isinstance(self.client, Connections):
            note = refusals_note(self.client, since_ns=request.start_ns)
            print_lines([note], sys.stderr)

    def pages(self, request: RangeQuery) -> Iterator[Rows]:
        """Yield the entries of a range query, page by page.

        Raises: RequestFailed, IsMetric.
        """

        def fetch(page: Page) -> Rows:
            more = [("step", request.step), ("interval", request.interval)]
            params = page.params(request.query) + [pair for pair in more if pair[1]]
            if request.is_strict:
                params.append((PARAMETER, "false"))
            body = self.get(QUERY_RANGE, params)
            data = self.decoded(body).data
            if data.kind != "streams":
                raise IsMetric(msgspec.json.decode(data.result))
            return decode_rows(body, forward=request.forward)

        whole = Page(request.start_ns, request.end_ns, request.batch, request.forward)
        return pages(fetch, whole, entries_max=request.limit or None)

    def samples(self, path: str, params: Params) -> None:
        """Print the result of a route that responds like a metric query."""
        result = self.decoded(self.get(path, params)).data.result
        print(print_samples(msgspec.json.decode(result)))

    def get(self, path: str, params: Params) -> bytes:
        self.note(self.client.url_of(path, params))
        return self.client.get(path, params)

    def decoded(self, body: bytes) -> Answer:
        """Return the decoded response, after printing its warnings and statistics."""
        response = ANSWER.decode(body)
        for warning in response.warnings:
            say(f"warning: {warning}")
        if self.has_stats:
            stats = msgspec.json.decode(response.data.stats)
            print_lines(stats_lines(stats, self.look), sys.stderr)
        return response

    def note(self, text: str) -> None:
        if not self.quiet:
            print(text, file=sys.stderr)


def print_lines(lines: Iterable[str], out: TextIO | None = None) -> None:
    """Print all lines with one write; the default is standard output."""
    text = "\n".join(lines)
    if text:
        (out or sys.stdout).write(f"{text}\n")
