"""Byte ranges are coalesced, fetched concurrently, and bounded in memory."""

import threading
from concurrent.futures import ThreadPoolExecutor

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from loki_py.chunks.pack.byte_ranges import REQUEST_BYTES_MAX, coalesce
from loki_py.errors import TruncatedData
from loki_py.storage.fetch import Fetch, prefetched

DATA = bytes(range(256))


def read(offset, length):
    return DATA[offset : offset + length]


@pytest.fixture
def pool():
    with ThreadPoolExecutor(8) as made:
        yield made


@given(st.lists(st.tuples(st.integers(0, 99), st.integers(1, 20))), st.integers(0, 9))
@settings(max_examples=50, deadline=None)
def test_every_range_lies_in_exactly_one_coalesced_request(ranges, gap):
    requests = coalesce(ranges, gap_bytes_max=gap)

    for offset, length in ranges:
        assert sum(o <= offset and offset + length <= o + n for o, n in requests) == 1


def test_only_nearby_ranges_are_coalesced_up_to_the_maximum_request_size():
    half = REQUEST_BYTES_MAX // 2

    assert coalesce([(20, 5), (0, 5), (7, 3)], gap_bytes_max=2) == [(0, 10), (20, 5)]
    assert len(coalesce((n * half, half) for n in range(4))) == 2


def test_prefetching_runs_later_reads_while_the_first_is_awaited(pool):
    together = threading.Barrier(4, timeout=30)

    def slow(offset, length):
        together.wait()
        return read(offset, length)

    reads = [(n, slow, [(n, 2)]) for n in range(4)]
    found = prefetched(pool, reads, bytes_max=8)

    assert [(n, bytes(b)) for n, [(_, b)] in found] == [
        (n, read(n, 2)) for n in range(4)
    ]


def test_prefetching_stays_within_the_byte_limit(pool):
    offsets = []

    def noted(offset, length):
        offsets.append(offset)
        return read(offset, length)

    reads = ((n, noted, [(10 * n, 10)]) for n in range(20))

    for n, _ in prefetched(pool, reads, bytes_max=30):
        assert max(offsets) <= 10 * n + 30


def test_fetch_that_returns_too_few_bytes_is_an_error(pool):
    with pytest.raises(TruncatedData, match="6 bytes of 10"):
        Fetch(pool, read, [(250, 10)]).result()
