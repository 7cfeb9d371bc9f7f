"""List and read a bucket that the user names by its URL. Blocking.

Credentials come from the environment, as for each cloud's own tools. All errors are
OSError, so that callers treat them like those of files.
"""

import contextlib
import errno
from collections.abc import Iterator
from typing import BinaryIO, cast

from loki_py.config.storage_schema import S3Config
from loki_py.errors import ConfigInvalid, LokiError, ObjectNotFound
from loki_py.importing.buckets.abc import SourceBucket, Version, VersionFile
from loki_py.importing.buckets.cloud import CloudBucket
from loki_py.storage.cloud.client import DEFAULT_ACCOUNTS, CloudClient

SCHEMES = ("s3://", "az://", "gs://")

S3_ATTEMPTS_MAX = 2
"""How often boto3 sends a request, within each of `s3.TRIES_MAX`."""


class NamedBucket:
    """The bucket of `scheme://bucket/prefix`; thread-safe."""

    def __init__(self, address: str, *, s3_endpoint: str = "") -> None:
        scheme, _, path = address.partition("://")
        name, _, self.prefix = path.partition("/")
        with _os_errors():
            self._bucket: SourceBucket = (
                _s3_bucket_of(name, s3_endpoint)
                if scheme == "s3"
                else CloudBucket(CloudClient(DEFAULT_ACCOUNTS[scheme], name))
            )

    def objects(self, prefix: str) -> Iterator[Version]:
        with _os_errors():
            for page in self._bucket.pages_of(prefix):
                yield from page

    def open(self, key: str) -> BinaryIO:
        with _os_errors():
            version = self._bucket.version_of(key)
        return cast("BinaryIO", _File(self._bucket, version))

    def start_of(self, key: str, bytes_max: int) -> bytes:
        with _os_errors():
            return self._bucket.start_of(key, bytes_max)


class _File(VersionFile):
    def read(self, size: int) -> bytes:
        with _os_errors():
            return super().read(size)


def _s3_bucket_of(name: str, endpoint: str) -> SourceBucket:
    # ruff: disable[PLC0415]  # slow to import
    from botocore.config import Config

    from loki_py.importing.buckets.s3 import S3Bucket
    from loki_py.storage.s3.client import client_with
    # ruff: enable[PLC0415]

    if endpoint and "://" not in endpoint:
        raise ConfigInvalid(f"the endpoint {endpoint} needs http:// or https://")
    options = Config(retries={"total_max_attempts": S3_ATTEMPTS_MAX})
    config = S3Config.model_construct(endpoint=endpoint)
    return S3Bucket(client_with(config, options), name)


@contextlib.contextmanager
def _os_errors() -> Iterator[None]:
    try:
        yield
    except ObjectNotFound as error:
        raise FileNotFoundError(errno.ENOENT, str(error)) from error
    except (LokiError, ValueError) as error:
        raise OSError(str(error)) from error
