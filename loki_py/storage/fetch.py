"""Fetch byte ranges of objects: coalesced, concurrently, ahead of their use.

An S3 request takes tens of milliseconds however small it is, so readers declare their
ranges first, and I/O threads fetch them while other threads decode.
"""

from collections import deque
from collections.abc import Callable, Iterable, Iterator, Sequence
from concurrent.futures import Executor

import pyarrow as pa

from loki_py.base.runtime.turns import waiting
from loki_py.chunks.pack.byte_ranges import ByteRange, coalesce
from loki_py.errors import TruncatedData

type ReadRange = Callable[[int, int], bytes | pa.Buffer]
"""Returns the bytes of one object at an offset and length. Blocking."""

type Buffers = list[tuple[int, pa.Buffer]]
"""Fetched ranges as (offset, bytes) pairs, in ascending order."""

REQUESTS_MAX = 32
"""The target number of concurrent requests per reader."""


class Fetch:
    """Concurrent requests for byte ranges of one object.

    Args:
        pool: threads that may wait for the store.
        ranges: each range is fetched with one request; see `coalesce`.
    """

    def __init__(
        self, pool: Executor, read: ReadRange, ranges: Sequence[ByteRange]
    ) -> None:
        self.size_bytes = sum(length for _, length in ranges)
        self._ranges = ranges
        self._requests = [pool.submit(read, *each) for each in ranges]

    def result(self) -> Buffers:
        """Wait for all ranges.

        Raises: ObjectNotFound, TruncatedData, Unavailable.
        """
        buffers = []
        for (offset, length), request in zip(self._ranges, self._requests, strict=True):
            with waiting():
                data = request.result()
            if len(data) != length:
                raise TruncatedData(f"range has {len(data)} bytes of {length}")
            buffers.append((offset, pa.py_buffer(data)))
        return buffers

    def cancel(self) -> None:
        """Drop the requests that have not started."""
        for request in self._requests:
            request.cancel()


def prefetched[T](
    pool: Executor,
    reads: Iterable[tuple[T, ReadRange, Iterable[ByteRange]]],
    *,
    bytes_max: int,
) -> Iterator[tuple[T, Buffers]]:
    """Yield each item with its bytes, in order, while later items are being fetched.

    Args:
        reads: (item, read function, byte ranges) tuples; consumed lazily.
        bytes_max: how many bytes may be prefetched in addition to the next item.

    Raises: ObjectNotFound, TruncatedData, Unavailable.
    """
    window: deque[tuple[T, Fetch]] = deque()
    ahead_bytes = 0
    try:
        for item, read, ranges in reads:
            requests = coalesce(ranges)
            ahead_bytes += sum(length for _, length in requests)
            while window and (ahead_bytes > bytes_max or len(window) >= REQUESTS_MAX):
                first, fetch = window.popleft()
                ahead_bytes -= fetch.size_bytes
                yield first, fetch.result()
            window.append((item, Fetch(pool, read, requests)))
        while window:
            first, fetch = window.popleft()
            yield first, fetch.result()
    finally:
        for _, fetch in window:
            fetch.cancel()
