"""Patterns of another process are those that it counted."""

import pytest
from fakes.ingesters import FakeIngester
from fakes.served import served

from loki_py.cluster.protocols import InstanceLost, PatternsInMemory
from loki_py.errors import TenantInvalid
from loki_py.model.labels import LabelSet
from loki_py.model.matchers import Matcher, MatchType
from loki_py.model.pattern_rows import NO_ROWS, RowsBuilder

ANY = (Matcher("app", MatchType.NOT_EQUAL, ""),)


class Counting(FakeIngester):
    """Has counted what it is told to have."""

    def __init__(self, held):
        super().__init__()
        self.held_patterns = held
        self.asked = []

    async def patterns(self, tenant, matchers, *, start_ns, end_ns):
        self.asked.append((tenant, matchers, start_ns, end_ns))
        return self.held_patterns


@pytest.mark.parametrize("samples", [{1: 2.0, 7: 0.5}, {}])
async def test_rows_and_keys_arrive_as_they_were_told(samples):
    built = RowsBuilder()
    built.add(LabelSet.of({"app": 'a"b'}), "info", "x <_>", samples)
    rows = built.rows() if samples else NO_ROWS
    ingester = Counting(PatternsInMemory("i-1", rows, ("t/patterns/d/k",)))
    async with served(ingester) as (client, _):
        found = await client.patterns("t", ANY, start_ns=1, end_ns=9)

    assert ingester.asked == [("t", ANY, 1, 9)]
    assert (found.writer, found.covered) == ("i-1", ("t/patterns/d/k",))
    assert found.rows.to_pylist() == rows.to_pylist()


async def test_tenant_that_can_be_none_is_refused():
    async with served(Counting(PatternsInMemory("i-1"))) as (client, _):
        with pytest.raises(TenantInvalid):
            await client.patterns("../up", ANY, start_ns=0, end_ns=1)


async def test_answer_that_is_no_rows_is_an_instance_lost():
    """Another program's columns are never taken for patterns."""
    ingester = Counting(PatternsInMemory("i-1", NO_ROWS.drop_columns("lines")))
    async with served(ingester) as (client, _):
        with pytest.raises(InstanceLost, match="rows of patterns have the columns"):
            await client.patterns("t", ANY, start_ns=0, end_ns=1)
