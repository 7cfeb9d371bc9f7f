"""Settings that make a server cut and flush all the time, and a read of its lines."""

import time

from e2e.harness import Api

SELECT = '{test="writers"}'
# Small limits, so that seals, merges, flushes and file deletions happen between kills.
BUSY = {
    "ingester.hot_tier_size": "2MB",
    "ingester.head_size": "256KB",
    "ingester.pack_target_size": "1MB",
    "ingester.flush_check_period": "200ms",
}


def everything(server, start_ns):
    with Api(server.port) as api:
        return api.lines(SELECT, start_ns=start_ns, end_ns=time.time_ns() + 1)
