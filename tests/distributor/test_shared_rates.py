"""A global rate limit is divided among the live distributors."""

import pytest

from loki_py.config.limits import Limits
from loki_py.distributor.rate_limits import RateLimiter
from loki_py.errors import IngestionRateExceeded


@pytest.mark.parametrize(
    ("strategy", "live", "share_bytes"),
    [("global", 0, 60), ("global", 1, 60), ("global", 3, 20), ("local", 3, 60)],
)
def test_global_rate_is_divided_by_live_distributors(strategy, live, share_bytes):
    limiter = RateLimiter()
    limiter.distributors_count = lambda: live
    limits = Limits.model_construct(
        ingestion_rate_strategy=strategy,
        ingestion_rate_bytes=60,
        ingestion_burst_bytes=10,
    )

    with pytest.raises(IngestionRateExceeded, match=f"limit: {share_bytes} bytes/sec"):
        limiter.take("t", limits, entries_count=1, size_bytes=11, now_ns=0)
