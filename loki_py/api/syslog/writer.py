"""Store syslog messages, and retry as a client of the push API would."""

import asyncio
import itertools
from collections.abc import Sequence
from functools import partial

from loki_py.api.syslog.entries import Entries, SyslogDecoder
from loki_py.api.syslog.metrics import SyslogMetrics
from loki_py.base.runtime.tasks import backoff_s
from loki_py.base.time_units import NS_PER_S
from loki_py.cluster.protocols import PER_STREAM_RATE_LIMIT
from loki_py.config.limits import Limits, Overrides
from loki_py.config.schema import Config
from loki_py.distributor.sender import Origin
from loki_py.distributor.service import Distributor
from loki_py.errors import IngestionRateExceeded, RequestRejected, Unavailable
from loki_py.wire.syslog.frames import Segment

FORMAT = "syslog"
ERROR_CHARS_MAX = 500

_ORIGIN = Origin(FORMAT)  # a batch has the messages of many senders
_UNFRAMED = "a TCP sender must end each message with a newline, or prefix its length"


class SyslogWriter:
    """Stores one batch at a time."""

    def __init__(
        self,
        config: Config,
        distributor: Distributor,
        overrides: Overrides,
        metrics: SyslogMetrics,
    ) -> None:
        self._tenant = config.syslog.tenant or config.no_auth_tenant
        on_unframed = partial(metrics.dropped, "unframed", error=_UNFRAMED)
        self._decoder = SyslogDecoder(
            config.syslog, config.ingester.unordered_window_ns, on_unframed
        )
        self._distributor = distributor
        self._overrides = overrides
        self._metrics = metrics

    async def write(self, segments: Sequence[Segment], now_ns: int) -> None:
        """Return once each complete message is durable, or counted as dropped.

        That takes as long as the store is unavailable, or the rate limit requires.
        """
        limits = self._overrides.limits_of(self._tenant)
        entries = await asyncio.to_thread(
            self._decoder.decode, segments, limits, now_ns
        )
        if entries is not None:
            self._metrics.messages.inc(len(entries.batch))
            for reason, count in entries.adjusted.items():
                self._metrics.adjusted(reason, count)
            await self._push(entries, now_ns)

    async def _push(self, entries: Entries, arrived_ns: int | None) -> None:
        """Push entries; a retry has the same timestamps, so it adds no entry twice.

        Args:
            arrived_ns: the time for entries that are too far behind; None drops them.
        """
        batch = entries.batch
        size_bytes = batch.total_line_bytes() + batch.total_metadata_bytes()
        for failures in itertools.count():
            limits = self._overrides.limits_of(self._tenant)
            if size_bytes > _push_bytes_max(limits) > 0 and (half := len(batch) // 2):
                await self._push(entries.slice(0, half), arrived_ns)
                await self._push(entries.slice(half, len(batch)), arrived_ns)
                return
            try:
                await self._distributor.push(
                    self._tenant, batch, push_format=FORMAT, origin=_ORIGIN
                )
            except (Unavailable, RequestRejected) as error:
                reason = str(error)[:ERROR_CHARS_MAX]
                if isinstance(error, Unavailable):
                    pause_s = backoff_s(failures)
                elif not (pause_s := _refill_s(error, size_bytes, limits)):
                    count = len(batch) - error.entries_stored
                    if arrived_ns and (counts := dict(error.late_streams)):
                        late = self._decoder.retimed(
                            entries, counts, limits, arrived_ns
                        )
                        self._metrics.adjusted("time_replaced", len(late.batch))
                        await self._push(late, None)
                        count -= len(late.batch)
                    self._metrics.dropped("refused", count, error=reason)
                    return
            else:
                return
            self._metrics.warn("syslog messages wait", error=reason)
            await asyncio.sleep(pause_s)


def _push_bytes_max(limits: Limits) -> int:
    """Return a size that passes the rate limits, with room for added metadata."""
    if not limits.stream_rate_bytes:
        return limits.ingestion_burst_bytes // 2
    return min(limits.ingestion_burst_bytes, limits.stream_burst_bytes) // 2


def _refill_s(error: RequestRejected, size_bytes: int, limits: Limits) -> float:
    """Return after how long a refused push passes; 0 if waiting does not help."""
    if isinstance(error, IngestionRateExceeded):
        return (error.retry_after_ns or 0) / NS_PER_S
    is_limited = PER_STREAM_RATE_LIMIT in error.reasons and limits.stream_rate_bytes
    if is_limited and size_bytes <= _push_bytes_max(limits):
        return 2 * size_bytes / limits.stream_rate_bytes
    return 0
