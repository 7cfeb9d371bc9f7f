"""Reads stay correct when a real memcached server is dead, slow or corrupt."""

import contextlib
import socket
from functools import partial
from unittest.mock import Mock

import pytest
from fakes import waiting
from fakes.fault_proxy import FaultProxy
from fakes.memcached_server import MemcachedServer
from fakes.memory_store import MemoryStore
from fakes.rigs.remote_caches import DATA, KEYS, PROBE_NS, reads_are_right
from prometheus_client import CollectorRegistry
from pymemcache import Client

from launcher.ports import free_port
from loki_py.base.runtime.clock import SystemClock
from loki_py.config.cache_schema import MemcachedConfig
from loki_py.storage.cache import memcached as cache_memcached
from loki_py.storage.cache.abc import CacheMetrics, ScanBytes, cache_key, encode_value
from loki_py.storage.cache.memcached import memcached_backend
from loki_py.storage.cache.remote import Breaker, RemoteCache
from loki_py.storage.cache.store import CachingStore

until = partial(waiting.until, seconds=10)

pytestmark = pytest.mark.slow


@pytest.fixture
def server():
    memcached = MemcachedServer()
    memcached.start()
    yield memcached
    memcached.kill()


@pytest.fixture
def proxy(server):
    between = FaultProxy(server.port)
    yield between
    between.stop()


def fail_to_resolve(*_args, **_kwargs):
    raise socket.gaierror("no answer")


@contextlib.contextmanager
def cache_at(*ports, **settings):
    addresses = ",".join(f"127.0.0.1:{port}" for port in ports)
    config = MemcachedConfig.model_validate({"addresses": addresses} | settings)
    registry = CollectorRegistry()
    metrics = CacheMetrics(registry)
    cache = RemoteCache(
        memcached_backend(config, metrics),
        SystemClock(),
        metrics,
        new_breaker=lambda: Breaker(probe_ns=PROBE_NS),
    )
    cache.test_metrics, cache.test_registry = metrics, registry
    try:
        yield cache
    finally:
        cache.close()


def test_values_are_spread_over_several_servers_and_read_back(server):
    other = MemcachedServer()
    other.start()
    values = {key: encode_value(key, key * 1000) for key in KEYS}
    with cache_at(server.port, other.port, timeout="1m") as cache:
        cache.put_many(values)
        until(lambda: cache.get_many(KEYS) == values)
        for port in (server.port, other.port):
            client = Client(("127.0.0.1", port))
            assert client.stats()[b"curr_items"] > 5
            client.close()
        cache.forget(KEYS[:3])
        until(lambda: set(cache.get_many(KEYS)) == set(KEYS[3:]))
    other.kill()


@pytest.mark.parametrize(
    "settings",
    [
        lambda port: {"host": "localhost", "service": str(port)},
        lambda port: {"addresses": f"dns+127.0.0.1:{port}", "update_interval": "1ns"},
    ],
)
def test_servers_are_discovered_through_dns(server, settings):
    with cache_at(**{"timeout": "1m"} | settings(server.port)) as cache:

        def works():
            cache.put_many({KEYS[0]: b"x"})
            return cache.get_many(KEYS[:1]) == {KEYS[0]: b"x"}

        until(works)


def test_known_servers_stay_in_use_while_dns_lookups_fail(server, monkeypatch):
    settings = {"addresses": f"dns+127.0.0.1:{server.port}", "update_interval": "1ns"}
    with cache_at(timeout="1m", **settings) as cache:
        cache.put_many({KEYS[0]: b"x"})
        until(lambda: cache.get_many(KEYS[:1]))

        monkeypatch.setattr(cache_memcached, "_all_of", fail_to_resolve)
        assert cache.get_many(KEYS[:1]) == {KEYS[0]: b"x"}


def test_reads_are_correct_and_hit_memcached(server):
    with cache_at(server.port, timeout="1m") as cache:
        reads_are_right(cache)

        hits = {"name": "chunks"}
        sample_of = cache.test_registry.get_sample_value
        until(lambda: sample_of("loki_cache_hits", hits) > 0)


def test_value_too_large_is_not_sent(server, monkeypatch):
    monkeypatch.setattr(cache_memcached, "log", log := Mock())
    with cache_at(server.port, max_item_size="1KB") as cache:
        cache.put_many({KEYS[0]: bytes(1025)})

        assert "max_item_size" in log.warning.call_args.args[0]
        assert cache.get_many(KEYS[:1]) == {}
        dropped = "loki_cache_dropped_background_writes_total"
        assert cache.test_registry.get_sample_value(dropped) == 1


def test_reads_succeed_after_the_server_dies(server):
    with cache_at(server.port) as cache:
        reads_are_right(cache, rounds=1)
        server.kill()
        reads_are_right(cache)
        for _ in range(6):
            cache.get_many(KEYS[:1])

        assert cache.is_open
        assert cache.test_registry.get_sample_value("loki_cache_breaker_open") == 1


def test_reads_succeed_if_the_server_is_unreachable():
    with cache_at(free_port()) as cache:
        reads_are_right(cache)


def test_host_name_that_does_not_resolve_is_logged_and_reads_succeed(monkeypatch):
    monkeypatch.setattr(socket, "getaddrinfo", fail_to_resolve)
    monkeypatch.setattr("loki_py.storage.cache.remote.log", log := Mock())
    with cache_at(host="no-such-host.invalid") as cache:
        reads_are_right(cache)

    assert "no-such-host.invalid" in log.warning.call_args.kwargs["reason"]


def test_names_of_srv_records_and_ipv6_addresses_are_understood():
    config = MemcachedConfig(
        addresses="[::1]:7", host="127.0.0.1", service="memcached-client"
    )

    assert cache_memcached._resolved(config) == [("::1", 7), ("127.0.0.1", 11211)]


def test_frozen_server_opens_the_breaker_after_a_few_timeouts(server, waits):
    with cache_at(server.port) as cache:
        reads_are_right(cache, rounds=1)
        server.pause()
        waits.clear()
        reads_are_right(cache, rounds=20)

        # 20 rounds make 100 lookups; only the first few and the breaker's probes wait.
        assert 0 < len(waits) < 50
        assert cache.is_open
        server.resume()


def test_cache_is_used_again_when_the_server_is_back(server):
    with cache_at(server.port, timeout="1s") as cache:
        server.kill()
        for _ in range(8):
            cache.get_many(KEYS[:1])
        assert cache.is_open
        server.start()

        def works():
            cache.put_many({KEYS[0]: b"x"})
            return cache.get_many(KEYS[:1]) == {KEYS[0]: b"x"}

        until(works)
        assert not cache.is_open


def killed(server):
    server.kill()


def paused(server):
    server.pause()


@pytest.mark.parametrize("fail", [killed, paused])
def test_failed_server_loses_only_its_own_values(server, fail):
    other = MemcachedServer()
    other.start()
    values = {key: encode_value(key, key * 1000) for key in KEYS}
    with cache_at(server.port, other.port, timeout="500ms") as cache:
        cache.put_many(values)
        until(lambda: cache.get_many(KEYS) == values)
        names = [key.hex() for key in KEYS]
        client = Client(("127.0.0.1", other.port))
        surviving = {bytes.fromhex(name) for name in client.get_many(names)}
        client.close()
        fail(server)

        for _ in range(20):
            assert set(cache.get_many(KEYS)) == surviving
        assert 5 < len(surviving) < len(KEYS)
        assert not cache.is_open
    other.kill()
    if fail is paused:
        server.resume()


def test_restarted_server_is_used_at_once(server):
    """Stale connections are reopened, which does not count as a failure."""
    with cache_at(server.port, timeout="1m") as cache:
        for key in KEYS:
            cache.put_many({key: b"x"})
        until(lambda: len(cache.get_many(KEYS)) == len(KEYS))
        server.kill()
        server.start()

        cache.put_many({KEYS[0]: b"y"})
        until(lambda: cache.get_many(KEYS[:1]) == {KEYS[0]: b"y"})
        requests = "loki_memcache_request_duration_seconds_count"
        for method in ("Memcache.GetMulti", "Memcache.PutMulti"):
            labels = {"method": method, "status_code": "500"}
            assert not cache.test_registry.get_sample_value(requests, labels)


def test_large_writes_succeed_even_if_they_take_longer_than_the_timeout(server, proxy):
    proxy.faults.delay_s = 0.02
    values = {key: bytes(900_000) for key in KEYS[:8]}
    with cache_at(proxy.port, timeout="50ms") as cache:
        cache.put_many(values)
        client = Client(("127.0.0.1", server.port), default_noreply=False)
        names = [key.hex() for key in values]
        until(lambda: len(client.get_many(names)) == len(values))
        client.close()
        assert not cache.is_open


@pytest.mark.parametrize("delay_s", [0.03, 0.3])
def test_reads_from_a_slow_server_succeed_with_bounded_waits(
    server, proxy, waits, delay_s
):
    """The timeout covers the whole call, even if the response trickles in."""
    with cache_at(server.port, timeout="1m") as warm:
        reads_are_right(warm, rounds=1)
    proxy.faults.delay_s = delay_s
    with cache_at(proxy.port) as cache:
        waits.clear()
        reads_are_right(cache, rounds=5)

        assert set(waits) == {0.1}


LIES = {
    "zeros": lambda data: bytes(len(data)),
    "text": lambda data: (b"garbage\r\n" * len(data))[: len(data)],
    "flipped": lambda data: data[:300] + bytes(b ^ 1 for b in data[300:]),
    "cut": lambda data: data[: len(data) // 2],
    "misses": lambda _: b"END\r\n",
    "errors": lambda _: b"SERVER_ERROR out of memory\r\n",
}


@pytest.mark.parametrize("lie", LIES)
def test_reads_succeed_despite_corrupt_responses(server, proxy, lie):
    with cache_at(server.port, timeout="1m") as warm:
        reads_are_right(warm, rounds=1)
    proxy.faults.rewrite = LIES[lie]
    with cache_at(proxy.port) as cache:
        reads_are_right(cache)


def test_value_of_another_tenant_is_refused(server):
    """The test copies one tenant's intact cache values to another tenant's keys."""
    store = MemoryStore()
    store.put("a/packs/1", DATA)
    store.put("b/packs/1", DATA[::-1])
    client = Client(("127.0.0.1", server.port), default_noreply=False)
    with cache_at(server.port, timeout="1m") as cache:
        cached = CachingStore(store, cache, cache.test_metrics)

        def names(tenant):
            size = cache_key(object_key=f"{tenant}/packs/1", what="size")
            page = 128 * 1024
            return [size.hex()] + [
                cache_key(object_key=f"{tenant}/packs/1", what=f"{at}+{page}").hex()
                for at in range(0, len(DATA), page)
            ]

        cached.get("a/packs/1")
        until(lambda: len(client.get_many(names("a"))) == len(names("a")))
        stored = client.get_many(names("a"))
        for theirs, ours in zip(names("a"), names("b"), strict=True):
            client.set(ours, stored[theirs])

        assert cached.get("b/packs/1") == DATA[::-1]
        corrupt = "loki_cache_corrupt_chunks_total"
        assert cache.test_registry.get_sample_value(corrupt) >= 1
    client.close()


def test_closed_cache_always_misses_and_does_not_raise(server):
    with cache_at(server.port) as cache:
        cache.close()

        cache.put_many({KEYS[0]: b"x"})
        cache.forget(KEYS[:1])
        assert cache.get_many(KEYS[:1]) == {}


@pytest.mark.parametrize(("share", "is_stored"), [(0.2, True), (0.3, False)])
def test_rows_are_not_stored_once_a_scan_has_read_a_quarter_of_the_server(
    server, share, is_stored
):
    with contextlib.closing(Client(("127.0.0.1", server.port))) as client:
        size_bytes = client.stats()[b"limit_maxbytes"]
    rows, footer = ({key: encode_value(key, b"x")} for key in KEYS[:2])
    with cache_at(server.port, timeout="1m", max_idle_conns=1) as cache:
        with ScanBytes(int(share * size_bytes)).counting(reads_rows=True):
            cache.put_many(rows)
        cache.put_many(footer)
        until(lambda: cache.get_many([*footer]))

        assert bool(cache.get_many([*rows])) == is_stored
