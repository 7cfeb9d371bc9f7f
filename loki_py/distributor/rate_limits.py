"""Per-tenant ingestion rate limits, in bytes per second: one token bucket each."""

import math
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from typing import NamedTuple

from loki_py.base.encoding.checksum import crc32c
from loki_py.base.runtime.lru import Lru
from loki_py.base.time_units import NS_PER_S
from loki_py.cluster.protocols import RateShare, RateShares
from loki_py.config.limits import Limits, Overrides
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

BURST_RAISED = "the limits changed during the push; send it again"
"""For a push that was given up as too large, and would now pass."""

AVERAGE_NS = 15 * NS_PER_S
"""In a tenant's current rate, bytes of this age count 1/e as much as new ones."""

_EVERYTHING = RateShare()


class BodyKey(NamedTuple):
    """The length and checksum of a request body, used to recognize a retry."""

    length: int
    crc: int

    @classmethod
    def of(cls, body: bytes) -> BodyKey:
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
    rate_bytes: int = 0
    refused: dict[BodyKey, _RefusedBody] = field(default_factory=dict)


class RateLimiter:
    """Token buckets that fill at the tenant's rate up to its burst.

    A push is accepted or refused as a whole. Only the retry of a refused body can be
    refused before decoding; other bodies are decoded first, because the size of a body
    says nothing about the size of its lines. With the strategy `global`, a bucket has
    only this distributor's share of the rate and of the burst, but room for two pushes.

    Args:
        shares: None if there are no other distributors.
    """

    def __init__(self, shares: RateShares | None = None) -> None:
        self._buckets = Lru[_TokenBucket](TENANTS_MAX)
        self._shares = shares

    def take(
        self,
        tenant: str,
        limits: Limits,
        *,
        entries_count: int,
        size_bytes: int,
        now_ns: int,
        streams_count: int = 1,
    ) -> None:
        """Take the bytes of a push out of the tenant's bucket.

        Raises: IngestionRateExceeded; then nothing was taken.
        """
        bucket = self._filled(tenant, limits, now_ns, size_bytes)
        self._check(tenant, limits, bucket, entries_count, size_bytes)
        bucket.bytes_left -= size_bytes
        if self._shares is not None:
            self._shares.note_accepted(tenant, size_bytes, streams_count)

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
        if known is not None and now_ns < known.until_ns:
            charge = Charge(tenant, known.entries_count, known.size_bytes)
            self.check(charge, limits, now_ns=now_ns)

    def check(self, charge: Charge, limits: Limits, *, now_ns: int) -> None:
        """Raise IngestionRateExceeded if `take` would do so; take nothing."""
        tenant = charge.tenant
        bucket = self._filled(tenant, limits, now_ns, charge.size_bytes)
        self._check(tenant, limits, bucket, charge.entries_count, charge.size_bytes)

    def weight_of(self, limits: Limits) -> float:
        """Return one distributor's limit as a part of what all of them allow."""
        is_local = limits.ingestion_rate_strategy != "global"
        return self._shares.equal_share() if self._shares and is_local else 1

    def refill(self, tenant: str, limits: Limits, now_ns: int) -> None:
        """Fill the tenant's bucket at the current share, before that changes."""
        self._filled(tenant, limits, now_ns, math.inf)

    def _filled(
        self, tenant: str, limits: Limits, now_ns: int, size_bytes: float
    ) -> _TokenBucket:
        """Return the tenant's bucket, refilled for a push of this size."""
        burst_bytes = limits.ingestion_burst_bytes
        share = _EVERYTHING
        if self._shares is not None and limits.ingestion_rate_strategy == "global":
            share = self._shares.share_of(tenant)
        bucket = self._buckets.get(tenant)
        if bucket is None:
            self._buckets.put(tenant, bucket := _TokenBucket(burst_bytes, now_ns))
        bucket.rate_bytes = math.ceil(limits.ingestion_rate_bytes * share.rate)
        elapsed_ns = max(now_ns - bucket.updated_ns, 0)
        filled = bucket.bytes_left + elapsed_ns * bucket.rate_bytes / NS_PER_S
        own_burst_bytes = max(burst_bytes * share.burst, 2 * size_bytes)
        bucket.bytes_left = min(filled, own_burst_bytes, burst_bytes)
        bucket.updated_ns = now_ns
        return bucket

    def _check(
        self,
        tenant: str,
        limits: Limits,
        bucket: _TokenBucket,
        entries_count: int,
        size_bytes: int,
    ) -> None:
        """Raise IngestionRateExceeded unless the bucket has room for the push."""
        rate_bytes = bucket.rate_bytes
        lacking = size_bytes - bucket.bytes_left
        if lacking <= 0:
            return
        never = size_bytes > limits.ingestion_burst_bytes or not rate_bytes
        if self._shares is not None and not never:
            self._shares.note_refused(tenant, size_bytes)
        advice = ""
        if size_bytes > (burst_bytes := limits.ingestion_burst_bytes):
            advice = (
                f"; no push may exceed ingestion_burst_size_mb ({burst_bytes} bytes), "
                "so send smaller ones"
            )
        raise IngestionRateExceeded(
            f"ingestion rate limit exceeded for user {tenant} (limit: {rate_bytes} "
            f"bytes/sec) while attempting to ingest '{entries_count}' lines totaling "
            f"'{size_bytes}' bytes, reduce log volume or contact your Loki "
            f"administrator to see if the limit can be increased{advice}",
            retry_after_ns=None if never else int(lacking * NS_PER_S / rate_bytes) + 1,
            entries_count=entries_count,
            size_bytes=size_bytes,
        )


class Charge(NamedTuple):
    """What a push takes from its tenant's rate; `body` is None if it came decoded."""

    tenant: str
    entries_count: int
    size_bytes: int
    streams_count: int = 1
    body: BodyKey | None = None


class CurrentRate(NamedTuple):
    """The bytes per second that pass this distributor, and their part of the limit."""

    rate_bytes: float
    ratio: float


@dataclass(slots=True)
class Rates:
    """Applies the current rate limits. Methods are coroutines, so workers can call it.

    Attributes:
        pushes_count: how many pushes were charged or refused.
    """

    overrides: Overrides
    monotonic_ns: Callable[[], int]
    limiter: RateLimiter = field(default_factory=RateLimiter)
    pushes_count: int = 0
    _averages: dict[str, tuple[float, int]] = field(default_factory=dict)

    def current(self) -> dict[str, CurrentRate]:
        """Return the rates of the tenants that push; all distributors' add up."""
        now_ns, found = self.monotonic_ns(), {}
        for tenant in [*self._averages]:
            if (rate_bytes := self._average_of(tenant, now_ns)) < 1:
                del self._averages[tenant]
                continue
            limits = self.overrides.limits_of(tenant)
            ratio = rate_bytes / max(limits.ingestion_rate_bytes, 1)
            found[tenant] = CurrentRate(
                rate_bytes, ratio * self.limiter.weight_of(limits)
            )
        return found

    def _average_of(self, tenant: str, now_ns: int) -> float:
        rate_bytes, at_ns = self._averages.get(tenant, (0, now_ns))
        return rate_bytes * math.exp((at_ns - now_ns) / AVERAGE_NS)

    def _note_taken(self, charge: Charge, now_ns: int) -> None:
        rate_bytes = self._average_of(charge.tenant, now_ns)
        if not rate_bytes and len(self._averages) >= TENANTS_MAX:
            del self._averages[next(iter(self._averages))]
        rate_bytes += charge.size_bytes * NS_PER_S / AVERAGE_NS
        self._averages[charge.tenant] = rate_bytes, now_ns

    async def take(self, charges: Sequence[Charge]) -> dict[int, IngestionRateExceeded]:
        """Take each charge in turn; return the errors by position."""
        now_ns = self.monotonic_ns()
        errors = {}
        self.pushes_count += len(charges)
        for position, each in enumerate(charges):
            try:
                self.limiter.take(
                    each.tenant,
                    self.overrides.limits_of(each.tenant),
                    entries_count=each.entries_count,
                    size_bytes=each.size_bytes,
                    streams_count=each.streams_count,
                    now_ns=now_ns,
                )
            except IngestionRateExceeded as error:
                errors[position] = error.with_traceback(None)
                if each.body is not None:
                    self.limiter.note_refused(
                        each.tenant, each.body, error, now_ns=now_ns
                    )
            else:
                self._note_taken(each, now_ns)
        return errors

    async def check_body(self, tenant: str, body: BodyKey) -> None:
        """See `RateLimiter.check_body`."""
        limits = self.overrides.limits_of(tenant)
        now_ns = self.monotonic_ns()
        self.limiter.check_body(tenant, limits, body, now_ns=now_ns)

    async def check(self, charge: Charge) -> None:
        """See `RateLimiter.check`."""
        self.pushes_count += 1
        limits = self.overrides.limits_of(charge.tenant)
        self.limiter.check(charge, limits, now_ns=self.monotonic_ns())
