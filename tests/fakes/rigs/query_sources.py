"""A fake ingester and a fake store for a querier."""

from dataclasses import dataclass, field

import numpy as np
import pyarrow as pa

from loki_py.cluster.protocols import Selection, WithWarnings
from loki_py.model.batch import EntryBatch
from loki_py.model.labels import LabelSet
from loki_py.model.matchers import selects
from loki_py.model.stream_list import StreamList
from loki_py.querier.sources.index import TenantIndex
from loki_py.querier.sources.packs import StoreSelection
from loki_py.scan.fragments import BatchFragment

S = 1_000_000_000
NOW = 1_700_000_040 * S
API = LabelSet.of({"app": "api", "env": "prod"})
WEB = LabelSet.of({"app": "web", "env": "dev"})


def entries(*rows):
    """A batch of (labels, seconds, line)."""
    streams = list(dict.fromkeys(labels for labels, *_ in rows))
    return EntryBatch(
        streams,
        np.array([streams.index(labels) for labels, *_ in rows], np.uint32),
        np.array([NOW + int(at * S) for _, at, _ in rows], np.int64),
        pa.array([line for *_, line in rows], pa.large_string()),
    )


@dataclass
class FakeIngester:
    """Holds one batch and records the scans that it receives."""

    batch: EntryBatch
    covered: frozenset = frozenset()
    origin: str = "ingester"
    scans: list = field(default_factory=list)
    missing: tuple = ()

    async def select(self, tenant, scan):
        self.scans.append((tenant, scan))
        wanted = np.array([selects(scan.matchers, s) for s in self.batch.streams])
        times = self.batch.timestamp_ns
        mask = wanted[self.batch.stream]
        mask &= (times >= scan.start_ns) & (times < scan.end_ns)
        fragments = [BatchFragment(self.batch.filter(mask), origin=self.origin)]
        return Selection(fragments if mask.any() else [], self.covered, 1, self.missing)

    async def series(self, tenant, matchers, *, start_ns, end_ns):
        return WithWarnings([s for s in self.batch.streams if selects(matchers, s)])

    async def labels(self, tenant, matchers, *, name, **times):
        found, _ = await self.series(tenant, matchers, **times)
        return WithWarnings(StreamList.of([*found]).listed(name))


@dataclass
class FakeStore:
    """An empty store that can report missing data."""

    caches = None

    missing: tuple = ()
    skipped: frozenset | None = None

    @property
    def index(self):
        return self

    def is_prepared(self, tenant, start_ns):
        return True

    async def get(self, tenant, start_ns):
        return TenantIndex()

    async def select(self, tenant, scan, *, skip):
        self.skipped = skip
        return StoreSelection([], missing=self.missing)

    async def series(self, *_, **__):
        return []

    labels = series
