"""Query more entries than one response may hold, page by page.

A page begins at the last timestamp of the previous page, because more entries may have
that timestamp. The store skips those up to the id that it gave as `next`. Loki has no
ids and sends them again, so they are dropped here.
"""

import re
from collections import Counter
from collections.abc import Callable, Hashable, Iterator
from dataclasses import dataclass, replace

from loki_py.client.answers import CATEGORIZED, Rows, decode_rows
from loki_py.client.connection import QUERY_RANGE, Connections, RequestFailed

_OVER_LIMIT = re.compile(r"max_entries_limit\w* \(\d+ > (\d+)\)")


@dataclass(frozen=True, slots=True)
class Page:
    """The query for one page: entries of [start_ns, end_ns).

    Attributes:
        after: the id of the entry after which the page begins.
        ids: the parameter that asks for ids: `next`, `all` or "".
    """

    start_ns: int
    end_ns: int
    limit: int
    forward: bool
    after: str = ""
    ids: str = ""

    def params(self, query: str) -> list[tuple[str, str]]:
        return [
            ("query", query),
            ("start", str(self.start_ns)),
            ("end", str(self.end_ns)),
            ("limit", str(self.limit)),
            ("direction", "forward" if self.forward else "backward"),
            *(pair for pair in [("ids", self.ids), ("after", self.after)] if pair[1]),
        ]


def fetch_page(connections: Connections, query: str, page: Page) -> Rows:
    body = connections.get(QUERY_RANGE, page.params(query), CATEGORIZED)
    return decode_rows(body, forward=page.forward)


def pages(
    fetch: Callable[[Page], Rows], page: Page, *, entries_max: int | None
) -> Iterator[Rows]:
    """Yield rows in order, up to `entries_max`.

    Args:
        page: the whole time range to fetch; its `limit` is the page size. That may be
            the store's limit, so a request exceeds it only if one timestamp fills it
            and the store has no ids.
    """
    assert page.limit > 0
    size, given, edge_ns = page.limit, 0, page.start_ns
    boundary: Counter[Hashable] = Counter()
    if entries_max is None or entries_max > size:
        page = replace(page, ids=page.ids or "next")
    while page.start_ns < page.end_ns:
        repeated = 0 if page.after else boundary.total()
        # Pages within one timestamp double, because each repeats all earlier ones.
        wanted = size - repeated if repeated < size else repeated
        if entries_max is not None:
            wanted = min(wanted, entries_max - given)
        if wanted <= 0:
            return
        page = replace(page, limit=wanted + repeated)
        try:
            rows = fetch(page)
        except RequestFailed as error:
            page = replace(page, limit=_limit_after(error, repeated, edge_ns))
            rows = fetch(page)
        is_continued = page.after and rows.next_id is not None
        fresh = rows if is_continued else _without(rows, boundary)
        if fresh.lines or rows.warnings:
            yield fresh
        given += len(fresh.lines)
        if len(rows.lines) < page.limit:
            return
        if edge_ns != rows.timestamp_ns[-1]:
            edge_ns, boundary = rows.timestamp_ns[-1], Counter()
        at_edge = (i for i, at_ns in enumerate(rows.timestamp_ns) if at_ns == edge_ns)
        boundary |= Counter(rows.identities(at_edge))  # their order may vary
        page = replace(page, after=rows.next_id or "")
        if page.forward:
            page = replace(page, start_ns=edge_ns)
        else:
            page = replace(page, end_ns=edge_ns + 1)


def _limit_after(error: RequestFailed, repeated: int, edge_ns: int) -> int:
    """Return the limit that the store names, if the rest of a timestamp may fit it.

    Raises: RequestFailed otherwise.
    """
    named = _OVER_LIMIT.search(str(error))
    if not (named and repeated):
        raise error
    if repeated < int(named[1]):
        return int(named[1])
    cause = f"{repeated} or more entries have the timestamp {edge_ns}"
    message = f"{error}; {cause}, and must fit into one response"
    raise RequestFailed(message, status=error.status) from None


def _without(rows: Rows, known: Counter[Hashable]) -> Rows:
    if not known:
        return rows
    left = known.copy()
    fresh = []
    for at, identity in enumerate(rows.identities(range(len(rows.lines)))):
        if left[identity] > 0:
            left[identity] -= 1
        else:
            fresh.append(at)
    return rows.taken(fresh)
