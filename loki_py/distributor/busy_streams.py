"""Spread the pushes of busy streams over all ingesters of their tenant's shard.

Loki shards such a stream with a label, `__stream_shard__`. Here only its ring token
changes from push to push. Queries read from all ingesters anyway, so the labels can
stay the same.
"""

from collections.abc import Callable

import numpy as np

from loki_py.base.time_units import NS_PER_S
from loki_py.config.limits import Overrides
from loki_py.model.group_batch import GroupBatch
from loki_py.ring.lookup import Tokens

WINDOW_S = 2
"""The length of the window over which a stream's rate is measured.

A stream is busy if it exceeded the rate in the current or the previous window.
"""

COUNTERS = 1 << 16
"""The number of byte counters; a stream's ring token selects its counter.

If streams collide, at worst a quiet stream is spread over ingesters too.
"""

_STEP = 0x9E3779B9
"""2^32 divided by the golden ratio, so that its multiples cover the ring evenly."""


class BusyStreams:
    """Counts the recent bytes of the streams that pass one distributor."""

    def __init__(self, overrides: Overrides, monotonic_ns: Callable[[], int]) -> None:
        self._overrides = overrides
        self._monotonic_ns = monotonic_ns
        self._window = 0
        self._bytes = np.zeros((2, COUNTERS))  # of this window and the one before
        self._rotations = np.zeros(COUNTERS, np.uint32)

    def tokens_of(self, group: GroupBatch, part: int, tokens: Tokens) -> Tokens:
        """Return a part's ring tokens; a busy stream gets a new one per push."""
        tenant = group.tenants[part]
        rate_bytes = self._overrides.limits_of(tenant).shard_streams.busy_rate_bytes
        if not rate_bytes:
            return tokens
        window = self._monotonic_ns() // (WINDOW_S * NS_PER_S)
        if window != self._window:
            self._bytes[1] = self._bytes[0] if window == self._window + 1 else 0
            self._bytes[0] = 0
            self._window = window
        counter = tokens % COUNTERS
        own = group.rows.entries().slice(*group.row_edges[part : part + 2])
        sizes = own.line_bytes() + own.metadata_bytes()
        start, end = group.stream_edges[part : part + 2]
        pushed = np.bincount(own.stream, sizes, minlength=end)[start:]
        np.add.at(self._bytes[0], counter, pushed)
        is_busy = self._bytes[:, counter].max(axis=0) > rate_bytes * WINDOW_S
        if not is_busy.any():
            return tokens
        self._rotations[counter[is_busy]] += 1
        moved = tokens + self._rotations[counter] * np.uint32(_STEP)
        return np.where(is_busy, moved, tokens)
