"""Find the files and objects that paths, globs and bucket prefixes name. Blocking."""

import glob
import os
import stat
import threading
import time
from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path
from typing import BinaryIO, cast

from loki_py.base.system.file_errors import remedy_for
from loki_py.importing import docker
from loki_py.importing.buckets.addresses import SCHEMES, NamedBucket
from loki_py.importing.options import Unreadable
from loki_py.importing.pipes import Pipe

_STDIN = "/dev/stdin"


@dataclass(frozen=True, slots=True)
class Source:
    """A file or object that can be read from its start.

    Attributes:
        name: its absolute path, or its address, such as `s3://bucket/key`.
        size_bytes: 0 for a pipe.
        open: returns a reader; opening and reading raise OSError.
        service: the default `service_name`; "" derives it from `name`.
        is_in_folder: the user named a folder or a prefix, not this file.
        is_live: it is a pipe; see `pipes.Pipe`.
    """

    name: str
    size_bytes: int
    modified_ns: int
    open: Callable[[], BinaryIO]
    service: str = ""
    is_in_folder: bool = False
    is_live: bool = False


def sources_of(
    paths: Iterable[str], stop: threading.Event, *, s3_endpoint: str = ""
) -> list[Source]:
    """Return the sources that the paths name, deduplicated; folders are recursive.

    Args:
        stop: ends the pipes.

    Raises: Unreadable if an argument names nothing, or a folder cannot be listed.
    """
    found: dict[str, Source] = {}
    for path in paths:
        try:
            is_remote = path.startswith(SCHEMES)
            own = list(_objects(path, s3_endpoint) if is_remote else _files(path, stop))
        except OSError as error:
            where = error.filename or path
            reason = f"{error.strerror or error}{remedy_for(error)}"
            raise Unreadable(f"{where}: {reason}") from None
        if not own:
            hint = (
                "; a URL is a prefix, not a glob" if is_remote and "*" in path else ""
            )
            raise Unreadable(f"{path}: there is no file{hint}")
        found |= {source.name: source for source in own}
    return list(found.values())


def _objects(address: str, s3_endpoint: str) -> Iterator[Source]:
    bucket = NamedBucket(address, s3_endpoint=s3_endpoint)
    prefix = bucket.prefix
    for each in sorted(bucket.objects(prefix), key=lambda each: each.key):
        yield Source(
            address.removesuffix(prefix).removesuffix("/") + f"/{each.key}",
            each.size_bytes,
            each.modified_ns,
            partial(bucket.open, each.key),
            is_in_folder=each.key != prefix,
        )


def _files(pattern: str, stop: threading.Event) -> Iterator[Source]:
    if pattern == "-":
        is_file = stat.S_ISREG(os.fstat(0).st_mode)
        yield (
            _file_at(_STDIN) if is_file else _pipe_of(_STDIN, partial(os.dup, 0), stop)
        )
        return
    pattern = os.path.expanduser(pattern)  # noqa: PTH111  # it may be a glob
    matches = glob.iglob(pattern, recursive=True)  # noqa: PTH207  # it may be absolute
    for path in [pattern] if os.path.lexists(pattern) else sorted(matches):
        if Path(path).is_dir():
            yield from _below(path)
        elif Path(path).is_file():
            yield _file_at(path)
        elif path == pattern:  # globs do not match pipes
            Path(path).stat()  # raises for a broken link
            yield _pipe_of(
                path, partial(os.open, path, os.O_RDONLY | os.O_NONBLOCK), stop
            )


def _below(folder: str) -> Iterator[Source]:
    """Yield the files below a folder, except hidden ones and Docker's settings.

    Links to folders are not followed.
    """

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
            if (
                not name.startswith(".")
                and path.is_file()
                and not docker.is_setting(path)
            ):
                yield replace(_file_at(str(path)), is_in_folder=True)
    yield from failed


def _file_at(name: str) -> Source:
    path = Path(name)
    found, service = path.stat(), docker.container_name_of(path)
    return Source(
        _label_of(name),
        found.st_size,
        found.st_mtime_ns,
        lambda: path.open("rb"),
        service,
    )


def _pipe_of(name: str, descriptor: Callable[[], int], stop: threading.Event) -> Source:
    def open_pipe() -> BinaryIO:
        return cast("BinaryIO", Pipe(descriptor(), stop))

    return Source(_label_of(name), 0, time.time_ns(), open_pipe, is_live=True)


def _label_of(path: str) -> str:
    """Return the absolute path as valid text; links keep their names."""
    return os.fsencode(os.path.abspath(path)).decode(errors="replace")  # noqa: PTH100
