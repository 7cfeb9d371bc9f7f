"""Caches (validation, eviction, circuit breaker), range reads and S3 settings."""

import threading
import tracemalloc

import pytest
from fakes.memory_store import MemoryStore
from fakes.rigs.store_contract import BAD_KEYS
from hypothesis import given
from hypothesis import strategies as st
from prometheus_client import CollectorRegistry

from loki_py.config.storage_schema import BackoffConfig, S3Config
from loki_py.errors import ObjectNotFound, TruncatedData
from loki_py.storage.cache import store as caching
from loki_py.storage.cache.abc import (
    ENTRY_BYTES,
    FRAME_BYTES,
    CacheMetrics,
    EmbeddedCache,
    TieredCache,
    cache_key,
    decode_value,
    encode_value,
)
from loki_py.storage.cache.remote import Breaker
from loki_py.storage.cache.store import CachingStore
from loki_py.storage.ranges import RangeInput
from loki_py.storage.retries import RETRIES_LEFT_MAX, BucketMetrics, Retries
from loki_py.storage.s3.client import endpoint_of
from loki_py.storage.s3.store import (
    S3Store,
    encryption_of,
    new_client,
)

KEY = cache_key(object_key="a/packs/1", what="0+10")
OTHER = cache_key(object_key="b/packs/1", what="0+10")
S_NS = 1_000_000_000


def test_cache_value_round_trips_through_its_encoding():
    for payload in (b"", b"x", bytes(100_000)):
        assert decode_value(KEY, encode_value(KEY, payload)) == payload


@pytest.mark.parametrize("cut", range(FRAME_BYTES + 5))
def test_truncated_value_is_refused(cut):
    assert decode_value(KEY, encode_value(KEY, b"12345")[:cut]) is None


@pytest.mark.parametrize("at", range(FRAME_BYTES + 5))
def test_cache_value_with_a_changed_byte_is_refused(at):
    value = bytearray(encode_value(KEY, b"12345"))
    value[at] ^= 0x20

    assert decode_value(KEY, bytes(value)) is None


def test_value_of_another_key_is_refused():
    """Another tenant's value is rejected even though it is intact."""
    assert decode_value(KEY, encode_value(OTHER, b"12345")) is None


@given(st.binary())
def test_arbitrary_bytes_are_refused_as_a_cache_value(value):
    assert decode_value(KEY, value) is None


def test_cache_keys_differ_by_tenant_object_byte_range_and_version():
    keys = {
        cache_key(object_key="a/packs/1", what="0+10"),
        cache_key(object_key="b/packs/1", what="0+10"),
        cache_key(object_key="a/packs/2", what="0+10"),
        cache_key(object_key="a/packs/1", what="10+10"),
        cache_key(object_key="a/packs/1", what="0+10", version=2),
    }

    assert len(keys) == 5


def test_embedded_cache_evicts_the_least_recently_used():
    cache = EmbeddedCache(3 * (16 + 100))
    keys = [bytes([number]) * 16 for number in range(4)]
    for key in keys[:3]:
        cache.put_many({key: bytes(100)})
    cache.get_many([keys[0]])
    cache.put_many({keys[3]: bytes(100)})

    assert set(cache.get_many(keys)) == {keys[0], keys[2], keys[3]}
    assert cache.size == 3 * 116


def test_small_entries_take_about_the_memory_that_is_counted():
    cache = EmbeddedCache(1 << 20, entry_bytes=ENTRY_BYTES)
    tracemalloc.start()
    for number in range(10_000):
        cache.put_many({number.to_bytes(16): number.to_bytes(50)})
    used_bytes, _ = tracemalloc.get_traced_memory()
    tracemalloc.stop()

    assert used_bytes == pytest.approx(cache.size, rel=0.4)


def test_embedded_cache_never_exceeds_its_bound():
    cache = EmbeddedCache(1000)
    cache.put_many({b"k" * 16: bytes(985)})
    assert cache.size == 0
    for number in range(100):
        cache.put_many({str(number).encode(): bytes(7 * number)})
        assert cache.size <= 1000
    cache.forget([str(number).encode() for number in range(100)])
    assert cache.size == 0


def test_tiered_cache_copies_second_tier_hits_into_the_first_tier():
    near, far = EmbeddedCache(1000), EmbeddedCache(1000)
    far.put_many({b"a": b"1"})
    cache = TieredCache(near, far)

    assert cache.get_many([b"a", b"b"]) == {b"a": b"1"}
    assert near.get_many([b"a"]) == {b"a": b"1"}


class Liar:
    """A faulty cache that returns `value(key)` for every key."""

    def __init__(self, value):
        self._value = value

    def get_many(self, keys):
        return {key: self._value(key) for key in keys}

    def put_many(self, values):
        pass

    def forget(self, keys):
        pass


class CountingStore(MemoryStore):
    """A store that records every read in `reads`."""

    def __init__(self):
        super().__init__()
        self.reads = []

    def get(self, key):
        self.reads.append(key)
        return super().get(key)

    def open_input(self, key, tail_bytes=0):
        data = MemoryStore.get(self, key)

        def fetch(offset, length):
            self.reads.append((offset, length))
            return data[offset : offset + length]

        return RangeInput(fetch, size=len(data))


DATA = bytes(range(251)) * 10


@pytest.fixture
def pages_of_100(monkeypatch):
    monkeypatch.setattr(caching, "PAGE_BYTES", 100)


def caching_store(cache):
    store = CountingStore()
    registry = CollectorRegistry()
    return CachingStore(store, cache, CacheMetrics(registry)), store, registry


LIARS = {
    "garbage": lambda _: b"\xff" * 200,
    "empty": lambda _: b"",
    "another tenant's": lambda _: encode_value(OTHER, bytes(100)),
    "short": lambda key: encode_value(key, b"short"),
    "no bytes of the object": lambda key: encode_value(key, b"")[:-1],
}


@pytest.mark.usefixtures("pages_of_100")
@pytest.mark.parametrize("lie", LIARS)
def test_corrupt_cache_values_do_not_affect_reads(lie):
    cached, _, registry = caching_store(Liar(LIARS[lie]))
    cached.put("t/packs/1", DATA)

    for _ in range(2):
        assert cached.get("t/packs/1") == DATA
        file = cached.open_input("t/packs/1")
        assert file.size() == len(DATA)
        assert file.read_at(333, 150) == DATA[150:483]
        assert file.read_at(file.size(), 0) == DATA
    with pytest.raises(ObjectNotFound):
        cached.get("u/packs/1")
    if lie != "short":
        assert registry.get_sample_value("loki_cache_hits", {"name": "chunks"}) == 0
        assert registry.get_sample_value("loki_cache_corrupt_chunks_total") > 0


@pytest.mark.usefixtures("pages_of_100")
def test_cached_pages_are_not_fetched_from_the_store_again():
    cached, store, registry = caching_store(EmbeddedCache(1 << 20))
    cached.put("t/packs/1", DATA)
    for _ in range(2):
        file = cached.open_input("t/packs/1")
        assert file.read_at(150, 120) == DATA[120:270]
    assert store.reads == [(100, 200)]
    file = cached.open_input("t/packs/1")
    assert file.read_at(400, 50) == DATA[50:450]

    assert store.reads == [(100, 200), (0, 100), (300, 200)]
    hits = registry.get_sample_value("loki_cache_hits", {"name": "chunks"})
    fetched = registry.get_sample_value("loki_cache_fetched_keys", {"name": "chunks"})
    assert (hits, fetched) == (6, 12)  # includes three lookups of the object's size


@pytest.mark.usefixtures("pages_of_100")
def test_whole_object_is_cached_and_invalidated_on_delete():
    cached, store, _ = caching_store(EmbeddedCache(1 << 20))
    cached.put("t/index/1", DATA)
    assert cached.get("t/index/1") == cached.get("t/index/1") == DATA
    assert store.reads == ["t/index/1"]
    cached.delete("t/index/1")

    with pytest.raises(ObjectNotFound):
        cached.get("t/index/1")


@given(
    st.lists(st.tuples(st.integers(0, 2600), st.integers(0, 900)), max_size=8),
    st.integers(0, 4000),
)
def test_any_reads_through_the_cache_match_the_store(reads, room):
    """The result does not depend on the size of the cache."""
    cached, _, _ = caching_store(EmbeddedCache(room))
    cached.put("t/packs/1", DATA)
    before, caching.PAGE_BYTES = caching.PAGE_BYTES, 100
    try:
        file = cached.open_input("t/packs/1")
        for offset, length in reads:
            assert file.read_at(length, offset) == DATA[offset : offset + length]
    finally:
        caching.PAGE_BYTES = before


def test_breaker_opens_on_consecutive_failures_and_closes_on_a_successful_probe():
    breaker = Breaker(failures_max=3, probe_ns=10 * S_NS)
    for _ in range(2):
        breaker.failed(now_ns=0)
    breaker.succeeded()
    for _ in range(3):
        assert breaker.may_pass(now_ns=0)
        breaker.failed(now_ns=0)

    assert not breaker.may_pass(now_ns=9 * S_NS)
    assert breaker.may_pass(now_ns=10 * S_NS)
    assert not breaker.may_pass(now_ns=10 * S_NS)
    breaker.failed(now_ns=11 * S_NS)
    assert not breaker.may_pass(now_ns=20 * S_NS)
    assert breaker.may_pass(now_ns=21 * S_NS)
    breaker.succeeded()
    assert breaker.may_pass(now_ns=21 * S_NS)
    assert not breaker.is_open


def test_backoff_doubles_up_to_the_maximum_and_retries_are_bounded():
    keys = {"min_period": "100ms", "max_period": "1s", "max_retries": 5}
    config = BackoffConfig.model_validate(keys)
    retries = Retries(config, BucketMetrics(CollectorRegistry(), "s3"))

    pauses = [retries.pause_s("S3.GetObject", tries) for tries in range(1, 7)]

    assert pauses.pop() is None
    for pause_s, longest in zip(pauses, [0.1, 0.2, 0.4, 0.8, 1], strict=True):
        assert longest / 2 <= pause_s <= longest
    for _ in range(RETRIES_LEFT_MAX - 5):
        assert retries.pause_s("S3.GetObject", 1)
    assert retries.pause_s("S3.GetObject", 1) is None


def test_only_requested_ranges_that_are_not_buffered_are_fetched():
    fetched = []

    def fetch(offset, length):
        fetched.append((offset, length))
        return DATA[offset : offset + length]

    file = RangeInput(fetch, size=len(DATA), held=(2500, DATA[2500:]))

    assert file.read_at(10, 2500) == DATA[2500:]
    assert file.read_at(10, 0) + file.read_at(40, 10) == DATA[:50]
    assert fetched == [(0, 10), (10, 40)]
    assert file.read_at(100, 2505) == DATA[-5:]
    assert file.read_at(1, 2510) == b""


def test_range_read_that_returns_too_few_bytes_is_an_error():
    file = RangeInput(lambda _offset, _length: b"x", size=10)

    with pytest.raises(TruncatedData, match="1 bytes of 10"):
        file.read_at(file.size(), 0)


def test_ranges_are_read_by_several_threads_at_once():
    """A slow range read does not block other reads of the same object."""
    both = threading.Barrier(2, timeout=10)

    def fetch(offset, length):
        both.wait()
        return DATA[offset : offset + length]

    file = RangeInput(fetch, size=len(DATA))
    found = {}
    threads = [
        threading.Thread(target=lambda at=at: found.update({at: file.read_at(9, at)}))
        for at in (0, 1000)
    ]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()

    assert found == {0: DATA[:9], 1000: DATA[1000:1009]}


@pytest.mark.parametrize("verb", ["get", "size", "open_input", "delete", "put"])
@pytest.mark.parametrize("key", BAD_KEYS, ids=range(len(BAD_KEYS)))
def test_s3_rejects_invalid_keys_before_sending_a_request(verb, key):
    config = S3Config(bucket="b")
    store = S3Store(config, BucketMetrics(CollectorRegistry(), "s3"))
    arguments = (key, b"x") if verb == "put" else (key,)

    with pytest.raises(ValueError, match="key"):
        getattr(store, verb)(*arguments)


@pytest.mark.parametrize(
    ("settings", "wanted"),
    [
        ({"endpoint": "minio:9000", "insecure": True, "s3forcepathstyle": True},
         "http://minio:9000/logs/k"),
        ({"endpoint": "minio:9000", "s3forcepathstyle": True},
         "https://minio:9000/logs/k"),
        ({"endpoint": "https://s3.example.com"}, "https://logs.s3.example.com/k"),
        ({"endpoint": "10.0.0.1:9000"}, "https://10.0.0.1:9000/logs/k"),
        ({"region": "eu-west-1"}, "https://logs.s3.eu-west-1.amazonaws.com/k"),
        ({"region": "eu-west-1", "s3forcepathstyle": True},
         "https://s3.eu-west-1.amazonaws.com/logs/k"),
    ],
)  # fmt: skip
def test_s3_url_follows_endpoint_region_and_path_style(settings, wanted):
    keys = {"access_key_id": "a", "secret_access_key": "b"}
    client = new_client(S3Config.model_validate(settings | keys))
    url = client.generate_presigned_url(
        "get_object", Params={"Bucket": "logs", "Key": "k"}
    )
    client.close()

    assert url.partition("?")[0] == wanted


def test_credentials_come_from_the_environment_if_not_configured(monkeypatch):
    monkeypatch.setenv("AWS_ACCESS_KEY_ID", "FROMENVIRONMENT")
    monkeypatch.setenv("AWS_SECRET_ACCESS_KEY", "secret")
    client = new_client(S3Config.model_validate({"endpoint": "minio:9000"}))
    url = client.generate_presigned_url(
        "get_object", Params={"Bucket": "b", "Key": "k"}
    )
    client.close()

    assert "FROMENVIRONMENT" in url
    assert "us-east-1" in url


def test_sse_settings_map_to_s3_request_parameters():
    def params_of(**sse):
        config = S3Config.model_validate({"sse": sse})
        return encryption_of(config.sse)

    assert endpoint_of(S3Config()) is None
    assert params_of() == {}
    assert params_of(type="SSE-S3") == {"ServerSideEncryption": "AES256"}
    assert params_of(
        type="SSE-KMS", kms_key_id="k", kms_encryption_context='{"a": "b"}'
    ) == {
        "ServerSideEncryption": "aws:kms",
        "SSEKMSKeyId": "k",
        "SSEKMSEncryptionContext": "eyJhIjogImIifQ==",
    }
