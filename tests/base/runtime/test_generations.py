"""`GenerationCache` keeps recently used values and stays within its size limit."""

from loki_py.base.runtime.generations import GenerationCache


def test_value_is_dropped_after_two_cache_rotations_unless_it_is_read_in_between():
    cache = GenerationCache(keys_max=2)
    cache.put("used", 1)
    cache.put("unused", 2)

    assert cache.rotate_if_due()
    assert cache.find_young(["used"]) == [None]
    assert cache.find("used") == 1
    assert not cache.rotate_if_due()
    cache.put("new", 3)
    assert cache.rotate_if_due()

    assert [cache.find(key) for key in ("used", "unused", "new")] == [1, None, 3]


def test_large_values_end_a_generation_early_and_count_once_in_each():
    cache = GenerationCache(100, size_bytes_max=20, bytes_of=lambda _, value: value)
    for _ in range(2):
        cache.put("a", 6)
    assert not cache.rotate_if_due()
    cache.put("b", 4)

    assert cache.rotate_if_due()
    assert cache.size_bytes == 10
    assert cache.find("a") == 6
    assert cache.size_bytes == 16
