"""Patterns fetched over gRPC equal those that the ingester counted."""

import pytest
from fakes.ingesters import FakeIngester
from fakes.served import served

from loki_py.cluster.protocols import InstanceLost, PatternsInMemory
from loki_py.errors import TenantInvalid
from loki_py.model.labels import LabelSet
from loki_py.model.matchers import Matcher, MatchType
from loki_py.model.pattern_rows import NO_ROWS, RowsBuilder

ANY = (Matcher("app", MatchType.NOT_EQUAL, ""),)


class PatternIngester(FakeIngester):
    """Returns the given patterns and records the requests."""

    def __init__(self, patterns):
        super().__init__()
        self.response = patterns
        self.requests = []

    async def patterns(self, tenant, matchers, *, start_ns, end_ns):
        self.requests.append((tenant, matchers, start_ns, end_ns))
        return self.response


@pytest.mark.parametrize("samples", [{1: 2.0, 7: 0.5}, {}])
async def test_pattern_rows_and_covered_object_keys_arrive_unchanged(samples):
    built = RowsBuilder()
    built.add(LabelSet.of({"app": 'a"b'}), "info", "x <_>", samples)
    rows = built.rows() if samples else NO_ROWS
    ingester = PatternIngester(PatternsInMemory("i-1", rows, ("t/patterns/d/k",)))
    async with served(ingester) as (client, _):
        found = await client.patterns("t", ANY, start_ns=1, end_ns=9)

    assert ingester.requests == [("t", ANY, 1, 9)]
    assert (found.writer, found.covered) == ("i-1", ("t/patterns/d/k",))
    assert found.rows.to_pylist() == rows.to_pylist()


async def test_invalid_tenant_is_rejected():
    async with served(PatternIngester(PatternsInMemory("i-1"))) as (client, _):
        with pytest.raises(TenantInvalid):
            await client.patterns("../up", ANY, start_ns=0, end_ns=1)


async def test_response_with_wrong_columns_raises_instance_lost():
    """Columns sent by another program are never mistaken for patterns."""
    ingester = PatternIngester(PatternsInMemory("i-1", NO_ROWS.drop_columns("lines")))
    async with served(ingester) as (client, _):
        with pytest.raises(InstanceLost, match="rows of patterns have the columns"):
            await client.patterns("t", ANY, start_ns=0, end_ns=1)
