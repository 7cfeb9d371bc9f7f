"""A query over packs frees its plan when it ends, without the garbage collector."""

import gc

import pytest
from fakes.rigs.shaped_stores import Stores

from loki_py.querier.plan import shapes

STAGES = ("", '|= "status=404"', '|~ "(?i)absent"', '| logfmt | status="404"')


@pytest.fixture
def garbage():
    """Yield the list of the objects that are found in reference cycles from now on."""
    gc.collect()
    gc.set_debug(gc.DEBUG_SAVEALL)
    yield gc.garbage
    gc.set_debug(0)
    gc.garbage.clear()


async def test_queries_leave_none_of_our_objects_in_a_cycle(garbage, monkeypatch):
    monkeypatch.setattr(shapes, "FILTERED_BYTES_MIN", 0)
    with Stores() as stores:
        stores.flush_lines([f"status={400 + n % 5} n={n}" for n in range(1_000)])
        for stages in STAGES:
            await stores.compare(f'{{app="a"}} {stages}')
            await stores.compare(f'sum(rate({{app="a"}} {stages} [1m]))')

        gc.collect()

        kinds = {*map(type, garbage)}
        assert [k for k in kinds if str(k.__module__).startswith("loki_py.")] == []
