"""The metrics of queries, of stored bytes and of the event loop, on a real server."""

import re
import signal
import time

import pytest
from fakes.waiting import until
from harness import NS_PER_S, Api, Server
from prometheus_client.parser import text_string_to_metric_families

SETTINGS = {
    "auth_enabled": "true",
    "compactor.compaction_interval": "0s",
    "ingester.hot_tier_size": "0B",
}
START_NS = (time.time_ns() // NS_PER_S - 600) * NS_PER_S


@pytest.fixture(scope="module")
def server():
    with Server(SETTINGS) as server:
        server.start()
        for tenant, count in (("a", 100), ("b", 10)):
            with Api(server.port, tenant) as api:
                pairs = [(START_NS + n * NS_PER_S, "0123456789") for n in range(count)]
                assert api.push([({"app": "x"}, pairs)]).status == 204
                api.flush()
        yield server


def values(api):
    return {
        " ".join([sample.name.removeprefix("loki_py_"), *sample.labels.values()]): (
            sample.value
        )
        for family in text_string_to_metric_families(api.get("/metrics").text)
        for sample in family.samples
    }


def test_scanned_bytes_are_counted_per_tenant_and_a_cache_hit_adds_none(server):
    query = 'sum(count_over_time({app="x"} |= "5" [1m]))'
    times = {"start": START_NS - 60 * NS_PER_S, "end": START_NS + 300 * NS_PER_S}
    with Api(server.port, "a") as api:
        stats = api.query_range(query, step=60, **times).data()["stats"]
        api.query_range(f"2 * {query}", step=60, **times).data()
        found = values(api)

    assert found["query_scanned_bytes_total a"] == 1000
    assert stats["summary"]["totalBytesProcessed"] == 1000
    assert found["query_fetched_bytes_total a"] > 0
    assert "query_scanned_bytes_total b" not in found
    assert found["result_cache_lookups_total"] == 2
    assert found["result_cache_hits_total"] == 1
    assert found["result_cache_bytes"] > 0
    assert found["query_queue_seconds_count"] == 2
    assert found["queries_queued"] == found["queries_running"] == 0
    assert found["query_memory_bytes"] == 0 < found["query_memory_limit_bytes"]


def test_stored_bytes_metric_equals_the_total_size_of_the_live_packs(server):
    with Api(server.port, "a") as api:
        before = set(server.data.glob("chunks/*/packs/*/*"))
        assert api.request("POST", "/compactor/run?closed=true").status == 200
        found = values(api)

    for tenant in "ab":
        packs = set(server.data.glob(f"chunks/{tenant}/packs/*/*"))
        live = packs - before or packs
        assert found[f"stored_bytes {tenant}"] == sum(p.stat().st_size for p in live)


def test_short_pause_of_a_serving_process_is_counted(server):
    def long_pauses_count():
        pattern = r'event_loop_pause_seconds_bucket{le="(?:0.05|\+Inf)"} (\S+)'
        short, every = map(float, re.findall(pattern, api.get("/metrics").text))
        return every - short

    def is_counted():
        server.process.send_signal(signal.SIGSTOP)
        time.sleep(0.1)
        server.process.send_signal(signal.SIGCONT)
        return max(long_pauses_count() for _ in range(20)) > before

    with Api(server.port, "a") as api:
        before = long_pauses_count()

        assert until(is_counted)


def test_pausing_the_process_increases_the_event_loop_lag_metric(server):
    """The timer that measures lag is due within 0.5 s.

    A pause of 1.1 s therefore makes it more than 0.5 s late.
    """
    lag = "event_loop_lag_seconds"
    with Api(server.port, "a") as api:
        before = values(api)
        server.process.send_signal(signal.SIGSTOP)
        time.sleep(1.1)
        server.process.send_signal(signal.SIGCONT)
        until(lambda: values(api)[f"{lag}_count"] >= before[f"{lag}_count"] + 2)

        assert values(api)[f"{lag}_sum"] - before[f"{lag}_sum"] > 0.5
