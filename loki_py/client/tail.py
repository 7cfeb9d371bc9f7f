"""Follow a log query over a websocket, across lost connections.

After an interruption we first open a new connection. When its first frame arrives, we
fetch all entries from the *horizon* on, page by page, and drop the known ones. So no
entry is repeated, and only entries that arrive with an older timestamp can be missed.
"""

import asyncio
import contextlib
import inspect
import logging
import time
from collections import Counter, deque
from collections.abc import AsyncGenerator, AsyncIterator, Callable, Iterator
from dataclasses import replace
from functools import partial
from heapq import heappop, heappush
from typing import TYPE_CHECKING, Any, NamedTuple, Self
from urllib.parse import urlencode

import msgspec

from loki_py.client.answers import (
    CATEGORIZED,
    DroppedEntry,
    Rows,
    WrongKind,
    decode_tail_frame,
)
from loki_py.client.connection import (
    BACKOFF_S_MAX,
    Connections,
    RequestFailed,
    Server,
    backoff_s,
)
from loki_py.client.entries import NS_PER_S, Entry
from loki_py.client.frames import Entries
from loki_py.client.paging import Page, fetch_page, pages

if TYPE_CHECKING:
    from websockets.asyncio.client import ClientConnection
    from websockets.exceptions import ConnectionClosed

OVERLAP_NS = 600 * NS_PER_S
"""How late an entry may be, if it arrives during an interruption."""

OVERLAP_ENTRIES_MAX = 50_000
GAPS_MAX = 100

_log = logging.getLogger("loki_py.client")


class Gap(NamedTuple):
    """An interruption; it has missed new entries only before `horizon_ns`."""

    start_ns: int
    end_ns: int
    horizon_ns: int

    def __str__(self) -> str:
        start, end, horizon = (
            time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime(each_ns // NS_PER_S))
            for each_ns in (self.start_ns, self.end_ns, self.horizon_ns + NS_PER_S - 1)
        )
        return (
            f"interrupted from {start} to {end}; lines that arrived then are missing "
            f"only if their timestamp is before {horizon}"
        )


class Overlap:
    """Knows all entries from `horizon_ns` on that need not be returned again.

    Args:
        stored: those that the store had before the tail began.
    """

    def __init__(self, horizon_ns: int = 0, stored: Rows | None = None) -> None:
        self._first_ns = horizon_ns
        self._forgotten_ns = self._newest_ns = 0
        self._stored = [*_marks_of(stored)] if stored else []
        self._returned: list[tuple[int, int]] = []  # a heap
        self._repeats: Counter[tuple[int, int]] = Counter()

    @property
    def horizon_ns(self) -> int:
        if self._returned and self._newest_ns < self._first_ns:  # all entries are late
            return self._returned[0][0]
        return max(self._first_ns, self._forgotten_ns)

    def fresh(self, rows: Rows) -> Rows:
        """Return the rows that have not been returned before, and remember them.

        An entry that was returned n times before the interruption is dropped n times.
        """
        new = []
        for at, mark in enumerate(_marks_of(rows)):
            if self._repeats[mark] > 0:
                self._repeats[mark] -= 1
            else:
                new.append(at)
                heappush(self._returned, mark)
        self._newest_ns = max([self._newest_ns, *rows.timestamp_ns])
        self._forget()
        return rows if len(new) == len(rows.lines) else rows.taken(new)

    def expect_again(self, start_ns: int) -> None:
        """Forget the stored entries from this time on; their backlog has not come."""
        self._stored = [mark for mark in self._stored if mark[0] < start_ns]

    def interrupt(self) -> None:
        """Mark the known entries as duplicates to drop when they are fetched again."""
        self._repeats = Counter(self._returned) | Counter(self._stored)

    def _forget(self) -> None:
        returned, newest_ns = self._returned, min(self._newest_ns, time.time_ns())
        until_ns = max(self._forgotten_ns, newest_ns - OVERLAP_NS)
        while returned and (
            returned[0][0] < until_ns or len(returned) > OVERLAP_ENTRIES_MAX
        ):
            until_ns = max(until_ns, heappop(returned)[0] + 1)
        self._forgotten_ns = until_ns


def _marks_of(rows: Rows) -> Iterator[tuple[int, int]]:
    """Yield each entry's timestamp and hash; lines may be too long to keep."""
    hashes = map(hash, rows.identities(range(len(rows.lines))))
    return zip(rows.timestamp_ns, hashes, strict=True)


TAIL = "/loki/api/v1/tail"
PAGE_ENTRIES = 1000
AHEAD_NS = 600 * NS_PER_S
"""How far past now to search for missed entries; stores accept future timestamps."""

FRAME_BYTES_MAX = 64 << 20
RECONNECTS_MAX = 8
"""After this many failed connections in a row, the error is raised."""

REACHED_DURATION = "reached tail max duration limit"
_REFUSALS = ("only log selector is supported",)
_REFUSING_CODES = {1002, 1003, 1007, 1008, 1009, 1010}
_TRY_AGAIN = 0


class Frame(NamedTuple):
    """A batch of tailed entries, and the entries that the store dropped before it."""

    rows: Rows
    dropped: list[DroppedEntry]


class Tail:
    """The entries of a log query as they arrive.

        async for entry in client.tail('{app="shop"}'):
            ...

    Iteration ends after `close`. It raises RequestFailed if the store refuses the query
    or cannot be reached for long. If you iterate too slowly, the store drops entries.

    Attributes:
        dropped_count: the number of entries that the store dropped.
        gaps: the latest interruptions, each with what it may have missed.
    """

    def __init__(
        self,
        server: Server,
        query: str,
        *,
        start_ns: int,
        delay_s: int,
        limit: int,
        told: Callable[[str], None] = _log.warning,
        warned: Callable[[str], None] | None = None,
    ) -> None:
        """Create the tail; it connects when the iteration starts.

        Args:
            told: called with messages about interruptions.
            warned: called instead with what an interruption may have missed.
        """
        self._server = server
        # A partial response would leave a gap that nothing reports.
        self._strict = replace(server, allow_partial_response=False)
        self._query = query
        self._start_ns = start_ns
        self._delay_s = delay_s
        self._limit = limit
        self._report, self._warn = told, warned or told
        self._overlap = Overlap()
        self._has_frames = False
        self._ended_ns: int | None = None  # when the running interruption began
        self._missed_from_ns: int | None = None
        self._connection: ClientConnection | None = None
        self._closed = asyncio.Event()
        self._frames = self._run()
        self._entries = self._iterate()
        self.dropped_count = 0
        self.gaps: deque[Gap] = deque(maxlen=GAPS_MAX)

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()

    def __aiter__(self) -> AsyncIterator[Entry]:
        return self._entries

    def frames(self) -> AsyncIterator[Frame]:
        """Return an iterator over whole frames instead of single entries."""
        return self._frames

    async def close(self) -> None:
        """End the iteration."""
        self._closed.set()
        if self._connection is not None:
            await self._connection.close()
        # `aclose` raises if another task is waiting for the next entry; that task's
        # iteration then ends by itself.
        with contextlib.suppress(RuntimeError):
            await self._entries.aclose()
            await self._frames.aclose()

    async def _iterate(self) -> AsyncGenerator[Entry, None]:
        async for frame in self._frames:
            for entry in Entries(frame.rows):
                yield entry

    async def _run(self) -> AsyncGenerator[Frame, None]:
        from websockets.exceptions import ConnectionClosed  # noqa: PLC0415

        failures = 0
        while not self._closed.is_set():
            failures += 1
            began_s = time.monotonic()
            try:
                async with contextlib.aclosing(self._connected()) as frames:
                    async for frame in frames:
                        failures = 0
                        yield frame
                ended = RequestFailed(f"{self._server.url} closed the connection")
            except ConnectionClosed as closed:
                ended = self._failure_of(closed)
            except RequestFailed as failed:
                ended = failed
            if self._closed.is_set():
                return
            if not ended.is_retryable or failures > RECONNECTS_MAX:
                raise ended
            if time.monotonic() - began_s > BACKOFF_S_MAX:
                failures = 0  # the connection worked, though no entry arrived
            await self._interrupted(ended, failures)

    async def _interrupted(self, ended: RequestFailed, failures: int) -> None:
        """Report why the connection ended, and wait before the next one."""
        overlap = self._overlap
        if self._connection is not None:
            self._ended_ns = self._ended_ns or time.time_ns()
            if not self._has_frames:
                overlap.expect_again(self._start_ns)
            overlap.interrupt()
            self._missed_from_ns = overlap.horizon_ns
        if REACHED_DURATION in str(ended) and not failures:
            return
        self._report(f"{ended}; reconnecting")
        pause_s = backoff_s(
            failures + 1, asked_s=ended.retry_after_s, backoff=self._server.backoff
        )
        with contextlib.suppress(TimeoutError):
            await asyncio.wait_for(self._closed.wait(), pause_s)

    async def _connected(self) -> AsyncGenerator[Frame, None]:
        """Connect, and yield any missed entries, then the frames of the connection."""
        if self._connection is None:
            self._overlap = await asyncio.to_thread(self._first_overlap)
        self._connection = await self._connect()
        if self._ended_ns is not None:
            self.gaps.append(
                Gap(self._ended_ns, time.time_ns(), self._overlap.horizon_ns)
            )
            self._ended_ns = None
            self._warn(str(self.gaps[-1]))
        async with self._connection as connection:
            async for message in connection:
                rows, dropped = decode_tail_frame(message)
                self._has_frames = True
                if self._missed_from_ns is not None:
                    # The first frame proves that the new connection is subscribed, so
                    # fetching the missed entries now leaves no gap.
                    async for missed in self._missed(self._missed_from_ns):
                        yield Frame(missed, [])
                    self._overlap.interrupt()
                    self._missed_from_ns = None
                self.dropped_count += len(dropped)
                yield Frame(self._overlap.fresh(rows), dropped)

    def _first_overlap(self) -> Overlap:
        """Read the newest stored entries, so that a later one is known to be new."""
        now_ns = time.time_ns()
        page = Page(now_ns - OVERLAP_NS, now_ns + AHEAD_NS, PAGE_ENTRIES, forward=False)
        try:
            with contextlib.closing(
                Connections(self._strict, retries_max=0)
            ) as connections:
                rows = fetch_page(connections, self._query, page)
        except (RequestFailed, WrongKind, msgspec.DecodeError):
            # The connection reports what also concerns it.
            return Overlap(now_ns)
        is_whole = len(rows.lines) < page.limit
        return Overlap(page.start_ns if is_whole else min(rows.timestamp_ns) + 1, rows)

    async def _missed(self, start_ns: int) -> AsyncIterator[Rows]:
        """Yield the entries since `start_ns` that were not returned yet.

        Raises: RequestFailed.
        """
        connections = Connections(self._strict)
        fetch = partial(fetch_page, connections, self._query)
        end_ns = time.time_ns() + AHEAD_NS
        whole = Page(start_ns, end_ns, PAGE_ENTRIES, forward=True)
        found = pages(fetch, whole, entries_max=None)
        with contextlib.closing(connections):
            try:
                rows = await asyncio.to_thread(next, found, None)
            except RequestFailed as failed:
                if failed.status != 400 or self._limit >= PAGE_ENTRIES:
                    raise
                # The page size may exceed the tenant's limit on entries per query.
                # Retry with the tail's own `limit`, which the store has accepted.
                whole = replace(whole, limit=self._limit)
                found = pages(fetch, whole, entries_max=None)
                rows = await asyncio.to_thread(next, found, None)
            while rows is not None:
                yield self._overlap.fresh(rows)
                rows = await asyncio.to_thread(next, found, None)

    async def _connect(self) -> "ClientConnection":
        from websockets import exceptions  # noqa: PLC0415
        from websockets.asyncio.client import connect  # noqa: PLC0415

        # Since version 15, websockets takes the environment's proxy unless given None.
        options: dict[str, Any] = {}
        if "proxy" in inspect.signature(connect).parameters:
            options["proxy"] = self._server.proxy
        elif self._server.proxy:
            raise ImportError("a tail through a proxy needs websockets 15 or newer")
        try:
            return await connect(
                self._url(),
                additional_headers=self._server.sent_headers() | CATEGORIZED,
                user_agent_header=None,
                ssl=self._server.tls(),
                max_size=FRAME_BYTES_MAX,
                open_timeout=self._server.timeout_s,
                **options,
            )
        except exceptions.InvalidStatus as error:
            status, body = error.response.status_code, error.response.body
            raise self._server.refusal(status, bytes(body or b"")) from error
        except (OSError, exceptions.InvalidHandshake) as error:
            raise self._server.no_answer(error) from error

    def params(self) -> list[tuple[str, str]]:
        start_ns = self._start_ns
        if (missed_ns := self._missed_from_ns) is not None:
            start_ns = missed_ns if self._has_frames else min(start_ns, missed_ns)
        return [
            ("query", self._query),
            ("start", str(start_ns)),
            ("delay_for", str(self._delay_s)),
            ("limit", str(self._limit)),
        ]

    def _url(self) -> str:
        base = self._server.url.rstrip("/").replace("http", "ws", 1)
        return f"{base}{TAIL}?{urlencode(self.params())}"

    def _failure_of(self, closed: "ConnectionClosed") -> RequestFailed:
        """Return why the connection ended, and whether a new one may help.

        The store uses close code 1011 for every error, including a slow reader or a
        late reply to a ping. So the error is retryable unless its code or reason is
        known to be permanent.
        """
        frame = closed.rcvd
        if frame is None:
            return RequestFailed(f"the connection to {self._server.url} was lost")
        is_final = frame.code in _REFUSING_CODES or frame.reason in _REFUSALS
        return RequestFailed(
            f"{self._server.url} closed the connection: {frame.reason or frame.code}",
            status=400 if is_final else _TRY_AGAIN,
        )
