"""Packs of replicas that differ are read as their union, each entry once."""

import contextlib
from dataclasses import replace

import pytest
from fakes.ingesters import batch_of, group_of, rows_of
from fakes.memory_store import MemoryStore
from fakes.scans import batches_of, run_leaf
from prometheus_client import CollectorRegistry

from loki_py.base.runtime.clock import ManualClock
from loki_py.config.limits import Limits, StaticOverrides
from loki_py.config.schema import Config
from loki_py.ingester.metrics import IngesterMetrics
from loki_py.ingester.service import Ingester, IngesterSettings
from loki_py.logql.parser import parse
from loki_py.logql.query_spec import QuerySpec
from loki_py.querier.sources.packs import StoreReader
from loki_py.scan.spec import Columns

S = 10**9
NAMES = ("ingester-0", "ingester-1", "ingester-2")
COUNT = 'sum by (app) (count_over_time({app=~".+"}[60s]))'


def missed_by(number, row):
    """Return whether an ingester missed a row; no row is missed by two ingesters."""
    return row % 7 == number


@contextlib.asynccontextmanager
async def flushed(folder, rows):
    """Yield a reader of the packs of three ingesters that each missed some rows."""
    store, clock = MemoryStore(), ManualClock()
    for number, name in enumerate(NAMES):
        own = folder / name
        ingester = Ingester(
            IngesterSettings(
                name, Config().ingester, own / "wal", own / "blocks", own / "flush"
            ),
            store=store,
            overrides=StaticOverrides(Limits()),
            clock=clock,
            metrics=IngesterMetrics(CollectorRegistry()),
        )
        await ingester.start()
        received = [row for n, row in enumerate(rows) if not missed_by(number, n)]
        # The replicas' packs also have different boundaries.
        cut = len(received) // (number + 2)
        for part in (received[:cut], received[cut:]):
            metadata = {"user": [line[-1] for _, _, line in part]}
            await ingester.push(group_of("t", batch_of(part, metadata=metadata)))
            await ingester.flush()
        await ingester.stop()
    reader = StoreReader(store, clock)
    yield reader
    reader.close()


def make_rows(count):
    """Return entries of three streams; entries may share a timestamp, but no line."""
    return [
        ({"app": f"app{n % 3}"}, (n // 6 + 1) * S, f"line {n} of {n % 5}")
        for n in range(count)
    ]


@pytest.mark.parametrize("text", ['{app=~".+"}', '{app="app1"}', COUNT])
async def test_replicas_that_missed_pushes_are_read_as_their_union(tmp_path, text):
    rows = make_rows(700)
    query = QuerySpec(text, 0, 600 * S, 60 * S, 10_000, forward=False)
    plan = query.plan(parse(text))
    leaf = plan.leaves[0]
    async with flushed(tmp_path, rows) as reader:
        found = await reader.select("t", leaf.scan)
        whole = replace(leaf.scan, columns=Columns(), rows_wanted=0)
        read = [rows_of(batch) for batch in batches_of(found.fragments, whole)]
        run_leaf(found.fragments, leaf.scan, leaf.evaluator)

    wanted = [row for row in rows if "app1" not in text or row[0]["app"] == "app1"]
    assert sorted(row for each in read for row in each) == rows_of(batch_of(wanted))
    assert plan.finish().rows_matched == len(wanted)
