"""Remote reads of a head fragment that is restricted to times outside its scan."""

import asyncio
from dataclasses import replace

import numpy as np
import pytest
from fakes.ingesters import group_of
from fakes.served import served
from test_ingester_service import SECOND, IngesterRig

from loki_py.cluster.protocols import InstanceLost
from loki_py.model.matchers import Matcher, MatchType
from loki_py.scan.scopes import Scope
from loki_py.scan.spec import Columns, ReadStats, Scan


@pytest.fixture
async def head(tmp_path):
    """Yield a head fragment, and a scope that covers only times outside its scan."""
    rig = IngesterRig(tmp_path)
    now_ns = rig.clock.now_ns()
    before, inside, after = (
        (now_ns + s * SECOND, now_ns + (s + 5) * SECOND) for s in (0, 10, 20)
    )
    scan = Scan((Matcher("app", MatchType.REGEXP, ".+"),), *inside, Columns())
    async with rig.ingester() as ingester, served(ingester) as (client, _):
        await ingester.push(
            group_of("t", rig.batch((0, 1, "a"), (0, 11, "b"), (0, 21, "c")))
        )
        [fragment] = (await client.select("t", scan)).fragments
        yield fragment, Scope(np.ones(1, np.bool_), (before, after))


async def test_restricting_a_fragment_to_a_scope_without_rows_returns_none(head):
    fragment, scope = head

    assert fragment.restrict(scope) is None


async def test_remote_read_with_a_scope_outside_the_scan_returns_no_rows(head):
    """Queriers of earlier releases make such calls."""
    fragment = replace(head[0], scope=head[1])

    batch = await asyncio.to_thread(fragment.read, Columns(), ReadStats())
    digests = await asyncio.to_thread(fragment.digests)

    assert (len(batch), len(digests)) == (0, 0)


async def test_remote_read_of_an_unknown_fragment_number_is_an_error(head):
    with pytest.raises(InstanceLost, match="session has no fragment 1"):
        await asyncio.to_thread(replace(head[0], number=1).read, Columns(), ReadStats())
