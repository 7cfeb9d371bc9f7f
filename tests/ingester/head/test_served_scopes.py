"""Remote reads of a head fragment that is restricted to times outside its scan."""

import asyncio
from dataclasses import replace

import numpy as np
import pytest
from fakes.ingester_rig import SECOND, IngesterRig
from fakes.ingesters import group_of
from fakes.served import served

from loki_py.cluster.protocols import InstanceLost
from loki_py.logql.query_spec import LeafSpec, QuerySpec
from loki_py.model.matchers import AnyOf, Matcher, MatchType
from loki_py.scan.scopes import ALWAYS, Scope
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


async def test_restricted_reader_does_not_get_the_cached_result_of_another(
    tmp_path, monkeypatch
):
    monkeypatch.setattr("loki_py.ingester.head.head.SECTION_BYTES", 1)
    rig = IngesterRig(tmp_path)
    now_ns = rig.clock.now_ns()
    text = 'sum(count_over_time({app=~".+"} |= "line" [1m]))'
    end_ns = now_ns + 600 * SECOND
    leaf = LeafSpec(QuerySpec(text, now_ns, end_ns, 60 * SECOND, 1, forward=True), 0)
    batch = rig.batch((0, 1, "line"), (1, 2, "line"), (1, 3, "line"))
    first = tuple(Matcher(n, MatchType.EQUAL, v) for n, v in batch.streams[0].pairs)
    found = []
    async with rig.ingester() as ingester, served(ingester) as (client, _):
        await ingester.push(group_of("t", batch))
        for restrictions in ((), (), (AnyOf((first,)),)):
            scan, stats = leaf.scan(), ReadStats()
            scan = replace(scan, matchers=(*scan.matchers, *restrictions))
            [whole] = (await client.select("t", scan)).fragments
            fragment = whole.restrict(Scope(np.ones(len(whole.streams), bool), ALWAYS))
            [[result]] = await asyncio.to_thread(
                fragment.evaluate, [fragment], leaf, stats
            )
            found.append((result.matched, stats.results_found))

    assert found == [(3, 0), (3, 1), (1, 0)]
