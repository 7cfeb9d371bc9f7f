"""Objects to read through a remote cache, and checks of these reads."""

from fakes.memory_store import MemoryStore

from loki_py.storage.cache.abc import cache_key
from loki_py.storage.cache.store import CachingStore

DATA = bytes(range(251)) * 4000  # 8 cache pages
KEYS = [cache_key(object_key=f"t/packs/{number}", what="0") for number in range(40)]
PROBE_NS = 50_000_000


def reads_are_right(cache, *, rounds=3):
    """Repeatedly read an object through the cache, whole and by ranges."""
    store = MemoryStore()
    store.put("t/packs/1", DATA)
    cached = CachingStore(store, cache, cache.test_metrics)
    for _ in range(rounds):
        assert cached.get("t/packs/1") == DATA
        file = cached.open_input("t/packs/1")
        assert file.size() == len(DATA)
        assert file.read_at(300_000, 100_000) == DATA[100_000:400_000]
        assert file.read_at(10, len(DATA) - 10) == DATA[-10:]
