"""A range sees no line beyond `max_query_lookback`, in any member or cache."""

import time

import pytest
from e2e_cluster.harness import Cluster
from fakes.waiting import until

MINUTE_NS = 60 * 10**9
QUERIES = (
    'sum(count_over_time({app="till"}[2h]))',
    'sum(count_over_time({app="till"} | logfmt | sum > 0 [2h]))',
    'sum(sum_over_time({app="till"} | logfmt | unwrap sum [2h]))',
)


@pytest.mark.nightly
@pytest.mark.parametrize("is_flushed", [False, True])
def test_repeated_query_follows_the_lookback(tmp_path, is_flushed):
    (overrides := tmp_path / "overrides.yaml").write_text("")
    settings = {
        "runtime_config.file": str(overrides),
        "runtime_config.period": "200ms",
        "limits_config.tsdb_max_bytes_per_shard": "1KB",
        "ingester.hot_tier_size": "0",
    }
    with Cluster(tmp_path, **settings) as cluster:
        nodes, now_ns = cluster.add("a", "b", "c"), time.time_ns()
        pairs = [
            (now_ns - minutes * MINUTE_NS + number, f"sum=1 number={number}")
            for minutes in (55, 35, 15)
            for number in range(1_000)
        ]
        with nodes[0].api() as api:
            assert api.push([({"app": "till"}, pairs)]).status == 204
        for node in nodes if is_flushed else ():
            with node.api() as api:
                api.flush()

        for lookback, lines in (
            ("0s", 3_000),
            ("50m", 2_000),
            ("30m", 1_000),
            ("0s", 3_000),
        ):
            limits = f"{{max_query_lookback: {lookback}}}"
            overrides.write_text(f"overrides: {{fake: {limits}}}")
            for node in nodes:
                until(lambda n=node, wanted=lines: totals(n, now_ns) == {wanted})
            assert {*totals(nodes[0], now_ns), *totals(nodes[1], now_ns)} == {lines}


def totals(node, time_ns):
    with node.api() as api:
        return {api.total(query, time=time_ns) for query in QUERIES}
