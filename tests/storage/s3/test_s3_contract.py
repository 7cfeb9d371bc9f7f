"""The object store contract, run against the S3 servers of rclone and moto."""

import contextlib
import os

import pytest
from fakes.memory_store import MemoryStore
from fakes.rigs.store_contract import (  # noqa: F401
    test_deleted_object_is_gone_and_may_be_deleted_again,
    test_folder_listing_returns_each_direct_subfolder_once,
    test_list_is_exact_for_any_prefix,
    test_missing_object_is_not_found,
    test_object_comes_back_as_it_was_put,
    test_open_object_stays_readable_after_it_is_deleted,
    test_put_copies_the_source_file,
    test_putting_the_same_bytes_again_is_harmless,
    test_random_access_reads_ranges,
)
from fakes.s3_servers import MotoServer, OldServer, RcloneServer
from prometheus_client import CollectorRegistry

from loki_py.storage.cache.abc import CacheMetrics, EmbeddedCache
from loki_py.storage.cache.store import CachingStore
from loki_py.storage.retries import BucketMetrics
from loki_py.storage.s3 import store as s3
from loki_py.storage.s3.store import S3Store, new_client

pytestmark = pytest.mark.slow


@pytest.fixture(scope="module")
def servers(tmp_path_factory):
    with contextlib.ExitStack() as stack:
        running = {
            "rclone": RcloneServer(tmp_path_factory.mktemp("rclone")),
            "moto": MotoServer(),
        }
        for server in running.values():
            stack.callback(server.stop)
        yield running


@pytest.fixture(scope="module")
def stores(servers):
    with contextlib.ExitStack() as stack:
        yield {name: stack.enter_context(opened(servers[name])) for name in servers}


@pytest.fixture(params=["rclone", "moto", "cached-rclone", "cached-memory"])
def store(request, stores):
    """An empty store for the imported contract tests."""
    kind, _, name = request.param.rpartition("-")
    chosen = MemoryStore() if name == "memory" else stores[name]
    for key in list(chosen.list("")):
        chosen.delete(key)
    if kind:
        cache = EmbeddedCache(10 << 20)
        chosen = CachingStore(chosen, cache, CacheMetrics(CollectorRegistry()))
    return chosen


@contextlib.contextmanager
def opened(server, *, part_bytes=5 << 20, **settings):
    config = server.config(**settings)
    client = new_client(config)
    client.create_bucket(Bucket=config.bucket)
    client.close()
    store = S3Store(
        config, BucketMetrics(CollectorRegistry(), "s3"), part_bytes=part_bytes
    )
    store.start()
    yield store
    store.close()


@pytest.mark.parametrize("name", ["rclone", "moto"])
@pytest.mark.parametrize("put_checksum", ["crc32c", "md5", "none"])
def test_large_file_is_uploaded_in_parts(servers, tmp_path, name, put_checksum):
    """The upload has three parts, the last one short; a read spans two parts."""
    data = bytes(range(251)) * 47_000  # 11.8 MB, not a multiple of the part size
    source = tmp_path / "pack"
    source.write_bytes(data)
    with opened(servers[name], put_checksum=put_checksum) as store:
        store.put("tenant/packs/1", source)

        assert store.get("tenant/packs/1") == data
        assert store.size("tenant/packs/1") == len(data)
        file = store.open_input("tenant/packs/1")
        assert file.size() == len(data)
        border = 5 << 20
        assert file.read_at(1000, border - 500) == data[border - 500 : border + 500]
        assert file.read_at(100, len(data) - 100) == data[-100:]
        assert file.read_at(100, len(data) - 10) == data[-10:]


@pytest.mark.parametrize("bytes_count", [10, 11_000_000])
def test_uploads_fall_back_to_md5_if_the_server_refuses_other_checksums(
    tmp_path, bytes_count
):
    """The first upload detects the refusal, whether it is single-part or multipart."""
    source = tmp_path / "pack"
    source.write_bytes(os.urandom(bytes_count))
    server = OldServer()
    try:
        with opened(server) as store:
            store.put("tenant/packs/1", source)
            refused = list(server.refused)
            store.put("tenant/packs/2", source)

            assert store.get("tenant/packs/1") == source.read_bytes()
            assert store.get("tenant/packs/2") == source.read_bytes()
            assert refused
            assert server.refused == refused
    finally:
        server.stop()


@pytest.mark.parametrize("name", ["rclone", "moto"])
@pytest.mark.parametrize(
    "key", ["a%2Fb/packs/x", "%2Ehidden/index/y", "t+1/a b=c&d", "ü/漢"]
)
def test_keys_with_special_characters_round_trip(servers, name, key):
    with opened(servers[name]) as store:
        store.put(key, b"x")

        assert store.get(key) == b"x"
        assert list(store.list("")) == [key]
        assert list(store.list(key.partition("/")[0] + "/")) == [key]


@pytest.mark.parametrize("name", ["rclone", "moto"])
def test_list_follows_pagination(servers, monkeypatch, name):
    """There are more keys than fit into one response."""
    monkeypatch.setattr(s3, "LIST_KEYS_MAX", 3)
    keys = [f"t/index/{number:04}" for number in range(8)]
    with opened(servers[name]) as store:
        for key in keys:
            store.put(key, b"")

        assert list(store.list("t/")) == keys
