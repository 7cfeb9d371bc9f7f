"""Find the files and objects that paths, globs and `s3://` prefixes name. Blocking."""

import contextlib
import errno
import glob
import os
import stat
import time
from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Any, BinaryIO, cast

from loki_py.config.units import unix_ns_of
from loki_py.importing.options import Unreadable

S3_SCHEME = "s3://"


@dataclass(frozen=True, slots=True)
class Source:
    """A file or object that can be read from its start.

    Attributes:
        name: its absolute path, or its `s3://` address.
        size_bytes: 0 for a pipe.
        open: returns a reader; opening and reading raise OSError.
    """

    name: str
    size_bytes: int
    modified_ns: int
    open: Callable[[], BinaryIO]


def sources_of(paths: Iterable[str], *, s3_endpoint: str = "") -> list[Source]:
    """Return the sources that the paths name, deduplicated; folders are recursive.

    Raises: Unreadable if an argument names nothing, or a folder cannot be listed.
    """
    found: dict[str, Source] = {}
    for path in paths:
        try:
            is_s3 = path.startswith(S3_SCHEME)
            own = list(_objects(path, s3_endpoint) if is_s3 else _files(path))
        except OSError as error:
            where = error.filename or path
            raise Unreadable(f"{where}: {error.strerror or error}") from None
        if not own:
            raise Unreadable(f"{path}: there is no file")
        found |= {source.name: source for source in own}
    return list(found.values())


def s3_client(endpoint: str) -> Any:
    """Return an S3 client that finds credentials and region as AWS's own tools do."""
    import boto3  # noqa: PLC0415  # slow to import

    with s3_errors():
        return boto3.client("s3", endpoint_url=endpoint or None)


@contextlib.contextmanager
def s3_errors() -> Iterator[None]:
    """Translate S3 errors into OSError, so that callers treat them as file errors."""
    from botocore.exceptions import BotoCoreError, ClientError  # noqa: PLC0415
    from urllib3.exceptions import HTTPError  # noqa: PLC0415

    try:
        yield
    except (BotoCoreError, ClientError, HTTPError, ValueError) as error:
        if isinstance(error, ClientError) and "(NoSuchKey)" in str(error):
            raise FileNotFoundError(errno.ENOENT, str(error)) from error
        raise OSError(str(error)) from error


def open_object(client: Any, bucket: str, key: str) -> BinaryIO:
    """Return a reader that streams an object.

    Raises: OSError.
    """
    with s3_errors():
        return cast(
            "BinaryIO", _Body(client.get_object(Bucket=bucket, Key=key)["Body"])
        )


@dataclass(frozen=True, slots=True)
class _Body:
    stream: Any

    def read(self, size: int) -> bytes:
        with s3_errors():
            return cast("bytes", self.stream.read(size))

    def seekable(self) -> bool:
        return False

    def close(self) -> None:
        self.stream.close()


def _objects(address: str, endpoint: str) -> Iterator[Source]:
    bucket, _, prefix = address.removeprefix(S3_SCHEME).partition("/")
    client = s3_client(endpoint)
    with s3_errors():
        pages = client.get_paginator("list_objects_v2")
        for page in pages.paginate(Bucket=bucket, Prefix=prefix):
            for each in page.get("Contents", ()):
                if not (key := each["Key"]).endswith("/"):
                    yield Source(
                        f"{S3_SCHEME}{bucket}/{key}",
                        each["Size"],
                        unix_ns_of(each["LastModified"]),
                        partial(open_object, client, bucket, key),
                    )


def _files(pattern: str) -> Iterator[Source]:
    if pattern == "-":
        yield _source_of("/dev/stdin")
        return
    pattern = os.path.expanduser(pattern)  # noqa: PTH111  # it may be a glob
    matches = glob.iglob(pattern, recursive=True)  # noqa: PTH207  # it may be absolute
    for path in [pattern] if os.path.lexists(pattern) else sorted(matches):
        if Path(path).is_dir():
            yield from _below(path)
        elif path == pattern or Path(path).is_file():  # globs do not match pipes
            yield _source_of(path)


def _below(folder: str) -> Iterator[Source]:
    """Yield the files below a folder, skipping hidden ones and symlinks to folders."""

    def on_listing_error(error: OSError) -> None:
        name = str(error.filename)

        def fail() -> BinaryIO:
            raise error

        failed.append(Source(name, 0, 0, fail))

    failed: list[Source] = []
    for parent, folders, names in os.walk(folder, onerror=on_listing_error):
        folders[:] = sorted(name for name in folders if not name.startswith("."))
        for name in sorted(names):
            path = Path(parent, name)
            if not name.startswith(".") and path.is_file():
                yield _source_of(str(path))
    yield from failed


def _source_of(name: str) -> Source:
    path = Path(os.path.abspath(name))  # noqa: PTH100  # links keep their names
    found = path.stat()
    is_file = stat.S_ISREG(found.st_mode)
    modified_ns = found.st_mtime_ns if is_file else time.time_ns()
    # The name becomes a label, so bytes that are not UTF-8 are replaced.
    shown = os.fsencode(path).decode(errors="replace")
    size_bytes = found.st_size if is_file else 0
    return Source(shown, size_bytes, modified_ns, lambda: path.open("rb"))
