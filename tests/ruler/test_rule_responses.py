"""Rules of one evaluation share the data they read, for a limited time."""

import asyncio
from types import SimpleNamespace

from loki_py.app import ruler
from loki_py.base.runtime.clock import ManualClock
from loki_py.querier.running import RunningQueries


class SharedEchoQuerier:
    async def query(self, tenant, request):
        return SimpleNamespace(result=SimpleNamespace(data=request.shared))


async def test_data_shared_between_rules_is_freed_even_if_no_evaluation_follows(
    monkeypatch,
):
    monkeypatch.setattr(ruler, "SHARED_S", 0)
    queries = ruler.RuleQueries(SharedEchoQuerier(), RunningQueries(ManualClock(0)))

    assert await queries.ask("t", "a", 1) is await queries.ask("t", "b", 1)
    await asyncio.sleep(0.01)
    assert queries._shared.values() == []
