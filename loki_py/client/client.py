"""Push to a store and query it from Python."""

import json
import time
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import replace
from functools import partial
from typing import Any, Literal, Self, TypeAlias
from urllib.parse import quote
from warnings import warn

from loki_py.client.answers import (
    Rows,
    decode_insight,
    decode_list,
    decode_rows,
    decode_samples,
)
from loki_py.client.bodies import (
    JSON_HEADERS,
    PUSH,
    Item,
    bodies,
    column_items,
    items_of,
    table_items,
)
from loki_py.client.connection import (
    API,
    QUERY,
    QUERY_RANGE,
    Connections,
    RequestFailed,
    Server,
    certificate_of,
)
from loki_py.client.entries import (
    NS_PER_S,
    Entry,
    Moment,
    Span,
    ns_of,
    ns_of_span,
    range_of,
)
from loki_py.client.frames import Entries, Samples, Table
from loki_py.client.paging import Page, fetch_page, pages
from loki_py.client.tail import Tail

Direction: TypeAlias = Literal["forward", "backward"]


class _Default(int):
    """A limit that the caller has not chosen, and so may not expect."""


PAGE_ENTRIES = 1000
LIMIT_DEFAULT = _Default(1000)
_TRACE_CUT = "only the first "
ALL = '{service_name=~".+"}'


class Client:
    """A client for one store and one tenant.

    May be used from several threads. Every method raises RequestFailed if the store
    cannot be reached or refuses the request. After 429, 5xx or no response, the request
    is first retried with exponential backoff.

    A time is a `datetime` with a time zone, or nanoseconds since 1970. A duration is a
    `timedelta`, a number of seconds, or a text such as `2h`. Ranges exclude `end`,
    whose default is now. They begin at `start`, or `since` before `end`; by default an
    hour before it.
    """

    def __init__(
        self,
        url: str = "http://127.0.0.1:3100",
        *,
        tenant: str | None = None,
        token: str | None = None,
        auth: tuple[str, str] | None = None,
        headers: Mapping[str, str] | None = None,
        ca_file: str | None = None,
        timeout_s: float = 60.0,
        retries_max: int = 5,
        proxy: str | None = None,
        cert_file: str | None = None,
        key_file: str | None = None,
        allow_partial_response: bool | None = None,
    ) -> None:
        """Create a client; connections are opened only when they are needed.

        Args:
            token: a bearer token, used instead of `auth` (user name and password).
            ca_file: certificates to trust instead of the system's.
            timeout_s: the timeout for connecting, and for each read of a response.
            retries_max: the maximum number of retries of a request.
            proxy: an HTTP proxy, `http://[user:password@]host:port`.
            cert_file: a client certificate, if the store requires one.
            key_file: the certificate's private key, if it is not in `cert_file`.
            allow_partial_response: whether queries return what is there, with a
                warning, while too many ingesters are absent. By default the tenant's
                limit of this name decides.
        """
        server = Server(
            url=url,
            tenant=tenant,
            token=token,
            auth=auth,
            headers=headers or {},
            ca_file=ca_file,
            certificate=certificate_of(cert_file, key_file),
            timeout_s=timeout_s,
            proxy=proxy,
            allow_partial_response=allow_partial_response,
        )
        self._use(Connections(server, retries_max))

    @classmethod
    def over(cls, connections: Connections) -> Self:
        """Return a client that uses existing connections, with all their settings."""
        client = cls()
        client._use(connections)
        return client

    def _use(self, connections: Connections) -> None:
        self._connections, self._server = connections, connections.server
        self._get = connections.get

    @property
    def connections(self) -> Connections:
        """For requests that the client has no method for, such as exports."""
        return self._connections

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None:
        """Close connections; the client may still be used and opens new ones."""
        self._connections.close()

    def push(self, entries: Iterable[Entry]) -> int:
        """Store entries and return their number; they are durable when this returns.

        A large input is split into several requests. If a request is refused, the
        entries of earlier requests stay stored, as do the valid entries of the refused
        request. Pushing the same entries again does not store them twice.
        """
        return self._push(items_of(entries))

    def push_lines(
        self,
        labels: Mapping[str, str],
        lines: Sequence[str],
        *,
        timestamps_ns: Sequence[int] | None = None,
        metadata: Mapping[str, Sequence[str | None]] | None = None,
    ) -> int:
        """Store the lines of one stream; see `push`.

        Args:
            timestamps_ns: by default the current time, plus a nanosecond per line.
            metadata: maps each structured metadata name to one value or None per line.
        """
        if timestamps_ns is None:
            now_ns = time.time_ns()
            timestamps_ns = range(now_ns, now_ns + len(lines))
        return self._push(column_items(labels, lines, timestamps_ns, metadata or {}))

    def push_table(
        self,
        table: Any,
        *,
        labels: Sequence[str],
        metadata: Sequence[str] | None = None,
    ) -> int:
        """Store an Arrow table, or a polars or pandas frame, see `push`.

        Args:
            table: must have the columns `line` and `timestamp` (a timestamp type, or
                integer nanoseconds).
            labels: the names of the columns that become stream labels.
            metadata: the names of the columns that become structured metadata; by
                default all remaining columns.
        """
        return self._push(table_items(table, labels=labels, metadata=metadata))

    def _push(self, items: Iterable[Item]) -> int:
        pushed = 0
        for body, count in bodies(items):
            self._connections.post(PUSH, body, JSON_HEADERS)
            pushed += count
        return pushed

    def query(
        self,
        query: str,
        *,
        start: Moment | None = None,
        end: Moment | None = None,
        since: Span | None = None,
        limit: int | None = LIMIT_DEFAULT,
        direction: Direction = "backward",
        page_entries: int = PAGE_ENTRIES,
    ) -> Entries:
        """Return the entries of a log query.

        Args:
            limit: the maximum number of entries; None returns all. See
                `Entries.is_truncated`. To read all entries without holding them in
                memory, use `query_pages`.
            direction: `backward` returns the newest first, `forward` the oldest.
            page_entries: entries per request.

        Raises: WrongKind for a metric query.
        """
        rows, times_ns = Rows(), range_of(start, end, since)
        # One more entry tells whether the limit has cut the result.
        wanted = None if limit is None else limit + 1
        is_truncated = False
        try:
            for page in self._pages(query, times_ns, wanted, direction, page_entries):
                rows.append(page)
        except RequestFailed as error:
            is_truncated = error.status == 400 and len(rows.lines) == limit
            if not is_truncated:  # else its last timestamp fills a whole response
                raise
        return _first_entries(rows, limit, is_truncated=is_truncated)

    def query_pages(
        self,
        query: str,
        *,
        start: Moment | None = None,
        end: Moment | None = None,
        since: Span | None = None,
        limit: int | None = None,
        direction: Direction = "backward",
        page_entries: int = PAGE_ENTRIES,
    ) -> Iterator[Entries]:
        """Yield the entries of a log query page by page, see `query`."""
        times_ns = range_of(start, end, since)
        found = self._pages(query, times_ns, limit, direction, page_entries)
        return (Entries(rows) for rows in found)

    def _pages(
        self,
        query: str,
        times_ns: tuple[int, int],
        limit: int | None,
        direction: Direction,
        page_entries: int,
    ) -> Iterator[Rows]:
        if direction not in {"forward", "backward"}:
            raise ValueError(f"direction is forward or backward, not {direction!r}")
        if page_entries < 1:
            raise ValueError(f"a page must have at least one entry, not {page_entries}")
        fetch = partial(fetch_page, self._connections, query)
        whole = Page(*times_ns, page_entries, direction == "forward")
        return pages(fetch, whole, entries_max=limit)

    def sql(
        self,
        statement: str,
        *,
        start: Moment | None = None,
        end: Moment | None = None,
        since: Span | None = None,
        step: Span | None = None,
    ) -> Table:
        """Run SQL on `logs` and `logql('…')`; see docs/query/sql.md.

        Without `start` and `since`, the tables have every stored line.

        Raises: SqlFailed.
        """
        from loki_py.client.export import ExportQuery, exported  # noqa: PLC0415
        from loki_py.client.sql.database import Options, database_of  # noqa: PLC0415

        asked = ExportQuery("", step_ns=ns_of_span(step or 0))
        if start is not None or since is not None:
            start_ns, end_ns = range_of(start, end, since)
            asked = replace(asked, start_ns=start_ns, end_ns=end_ns)
        elif end is not None:
            asked = replace(asked, end_ns=ns_of(end))
        warnings: list[str] = []
        source = partial(exported, self._connections, warn=warnings.append)
        with database_of(source, Options(asked, warnings.append)) as database:
            return Table(database.table_of(statement), [*dict.fromkeys(warnings)])

    def query_samples(
        self,
        query: str,
        *,
        start: Moment | None = None,
        end: Moment | None = None,
        since: Span | None = None,
        step: Span | None = None,
    ) -> Samples:
        """Return the values of a metric query in a range.

        Args:
            step: the time between values; the default gives about 250 values per range.

        Raises: WrongKind for a log query.
        """
        params = [("query", query), *_range_params(start, end, since)]
        if step is not None:
            params.append(("step", f"{ns_of_span(step) / NS_PER_S:.9f}"))
        return Samples(*decode_samples(self._get(QUERY_RANGE, params)))

    def query_instant(self, query: str, *, at: Moment | None = None) -> Samples:
        """Return the value of a metric query at one time; the default is now.

        Raises: WrongKind for a log query.
        """
        params = [("query", query)]
        if at is not None:
            params.append(("time", str(ns_of(at))))
        return Samples(*decode_samples(self._get(QUERY, params)))

    def labels(
        self,
        *,
        selector: str | None = None,
        start: Moment | None = None,
        end: Moment | None = None,
        since: Span | None = None,
    ) -> list[str]:
        """Return the label names of the streams that `selector` matches."""
        params = _range_params(start, end, since, selector=selector)
        return decode_list(self._get(f"{API}/labels", params))

    def label_values(
        self,
        name: str,
        *,
        selector: str | None = None,
        start: Moment | None = None,
        end: Moment | None = None,
        since: Span | None = None,
    ) -> list[str]:
        """Return the values of a label in the streams that `selector` matches."""
        params = _range_params(start, end, since, selector=selector)
        path = f"{API}/label/{quote(name, safe='')}/values"
        return decode_list(self._get(path, params))

    def series(
        self,
        *selectors: str,
        start: Moment | None = None,
        end: Moment | None = None,
        since: Span | None = None,
    ) -> list[dict[str, str]]:
        """Return the label sets of the streams that one of `selectors` matches."""
        params = _range_params(start, end, since)
        params += [("match[]", selector) for selector in selectors]
        return decode_list(self._get(f"{API}/series", params))

    def changes(
        self,
        query: str = ALL,
        *,
        start: Moment | None = None,
        end: Moment | None = None,
        since: Span | None = None,
        limit: int = 20,
    ) -> dict[str, Any]:
        """Return what changed from the time before; see docs/query/insights.md."""
        params = [
            *_range_params(start, end, since, selector=query),
            ("limit", str(limit)),
        ]
        return decode_insight(self._get(f"{API}/insights/changes", params))

    def patterns(
        self,
        query: str = ALL,
        *,
        start: Moment | None = None,
        end: Moment | None = None,
        since: Span | None = None,
        limit: int = 50,
    ) -> dict[str, Any]:
        """Return a log query's most frequent patterns; see docs/query/insights.md."""
        params = [
            *_range_params(start, end, since, selector=query),
            ("limit", str(limit)),
        ]
        return decode_insight(self._get(f"{API}/insights/patterns", params))

    def trace(
        self,
        trace_id: str,
        *,
        query: str = ALL,
        start: Moment | None = None,
        end: Moment | None = None,
        since: Span | None = None,
        limit: int = LIMIT_DEFAULT,
    ) -> Entries:
        """Return the entries with an id in line, metadata or labels, oldest first."""
        params = [
            *_range_params(start, end, since, selector=query),
            ("limit", str(limit)),
        ]
        body = self._get(f"{API}/insights/trace", [*params, ("id", trace_id)])
        rows = decode_rows(body, forward=True)
        is_truncated = any(each.startswith(_TRACE_CUT) for each in rows.warnings)
        return _first_entries(rows, limit, is_truncated=is_truncated)

    def ingesters(self) -> list[dict[str, Any]]:
        """Return the tenant's ingesters; see docs/operate/status.md. Needs `admin`."""
        return list(json.loads(self._get(f"{API}/ingesters"))["ingesters"])

    def tail(
        self,
        query: str,
        *,
        start: Moment | None = None,
        since: Span | None = None,
        delay_s: int = 0,
        limit: int = 100,
    ) -> Tail:
        """Follow a log query; iterate over the result with `async for`.

        Args:
            start: first return stored entries since this time; by default an hour ago.
            delay_s: seconds from 0 to 5 by which the store delays entries so that it
                can sort them.
            limit: the maximum number of stored entries to return before the new ones.
        """
        start_ns, _ = range_of(start, time.time_ns(), since)
        return Tail(
            self._server, query, start_ns=start_ns, delay_s=delay_s, limit=limit
        )


def _first_entries(rows: Rows, limit: int | None, *, is_truncated: bool) -> Entries:
    if limit is not None and len(rows.lines) > limit:
        rows, is_truncated = rows.taken([*range(limit)]), True
    if is_truncated and limit is LIMIT_DEFAULT:
        warn(f"the limit has cut the result to {len(rows.lines)} entries", stacklevel=3)
    return Entries(rows, is_truncated=is_truncated)


def _range_params(
    start: Moment | None,
    end: Moment | None,
    since: Span | None,
    *,
    selector: str | None = None,
) -> list[tuple[str, str]]:
    start_ns, end_ns = range_of(start, end, since)
    params = [("start", str(start_ns)), ("end", str(end_ns))]
    if selector is not None:
        params.append(("query", selector))
    return params
