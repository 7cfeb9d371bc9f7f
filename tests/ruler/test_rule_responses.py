"""Rules of one evaluation share what they read, but not for ever."""

import asyncio
from types import SimpleNamespace

from loki_py.app import ruler


class SharedAsAnswer:
    async def query(self, tenant, request):
        return SimpleNamespace(result=SimpleNamespace(data=request.shared))


async def test_ranges_of_an_evaluation_are_freed_without_a_next_one(monkeypatch):
    monkeypatch.setattr(ruler, "SHARED_S", 0)
    answers = ruler.RuleQueries(SharedAsAnswer())

    assert await answers.ask("t", "a", 1) is await answers.ask("t", "b", 1)
    await asyncio.sleep(0.01)
    assert answers._shared == {}
