"""Installations that share a store are isolated, and lose nothing on upgrade."""

import pickle
from pathlib import Path

import pytest
from fakes.s3_servers import RcloneServer
from prometheus_client import CollectorRegistry

from loki_py.app.environment import SYSTEM
from loki_py.app.stores import store_of
from loki_py.base.encoding.ulid import ulid_of
from loki_py.config.loader import parse_config
from loki_py.model.object_keys import pack_key
from loki_py.storage.abc import StoreRefused
from loki_py.storage.retries import BucketMetrics
from loki_py.storage.s3.store import S3Store, new_client

LOKI_PREFIX = "storage_config.object_prefix=prod"


def pack_of(writer):
    return pack_key("shop", now_ns=0, ulid=ulid_of(0, bytes(10)), writer=writer)


@pytest.fixture(scope="module")
def rclone(tmp_path_factory):
    server = RcloneServer(tmp_path_factory.mktemp("rclone"))
    yield server
    server.stop()


@pytest.fixture(params=["directory", pytest.param("bucket", marks=pytest.mark.slow)])
def shared(request, tmp_path):
    """Return the settings for a new, empty object store that instances share."""
    if request.param == "directory":
        return [f"common.storage.filesystem.chunks_directory={tmp_path}/shared"]
    s3 = request.getfixturevalue("rclone").config()
    new_client(s3).create_bucket(Bucket=s3.bucket)
    values = {
        "bucketnames": s3.bucket,
        "endpoint": s3.endpoint,
        "insecure": s3.insecure,
        "access_key_id": s3.access_key_id,
        "secret_access_key": s3.secret_access_key.get_secret_value(),
        "s3forcepathstyle": True,
    }
    return [f"common.storage.s3.{key}={value}" for key, value in values.items()]


@pytest.fixture
def start(shared, tmp_path):
    """Yield a function that opens the object store as the named instance would.

    The function also creates that instance's block directory.
    """
    opened = []

    def start(instance, *settings):
        data = tmp_path / instance
        data.mkdir(exist_ok=True)
        own = [f"common.path_prefix={data}", f"common.instance_id={instance}"]
        config = parse_config("", assignments=[*shared, *own, *settings])
        config = pickle.loads(pickle.dumps(config))  # as when sent to a subprocess
        wired = store_of(config, SYSTEM, CollectorRegistry())
        opened.append(wired)
        wired.open()
        Path(config.block_directory).mkdir(exist_ok=True)
        return wired.store

    yield start
    for close in (close for wired in opened for close in wired.closing):
        close()


def test_each_prefix_has_its_own_objects(start):
    prod, test = start("a", LOKI_PREFIX), start("b", "common.storage.prefix=prod-2")
    key = pack_of("a")

    prod.put(key, b"prod")
    test.put(key, b"test")
    test.delete(key)

    assert (list(prod.list("")), list(prod.folders(""))) == ([key], ["shop"])
    assert (prod.get(key), prod.open_input(key).read_at(2, 1)) == (b"prod", b"ro")
    assert list(test.list("")) == []
    assert list(start("c").list("")) == [f"prod/{key}"]


@pytest.mark.slow
def test_keys_of_other_programs_in_a_bucket_are_not_listed(rclone):
    config = rclone.config()
    client = new_client(config)
    client.create_bucket(Bucket=config.bucket)
    for key in (".Trash-1000/note", "shop/.keep", "shop/a"):
        client.put_object(Bucket=config.bucket, Key=key, Body=b"x")
    store = S3Store(config, BucketMetrics(CollectorRegistry(), "s3"))
    store.start()

    assert (list(store.list("")), list(store.folders(""))) == (["shop/a"], ["shop"])
    store.close()


def test_upgraded_instance_keeps_what_it_stored_outside_the_prefix(start):
    start("a").put(pack_of("a"), b"old")

    for _ in range(2):
        store = start("a", LOKI_PREFIX)
        assert store.get(pack_of("a")) == b"old"
        store.put("shop/new", b"")

    assert list(start("c").list("")) == ["shop/new", pack_of("a")]


@pytest.mark.parametrize("writers", [["a", "other"], ["other"]])
def test_unprefixed_objects_written_by_other_instances_fail_startup(start, writers):
    for writer in writers:
        start("a").put(pack_of(writer), b"")

    with pytest.raises(StoreRefused, match="move the tenants' folders"):
        start("a", LOKI_PREFIX)


def test_new_prefixed_instance_never_uses_unprefixed_packs_named_with_its_id(start):
    start("a", LOKI_PREFIX)
    start("b").put(pack_of("a"), b"")

    with pytest.raises(StoreRefused):
        start("a", LOKI_PREFIX)
    assert list(start("a", "common.storage.prefix=prod").list("")) == []


def test_objects_moved_under_the_prefix_are_used(start):
    root = start("a")
    root.put(pack_of("other"), b"")
    root.put(f"prod/{pack_of('a')}", b"moved")

    assert list(start("a", LOKI_PREFIX).list("")) == [pack_of("a")]
