"""The cache on real Redis servers: alone, as a cluster, and behind a sentinel."""

import contextlib
from functools import partial

import pytest
import redis
from fakes import waiting
from fakes.certificates import Authority
from fakes.fault_proxy import FaultProxy
from fakes.redis_server import RedisServer
from fakes.rigs.remote_caches import KEYS, PROBE_NS, reads_are_right
from prometheus_client import CollectorRegistry

from launcher.ports import free_port
from loki_py.app.environment import SYSTEM
from loki_py.app.stores import store_of
from loki_py.base.runtime.clock import SystemClock
from loki_py.base.system import extras
from loki_py.config.cache_schema import RedisConfig
from loki_py.config.loader import parse_config
from loki_py.storage.cache.abc import CacheMetrics
from loki_py.storage.cache.redis import redis_backend
from loki_py.storage.cache.remote import Breaker, RemoteCache

until = partial(waiting.until, seconds=10)

pytestmark = pytest.mark.slow

VALUES = {key: b"value of " + key for key in KEYS}


@pytest.fixture
def start(tmp_path):
    with contextlib.ExitStack() as stack:

        def start(*lines, **more):
            server = RedisServer(tmp_path, *lines, **more)
            server.start()
            stack.callback(server.kill)
            return server

        yield start


@contextlib.contextmanager
def cache_at(endpoint, **settings):
    config = RedisConfig.model_validate({"endpoint": endpoint} | settings)
    metrics = CacheMetrics(CollectorRegistry())
    cache = RemoteCache(
        redis_backend(config, metrics),
        SystemClock(),
        metrics,
        new_breaker=lambda: Breaker(probe_ns=PROBE_NS),
    )
    cache.test_metrics = metrics
    with contextlib.closing(cache):
        yield cache


def holds_values(cache):
    cache.put_many(VALUES)
    return cache.get_many(KEYS) == VALUES


def test_values_are_stored_with_an_expiry_and_forgotten(start):
    server = start()
    with cache_at(server.address, db=3, expiration="0s") as cache:
        cache.put_many(VALUES)
        until(lambda: cache.get_many(KEYS) == VALUES)
        with redis.Redis("127.0.0.1", server.port, db=3) as client:
            assert 3_500 < client.ttl(KEYS[0].hex()) <= 3_600

        cache.forget(KEYS[1:])
        until(lambda: list(cache.get_many(KEYS)) == KEYS[:1])


def test_corrupt_values_are_misses(start):
    server = start()
    with (
        cache_at(server.address) as cache,
        redis.Redis("127.0.0.1", server.port) as own,
    ):
        reads_are_right(cache)
        until(lambda: own.dbsize() == 9)
        for name in own.scan_iter():
            own.setrange(name, 30, b"\xfe\xfd")

        reads_are_right(cache)
        assert cache.test_metrics.corrupt._value.get() > 0


def test_reads_succeed_without_a_server():
    with cache_at(f"127.0.0.1:{free_port()}") as cache:
        reads_are_right(cache)
        assert cache.is_open


def test_frozen_server_opens_the_breaker_until_it_is_back(start, waits):
    server = start()
    with cache_at(server.address, timeout="100ms") as cache:
        until(lambda: holds_values(cache))
        server.pause()
        reads_are_right(cache)
        assert cache.is_open
        assert set(waits) == {0.1}

        server.resume()
        until(lambda: holds_values(cache))


def test_restarted_server_is_used_at_once(start):
    server = start()
    with cache_at(server.address, timeout="10s") as cache:
        until(lambda: holds_values(cache))
        server.kill()
        server.start()
        with redis.Redis("127.0.0.1", server.port) as client:
            client.set(KEYS[0].hex(), b"new")

        assert cache.get_many(KEYS[:1]) == {KEYS[0]: b"new"}


def test_full_server_still_serves_reads(start):
    server = start()
    with (
        cache_at(server.address) as cache,
        redis.Redis("127.0.0.1", server.port) as own,
    ):
        until(lambda: holds_values(cache))
        own.config_set("maxmemory", 1)

        reads_are_right(cache)
        assert cache.get_many(KEYS) == VALUES


def test_user_and_password_are_sent_over_tls(start, tmp_path):
    certificate, key = Authority(tmp_path).issue("redis")
    server = start(
        "port 0",
        "tls-port {port}",
        f"tls-cert-file {certificate}",
        f"tls-key-file {key}",
        "tls-auth-clients no",
        "user default off",
        "user loki on >word ~* +@read +@write",
    )
    keys = {"username": "loki", "password": "word", "tls_enabled": True}
    with cache_at(server.address, **keys, tls_insecure_skip_verify=True) as cache:
        until(lambda: holds_values(cache))
    with cache_at(server.address, **keys) as doubting:
        assert doubting.get_many(KEYS) == {}


def test_master_is_found_through_a_sentinel(start):
    master = start()
    watch = f"sentinel monitor logs 127.0.0.1 {master.port} 1"
    sentinel = start(watch, is_sentinel=True)
    with cache_at(sentinel.address, master_name="logs") as cache:
        until(lambda: holds_values(cache))

    with redis.Redis("127.0.0.1", master.port) as client:
        assert client.dbsize() == len(KEYS)


def test_cluster_is_found_from_any_of_its_nodes(start):
    buses = [free_port(), free_port()]
    nodes = [start("cluster-enabled yes", f"cluster-port {bus}") for bus in buses]
    with (
        redis.Redis("127.0.0.1", nodes[0].port) as first,
        redis.Redis("127.0.0.1", nodes[1].port) as second,
    ):
        first.execute_command("CLUSTER", "ADDSLOTSRANGE", 0, 8_191)
        second.execute_command("CLUSTER", "ADDSLOTSRANGE", 8_192, 16_383)
        first.execute_command("CLUSTER", "MEET", "127.0.0.1", nodes[1].port, buses[1])
        for each in (first, second):
            until(lambda c=each: c.cluster("INFO")["cluster_state"] == "ok")

        with cache_at(nodes[0].address) as cache:
            cache.put_many(VALUES)
            until(lambda: cache.get_many(KEYS) == VALUES)
        assert 0 < first.dbsize() < len(KEYS)
        with cache_at(f"{nodes[1].address}, {nodes[0].address}") as cache:
            cache.forget(KEYS[1:])
            until(lambda: list(cache.get_many(KEYS)) == KEYS[:1])


def test_cluster_is_found_again_after_all_its_nodes_have_moved(start):
    def new_cluster():
        lines = "cluster-enabled yes", f"cluster-port {free_port()}"
        node = start(*lines, "cluster-announce-ip 127.0.0.1")
        with redis.Redis("127.0.0.1", node.port) as client:
            client.execute_command("CLUSTER", "ADDSLOTSRANGE", 0, 16_383)
        return node

    old, new = new_cluster(), new_cluster()
    with contextlib.ExitStack() as stack:
        stack.callback((service := FaultProxy(old.port)).stop)
        cache = stack.enter_context(cache_at(f"127.0.0.1:{service.port}"))
        until(lambda: holds_values(cache))

        old.kill()
        service.target_port = new.port

        until(lambda: holds_values(cache))


def test_process_starts_without_the_cache_if_its_library_is_missing(monkeypatch):
    config = parse_config(
        "common: {storage: {s3: {bucketnames: logs}}}\n"
        "chunk_store_config: {chunk_cache_config: {redis: {endpoint: '127.0.0.1:1'}}}"
    )
    with contextlib.closing(store_of(config, SYSTEM, CollectorRegistry()).shared):
        monkeypatch.setattr(extras, "find_spec", lambda _: None)

    assert store_of(config, SYSTEM, CollectorRegistry()).shared is None
