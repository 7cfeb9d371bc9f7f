"""The cache stays within its size and drops the least recently used first."""

from types import SimpleNamespace

from loki_py.base.runtime.lru import Lru
from loki_py.base.runtime.metrics import new_registry


def test_least_recently_used_value_is_evicted_first():
    cache = Lru(2)
    cache.put("a", 1)
    cache.put("b", 2)
    cache.get("a")
    cache.put("c", 3)

    assert [cache.get(key) for key in "abc"] == [1, None, 3]


def test_oversized_put_evicts_only_the_old_value_of_its_key():
    cache = Lru(10)
    cache.put("a", 1, 4)
    cache.put("b", 2, 4)
    cache.put("b", 3, 11)

    assert (cache.get("a"), cache.get("b"), cache.size) == (1, None, 4)


def test_idle_value_is_evicted_on_the_next_put(monkeypatch):
    now = SimpleNamespace(monotonic=lambda: 0)
    monkeypatch.setattr("loki_py.base.runtime.lru.time", now)
    cache = Lru(9, idle_s_max=10)
    cache.put("idle", 1)
    cache.put("used", 2)
    now.monotonic = lambda: 11
    cache.get("used")

    cache.put("new", 3)

    assert [cache.get(key) for key in ("idle", "used", "new")] == [None, 2, 3]


def test_eviction_calls_on_evict_but_drop_returns_the_value():
    evicted = []
    cache = Lru(2, on_evict=evicted.append)
    for key in "abc":
        cache.put(key, key.upper())
    cache.put("large", "LARGE", 3)
    cache.get("b")

    assert cache.values() == ["C", "B"]
    assert cache.drop("c") == "C"
    assert evicted == ["A", "LARGE"]


def test_metrics_add_up_the_living_caches_of_a_name():
    registry = new_registry("1")
    caches = [Lru(10, name="tested"), Lru(5, name="tested", unit_bytes=100)]
    caches[0].put("a", "value", 3)
    caches[1].put("a", "value", 2)

    def shown():
        names = "loki_py_cache_bytes", "loki_py_cache_limit_bytes"
        return [registry.get_sample_value(each, {"cache": "tested"}) for each in names]

    assert shown() == [203, 510]
    caches.pop()
    assert shown() == [3, 10]
