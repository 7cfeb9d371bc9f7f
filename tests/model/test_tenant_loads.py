"""The figures of several processes add up to those of a tenant."""

import pytest

from loki_py.model.tallies import INTERVAL_NS, SUMS_MAX, Tallies
from loki_py.model.tenant_loads import TenantLoad, near_limits, total_of


@pytest.mark.parametrize(
    ("counts", "wanted"),
    [([4_014] * 3, 4_014), ([4_014, 4_014, 0], 4_014), ([75] * 4, 100), ([], 0)],
)
def test_stream_counts_once_whatever_its_replicas(counts, wanted):
    assert total_of([TenantLoad(streams=n) for n in counts], 3).streams == wanted


def test_rates_of_processes_add_up_and_streams_do_not():
    ratios = {"rate": {"a": 0.3, "b": 0.2}, "streams": {"a": 0.5, "b": 0.8}}

    assert near_limits([ratios] * 3) == [
        "a uses 90% of its limit of rate",
        "b uses 80% of its limit of streams",
    ]


def test_tallies_sum_the_intervals_that_a_range_touches():
    tallies = Tallies(0)
    for number in range(4):
        tallies.add("a", (1, 10**number), now_ns=number * INTERVAL_NS)

    totals = tallies.totals(start_ns=INTERVAL_NS + 1, end_ns=3 * INTERVAL_NS)

    assert totals == {"a": (2, 110)}


def test_full_tallies_drop_the_oldest_interval_and_say_so():
    tallies = Tallies(0)
    for number in range(SUMS_MAX + 1):
        tallies.add(str(number), (1,), now_ns=INTERVAL_NS * (number >= 10))

    assert tallies.since_ns == INTERVAL_NS
    assert len(tallies.totals(start_ns=0, end_ns=2 * INTERVAL_NS)) == SUMS_MAX - 9
