"""How many bytes a tenant may push per second: one token bucket for each."""

from collections.abc import Callable
from dataclasses import dataclass

from loki_py.config.limits import Limits
from loki_py.config.units import NS_PER_S
from loki_py.errors import IngestionRateExceeded
from loki_py.runtime.lru import Lru

TENANTS_MAX = 100_000
"""Only this many tenants, the last to push, keep a bucket; an idle one is full."""


UNREAD_NS_MAX = 10 * NS_PER_S
"""The longest time that bodies are refused undecoded, since limits change."""


@dataclass(slots=True)
class _Bucket:
    """What a tenant may push now.

    Attributes:
        refused_bytes, refused_until_ns: a body of this size was refused, and would be
            until then; so would larger ones.
    """

    bytes_left: float
    updated_ns: int
    refused_bytes: int = 0
    refused_until_ns: int = 0


class RateLimiter:
    """Token buckets that fill at the tenant's rate up to its burst.

    A push passes as a whole or not at all. Once one was refused, those that are no
    smaller are refused by their size alone until it would pass. With the strategy
    `global` a distributor grants its share of the rate, never of the burst.
    """

    def __init__(self) -> None:
        self._buckets = Lru[_Bucket](TENANTS_MAX)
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
        rate_bytes = self._rate_of(limits)
        burst_bytes = limits.ingestion_burst_bytes
        bucket = self._bucket(tenant, burst_bytes, now_ns)
        elapsed_ns = max(now_ns - bucket.updated_ns, 0)
        filled = bucket.bytes_left + elapsed_ns * rate_bytes / NS_PER_S
        bucket.bytes_left = min(filled, burst_bytes)
        bucket.updated_ns = now_ns
        if size_bytes <= bucket.bytes_left:
            bucket.bytes_left -= size_bytes
            return
        lacking = size_bytes - bucket.bytes_left
        never = size_bytes > burst_bytes or not rate_bytes
        wait_ns = None if never else int(lacking * NS_PER_S / rate_bytes) + 1
        what = f"'{entries_count}' lines totaling '{size_bytes}' bytes"
        raise _exceeded(tenant, what, rate_bytes, wait_ns=wait_ns)

    def note_refused(
        self,
        tenant: str,
        body_bytes: int,
        error: IngestionRateExceeded,
        *,
        now_ns: int,
    ) -> None:
        """Remember the size of a body that was refused for its lines."""
        bucket = self._buckets.get(tenant)
        if bucket is not None:
            wait_ns = error.retry_after_ns or UNREAD_NS_MAX
            bucket.refused_bytes = body_bytes
            bucket.refused_until_ns = now_ns + min(wait_ns, UNREAD_NS_MAX)

    def check_body(
        self, tenant: str, limits: Limits, body_bytes: int, *, now_ns: int
    ) -> None:
        """Refuse a body that is as large as one that was just refused.

        Raises: IngestionRateExceeded; nothing is taken in either case.
        """
        bucket = self._buckets.get(tenant)
        if bucket is None or now_ns >= bucket.refused_until_ns:
            return
        if body_bytes >= bucket.refused_bytes:
            wait_ns = bucket.refused_until_ns - now_ns
            what = f"a body of '{body_bytes}' bytes"
            raise _exceeded(tenant, what, self._rate_of(limits), wait_ns=wait_ns)

    def _rate_of(self, limits: Limits) -> int:
        if limits.ingestion_rate_strategy == "global":
            return limits.ingestion_rate_bytes // max(self.distributors_count(), 1)
        return limits.ingestion_rate_bytes

    def _bucket(self, tenant: str, burst_bytes: int, now_ns: int) -> _Bucket:
        bucket = self._buckets.get(tenant)
        if bucket is None:
            self._buckets.put(tenant, bucket := _Bucket(burst_bytes, now_ns))
        return bucket


def _exceeded(
    tenant: str, what: str, rate_bytes: int, *, wait_ns: int | None
) -> IngestionRateExceeded:
    return IngestionRateExceeded(
        f"ingestion rate limit exceeded for user {tenant} (limit: {rate_bytes} "
        f"bytes/sec) while attempting to ingest {what}, reduce log volume or contact "
        "your Loki administrator to see if the limit can be increased",
        retry_after_ns=wait_ns,
    )
