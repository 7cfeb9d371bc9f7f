"""Per-tenant ingestion rate limits, in bytes per second: one token bucket each."""

from collections.abc import Callable
from dataclasses import dataclass, field
from typing import NamedTuple

from loki_py.base.encoding.checksum import crc32c
from loki_py.base.runtime.lru import Lru
from loki_py.config.limits import Limits
from loki_py.config.units import NS_PER_S
from loki_py.errors import IngestionRateExceeded

TENANTS_MAX = 100_000
"""The maximum number of token buckets; the least recently used one is dropped.

An idle tenant's bucket would be full anyway.
"""

REFUSED_BODIES_MAX = 32
"""The maximum number of refused bodies that are remembered per tenant.

A retry of a remembered body can be refused without decoding it.
"""

REMEMBERED_NS = 10 * NS_PER_S
"""How long a refused body is remembered.

The time is limited because the same body may yield fewer entries after limits change.
"""


class BodyKey(NamedTuple):
    """The length and checksum of a request body, used to recognize a retry."""

    length: int
    crc: int

    @classmethod
    def of(cls, body: bytes) -> "BodyKey":
        return cls(len(body), crc32c(body))


class _RefusedBody(NamedTuple):
    entries_count: int
    size_bytes: int
    until_ns: int


@dataclass(slots=True)
class _TokenBucket:
    """A tenant's available bytes, and the sizes of its recently refused bodies."""

    bytes_left: float
    updated_ns: int
    refused: dict[BodyKey, _RefusedBody] = field(default_factory=dict)


class RateLimiter:
    """Token buckets that fill at the tenant's rate up to its burst.

    A push is accepted or refused as a whole. Only the retry of a refused body can be
    refused before decoding; other bodies are decoded first, because the size of a body
    says nothing about the size of its lines. With the strategy `global`, the rate is
    divided among the distributors, but the burst is not.
    """

    def __init__(self) -> None:
        self._buckets = Lru[_TokenBucket](TENANTS_MAX)
        self.distributors_count: Callable[[], int] = lambda: 1
        """Returns how many live distributors share a `global` rate, as far as known."""

    def take(
        self,
        tenant: str,
        limits: Limits,
        *,
        entries_count: int,
        size_bytes: int,
        now_ns: int,
    ) -> None:
        """Take the bytes of a push out of the tenant's bucket.

        Raises: IngestionRateExceeded; then nothing was taken.
        """
        bucket = self._filled(tenant, limits, now_ns)
        if size_bytes > bucket.bytes_left:
            raise self._exceeded(tenant, limits, bucket, entries_count, size_bytes)
        bucket.bytes_left -= size_bytes

    def note_refused(
        self, tenant: str, body: BodyKey, error: IngestionRateExceeded, *, now_ns: int
    ) -> None:
        """Remember the entry count and size of a body that `take` has just refused."""
        if (bucket := self._buckets.get(tenant)) is not None:
            bucket.refused.pop(body, None)
            if len(bucket.refused) >= REFUSED_BODIES_MAX:
                del bucket.refused[next(iter(bucket.refused))]
            bucket.refused[body] = _RefusedBody(
                error.entries_count, error.size_bytes, now_ns + REMEMBERED_NS
            )

    def check_body(
        self, tenant: str, limits: Limits, body: BodyKey, *, now_ns: int
    ) -> None:
        """Refuse the retry of a body, without decoding it, if `take` would do so.

        Raises: IngestionRateExceeded; nothing is taken in either case.
        """
        bucket = self._buckets.get(tenant)
        known = None if bucket is None else bucket.refused.get(body)
        if known is None or now_ns >= known.until_ns:
            return
        bucket = self._filled(tenant, limits, now_ns)
        if known.size_bytes > bucket.bytes_left:
            raise self._exceeded(
                tenant, limits, bucket, known.entries_count, known.size_bytes
            )

    def _rate_of(self, limits: Limits) -> int:
        if limits.ingestion_rate_strategy == "global":
            return limits.ingestion_rate_bytes // max(self.distributors_count(), 1)
        return limits.ingestion_rate_bytes

    def _filled(self, tenant: str, limits: Limits, now_ns: int) -> _TokenBucket:
        burst_bytes = limits.ingestion_burst_bytes
        bucket = self._buckets.get(tenant)
        if bucket is None:
            self._buckets.put(tenant, bucket := _TokenBucket(burst_bytes, now_ns))
        elapsed_ns = max(now_ns - bucket.updated_ns, 0)
        filled = bucket.bytes_left + elapsed_ns * self._rate_of(limits) / NS_PER_S
        bucket.bytes_left, bucket.updated_ns = min(filled, burst_bytes), now_ns
        return bucket

    def _exceeded(
        self,
        tenant: str,
        limits: Limits,
        bucket: _TokenBucket,
        entries_count: int,
        size_bytes: int,
    ) -> IngestionRateExceeded:
        rate_bytes, lacking = self._rate_of(limits), size_bytes - bucket.bytes_left
        never = size_bytes > limits.ingestion_burst_bytes or not rate_bytes
        return IngestionRateExceeded(
            f"ingestion rate limit exceeded for user {tenant} (limit: {rate_bytes} "
            f"bytes/sec) while attempting to ingest '{entries_count}' lines totaling "
            f"'{size_bytes}' bytes, reduce log volume or contact your Loki "
            "administrator to see if the limit can be increased",
            retry_after_ns=None if never else int(lacking * NS_PER_S / rate_bytes) + 1,
            entries_count=entries_count,
            size_bytes=size_bytes,
        )
