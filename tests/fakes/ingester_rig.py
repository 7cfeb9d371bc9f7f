"""A real ingester on a folder, with a store in memory and a manual clock."""

import contextlib

import numpy as np
import pyarrow as pa
from fakes.memory_store import MemoryStore
from prometheus_client import CollectorRegistry

from loki_py.base.runtime.clock import ManualClock
from loki_py.config.limits import Limits, StaticOverrides
from loki_py.config.schema import Config
from loki_py.ingester.metrics import IngesterMetrics
from loki_py.ingester.service import Ingester, IngesterSettings
from loki_py.model.batch import EntryBatch
from loki_py.model.labels import LabelSet

SECOND = 10**9
A, B = LabelSet.of({"app": "a"}), LabelSet.of({"app": "b"})


class IngesterRig:
    """One ingester's folders, store and clock, shared across its restarts."""

    def __init__(self, folder, **changes):
        self.folder = folder
        self.store = MemoryStore()
        self.clock = ManualClock()
        self.config = with_changes(Config().ingester, **changes)
        self.overrides = StaticOverrides(Limits())
        self.disk = None
        self.settings = {}
        self.flushed = []

    @contextlib.asynccontextmanager
    async def ingester(self, *, stop=True):
        ingester = Ingester(
            IngesterSettings(
                "ingester-0",
                self.config,
                self.folder / "wal",
                self.folder / "blocks",
                self.folder / "flush",
                **self.settings,
            ),
            store=self.store,
            overrides=self.overrides,
            clock=self.clock,
            metrics=IngesterMetrics(CollectorRegistry()),
            disk=self.disk,
        )
        ingester.on_flushed(lambda *args: self.flushed.append(args))
        await ingester.start()
        try:
            yield ingester
        finally:
            if stop:
                await ingester.stop()

    def batch(self, *rows, streams=(A, B), **metadata):
        """Return a batch of rows given as (stream index, offset in seconds, line)."""
        stream, seconds, lines = zip(*rows, strict=True)
        return EntryBatch(
            streams,
            np.array(stream, np.uint32),
            np.array([self.clock.time_ns + s * SECOND for s in seconds], np.int64),
            pa.array(lines, pa.large_string()),
            {n: pa.array(v, pa.large_string()) for n, v in metadata.items()},
        )


def with_changes(section, **changes):
    return section.model_copy(update=changes)
