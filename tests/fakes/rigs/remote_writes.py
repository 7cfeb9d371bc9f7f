"""A remote writer, and what its receiver has got."""

import re

from prometheus_client import CollectorRegistry

from loki_py.base.runtime.clock import ManualClock
from loki_py.base.runtime.tasks import end_task
from loki_py.config.ruler_schema import RemoteWriteClientConfig
from loki_py.ruler.metrics import WriterMetrics
from loki_py.ruler.remote_write import RemoteWriter, WriterSettings
from loki_py.wire.remote_write import decompressed

S = 1_000_000_000
HOUR_NS = 3600 * S


class Writing:
    """A writer with numbered series, so that tests can identify them in requests."""

    def __init__(self, folder, url, **changes):
        self.folder = folder
        self.clock = ManualClock()
        self.registry = CollectorRegistry()
        queue = {
            "batch_send_deadline": "1ms",
            "min_backoff": "1ms",
            "max_backoff": "5ms",
        }
        self.config = RemoteWriteClientConfig.model_validate(
            {
                "url": url,
                "queue_config": {**queue, **changes.pop("queue", {})},
                **changes,
            }
        )
        self.writer = RemoteWriter(
            WriterSettings(folder, 4 * HOUR_NS, names_tenant=True),
            lambda _: {"prom": self.config},
            self.clock,
            WriterMetrics(self.registry),
        )

    async def __aenter__(self):
        await self.writer.start()
        return self

    async def __aexit__(self, *_):
        await self.writer.stop()

    async def kill(self):
        """Simulate a killed process: stop without a graceful shutdown."""
        [queue] = self.writer._queues.values()
        await end_task(queue._task)
        if queue._files._open:
            queue._files._open.close()

    async def write(self, *names, tenant="t"):
        samples = [((("__name__", f"series_{name}"),), 1.0) for name in names]
        await self.writer.write(tenant, samples, at_ns=self.clock.now_ns())

    def metric(self, name):
        total = 0.0
        for metric in self.registry.collect():
            total += sum(s.value for s in metric.samples if s.name.endswith(name))
        return total


def names(receiver):
    """Return the series numbers in each request that the receiver accepted."""
    return [
        [int(each) for each in re.findall(rb"series_(\d+)", decompressed(body))]
        for body in receiver.bodies()
    ]


def arrived(receiver):
    return [each for request in names(receiver) for each in request]
