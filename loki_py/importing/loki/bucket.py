"""Read the objects of Loki's directory or bucket; nothing is written. Blocking.

A chunk's key is `tenant/fingerprint/from:through:checksum`, in hex. Up to schema v11, a
colon instead of a slash follows the fingerprint. On a filesystem, the part after the
last slash is base64-encoded; up to v11, the whole key is. Loki's `chunk_delimiter`,
which is `-` on Azure by default, replaces the colons.
"""

import base64
import errno
import os
import re
from collections.abc import Iterator
from itertools import islice
from pathlib import Path
from typing import Protocol

from loki_py.base.encoding.checksum import crc32c
from loki_py.importing.buckets.addresses import SCHEMES, NamedBucket
from loki_py.importing.loki.index import ChunkRef
from loki_py.importing.options import Unreadable

OBJECT_BYTES_MAX = 1 << 30

KEYS_SEARCHED_MAX = 100
"""How many of a tenant's objects are listed to find the delimiter in their keys."""

_KEY = re.compile(
    r"(?P<tenant>[^/]+)/(?P<fingerprint>[0-9a-f]{1,16})(?:/|[^0-9a-f/]{1,8})"
    r"(?P<first>[0-9a-f]{1,12})(?P<delimiter>[^0-9a-f/]{1,8})"
    r"(?P<through>[0-9a-f]{1,12})(?P=delimiter)(?P<checksum>[0-9a-f]{1,8})"
)
_ABSENT = {errno.ENOENT, errno.ENOTDIR, errno.ENAMETOOLONG}


class LokiObjects(Protocol):
    """Read-only objects under slash-separated keys; both methods raise OSError."""

    def sizes(self, folder: str) -> Iterator[tuple[str, int]]:
        """Yield key and size of each object below `folder` ("" or ending in "/")."""
        ...

    def read(self, key: str) -> bytes: ...


class _DirectoryObjects:
    def __init__(self, path: str) -> None:
        self._root = Path(path).expanduser()
        self._root.stat()

    def sizes(self, folder: str) -> Iterator[tuple[str, int]]:
        def fail(error: OSError) -> None:
            if error.errno not in _ABSENT:
                raise error

        for parent, _, names in os.walk(self._root / folder, onerror=fail):
            for name in sorted(names):
                path = Path(parent, name)
                yield path.relative_to(self._root).as_posix(), path.stat().st_size

    def read(self, key: str) -> bytes:
        path = self._root / key
        if path.stat().st_size > OBJECT_BYTES_MAX:
            raise _too_large()
        return path.read_bytes()


class _RemoteObjects:
    def __init__(self, address: str, s3_endpoint: str) -> None:
        self._bucket = NamedBucket(address, s3_endpoint=s3_endpoint)
        prefix = self._bucket.prefix
        self._prefix = prefix and f"{prefix.rstrip('/')}/"

    def sizes(self, folder: str) -> Iterator[tuple[str, int]]:
        for each in self._bucket.objects(self._prefix + folder):
            yield each.key.removeprefix(self._prefix), each.size_bytes

    def read(self, key: str) -> bytes:
        data = self._bucket.start_of(self._prefix + key, OBJECT_BYTES_MAX + 1)
        if len(data) > OBJECT_BYTES_MAX:
            raise _too_large()
        return data


def _too_large() -> Unreadable:
    return Unreadable(f"it is larger than {OBJECT_BYTES_MAX >> 20} MiB")


def objects_of(source: str, *, s3_endpoint: str = "") -> LokiObjects:
    """Return the objects of a directory or of a bucket's prefix; raises OSError."""
    if source.startswith(SCHEMES):
        return _RemoteObjects(source, s3_endpoint)
    # If `source` is Loki's `path_prefix`, the objects are in its folder `chunks`.
    chunks = Path(source, "chunks").expanduser()
    return _DirectoryObjects(str(chunks) if (chunks / "index").is_dir() else source)


class ChunkReader:
    """Finds chunks under any key format, trying the last successful format first."""

    def __init__(self, objects: LokiObjects) -> None:
        self._objects = objects
        self._form = 0
        self._delimiters: dict[str, str] = {}

    def read(self, tenant: str, ref: ChunkRef) -> bytes:
        """Return the object; may be called on several threads.

        Raises: Unreadable if it is missing or damaged; OSError.
        """
        keys = keys_of(tenant, ref, self._delimiter_of(tenant))
        for form in dict.fromkeys([self._form, *range(len(keys))]):
            try:
                data = self._objects.read(keys[form])
            except OSError as error:
                if error.errno not in _ABSENT:
                    raise
                continue
            self._form = form
            if crc32c(data) != ref.checksum:
                raise Unreadable("it is damaged: its checksum is wrong")
            return data
        raise Unreadable("it is missing")

    def _delimiter_of(self, tenant: str) -> str:
        if tenant not in self._delimiters:
            keys = islice(self._objects.sizes(f"{tenant}/"), KEYS_SEARCHED_MAX)
            found = next(filter(None, (_KEY.fullmatch(key) for key, _ in keys)), None)
            self._delimiters[tenant] = found["delimiter"] if found else ":"
        return self._delimiters[tenant]


def keys_of(tenant: str, ref: ChunkRef, delimiter: str = ":") -> tuple[str, ...]:
    """Return the keys that a chunk may have; the first is Loki's current format."""
    stream = f"{tenant}/{ref.fingerprint:x}"
    last = f"{ref.from_ms:x}:{ref.through_ms:x}:{ref.checksum:x}"
    old = f"{stream}:{last}"
    keys = f"{stream}/{last}", f"{stream}/{_base64_of(last)}", old, _base64_of(old)
    return *keys, *(key.replace(":", delimiter) for key in keys[::2])


def chunk_of_key(key: str, size_bytes: int) -> tuple[str, ChunkRef] | None:
    """Return the tenant and the chunk, if the key is that of a chunk."""
    folder, slash, last = key.rpartition("/")
    for plain in (key, folder + slash + _text_of(last), _text_of(key)):
        if found := _KEY.fullmatch(plain):
            numbers = found.group("fingerprint", "first", "through", "checksum")
            fingerprint, first, through, crc = (int(n, 16) for n in numbers)
            return found["tenant"], ChunkRef(
                fingerprint, first, through, crc, size_bytes
            )
    return None


def _base64_of(text: str) -> str:
    return base64.b64encode(text.encode()).decode()


def _text_of(encoded: str) -> str:
    try:
        return base64.b64decode(encoded, validate=True).decode()
    except ValueError:
        return ""
