"""Paging returns every entry once, even if a page ends within a timestamp."""

import pytest

from loki_py.client.answers import Rows
from loki_py.client.connection import RequestFailed
from loki_py.client.paging import Page, pages
from loki_py.config.limits import Limits
from loki_py.querier.limits import QueryLimitExceeded, check_entries


class FakeStore:
    """Serves the entries of two streams as a server would."""

    caches = None

    def __init__(self, timestamps):
        self.entries = [
            (timestamp, number % 2, f"line {number}")
            for number, timestamp in enumerate(timestamps)
        ]
        self.requests = []

    def fetch(self, page):
        self.requests.append(page)
        inside = [e for e in self.entries if page.start_ns <= e[0] < page.end_ns]
        inside.sort(key=lambda entry: entry[0], reverse=not page.forward)
        return rows_of(inside[: page.limit])

    def rows(self, *, limit=None, batch=3, forward=False):
        whole = Page(0, 1_000, batch, forward)
        found = list(pages(self.fetch, whole, entries_max=limit))
        return [
            row
            for page in found
            for row in zip(page.timestamp_ns, page.lines, strict=True)
        ]


def rows_of(entries):
    return Rows(
        streams=[{"name": "0"}, {"name": "1"}],
        stream=[stream for _, stream, _ in entries],
        timestamp_ns=[timestamp for timestamp, _, _ in entries],
        lines=[line for _, _, line in entries],
    )


@pytest.mark.parametrize("forward", [True, False])
@pytest.mark.parametrize("batch", [1, 2, 3, 7, 100])
@pytest.mark.parametrize(
    "timestamps",
    [
        [],
        [5],
        list(range(20)),
        [1, 1, 1, 2, 2, 3, 3, 3, 3, 3, 4],
        [7] * 12,
    ],
)
def test_every_entry_comes_once_and_in_order(timestamps, batch, forward):
    store = FakeStore(timestamps)

    rows = store.rows(batch=batch, forward=forward)

    assert sorted(line for _, line in rows) == sorted(e[2] for e in store.entries)
    times = [timestamp for timestamp, _ in rows]
    assert times == sorted(times, reverse=not forward)


@pytest.mark.parametrize("limit", [1, 3, 4, 10])
def test_paging_stops_at_the_limit(limit):
    rows = FakeStore(range(20)).rows(limit=limit)

    assert [timestamp for timestamp, _ in rows] == list(range(19, 19 - limit, -1))


@pytest.mark.parametrize("equal", [1, 2, 4])
def test_no_request_exceeds_the_page_size_unless_a_timestamp_fills_it(equal):
    store = FakeStore([*range(12)] * equal)

    assert len(store.rows(batch=5)) == 12 * equal
    assert {request.limit for request in store.requests} == {5}


@pytest.mark.parametrize("forward", [True, False])
def test_no_entry_is_repeated_if_the_order_within_a_timestamp_varies(forward):
    class UnstableStore(FakeStore):
        def fetch(self, page):
            self.entries.reverse()
            return super().fetch(page)

    rows = UnstableStore([1, *[5] * 9, 8]).rows(forward=forward)

    assert len(rows) == len(set(rows)) == 11


def test_equal_entry_of_another_stream_is_not_a_duplicate():
    responses = [
        rows_of([(5, 0, "x")]),
        rows_of([(5, 0, "x"), (5, 1, "x")]),
        rows_of([]),
    ]
    whole = Page(0, 10, 1, forward=True)

    found = list(pages(lambda _: responses.pop(0), whole, entries_max=None))

    assert [page.stream for page in found] == [[0], [1]]


def test_paging_stops_after_a_page_that_is_not_full():
    store = FakeStore(range(5))

    store.rows(batch=100)

    assert len(store.requests) == 1


class LimitedStore(FakeStore):
    def fetch(self, page):
        try:
            check_entries(Limits.model_construct(query_entries_max=10), page.limit)
        except QueryLimitExceeded as error:
            raise RequestFailed(str(error), status=400) from None
        return super().fetch(page)


@pytest.mark.parametrize("forward", [True, False])
@pytest.mark.parametrize("batch", range(1, 11))
def test_timestamp_below_the_stores_limit_fits_any_page_size(batch, forward):
    for count in range(10):
        store = LimitedStore([1, 2, 3, *[5, 6] * count, 8])

        rows = store.rows(batch=batch, forward=forward)

        assert len(set(rows)) == len(rows) == len(store.entries)


def test_timestamp_beyond_the_stores_limit_is_an_error():
    with pytest.raises(RequestFailed, match=r"max entries limit.*the timestamp 5,"):
        LimitedStore([5] * 11).rows(batch=6)


def test_pages_within_one_timestamp_double():
    store = FakeStore([5] * 100)

    assert len(store.rows(batch=4)) == 100
    assert [each.limit for each in store.requests] == [4, 8, 16, 32, 64, 128]
