"""The object store contract on MinIO, which the core tests can start."""

from contextlib import closing

import pytest
from fakes.minio_server import MinioServer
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
from prometheus_client import CollectorRegistry

from loki_py.config.storage_schema import S3Config
from loki_py.storage.retries import BucketMetrics
from loki_py.storage.s3.store import S3Store

pytestmark = pytest.mark.slow


@pytest.fixture(scope="module")
def bucket(tmp_path_factory):
    with MinioServer(tmp_path_factory.mktemp("minio")) as server:
        settings = server.settings(server.new_bucket()).items()
        config = S3Config.model_validate({k.split(".")[-1]: v for k, v in settings})
        metrics = BucketMetrics(CollectorRegistry(), "s3")
        with closing(S3Store(config, metrics)) as store:
            store.start()
            yield store


@pytest.fixture
def store(bucket):
    """An empty store for the imported contract tests."""
    for key in list(bucket.list("")):
        bucket.delete(key)
    return bucket
