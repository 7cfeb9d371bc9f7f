"""An object store in memory."""

import threading
from collections.abc import Iterator
from pathlib import Path

import pyarrow as pa

from loki_py.errors import ObjectNotFound
from loki_py.storage.abc import check_key, check_prefix


class MemoryStore:
    """An `ObjectStore` whose objects live as long as the process."""

    has_slow_reads = True

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._objects: dict[str, bytes] = {}

    def put(self, key: str, source: bytes | Path) -> None:
        """Store the bytes, or the contents of the file."""
        check_key(key)
        data = source.read_bytes() if isinstance(source, Path) else source
        with self._lock:
            self._objects[key] = data

    def get(self, key: str) -> bytes:
        """Return the stored bytes, without copying."""
        check_key(key)
        try:
            return self._objects[key]
        except KeyError:
            raise ObjectNotFound(f"no object {key}") from None

    def open_input(self, key: str, tail_bytes: int = 0) -> pa.NativeFile:
        """Return a reader of the object in memory."""
        return pa.BufferReader(self.get(key))

    def list(self, prefix: str) -> Iterator[str]:
        """Yield the keys under the prefix; in reverse, since no order is promised."""
        check_prefix(prefix)
        with self._lock:
            keys = sorted(key for key in self._objects if key.startswith(prefix))
        yield from reversed(keys)

    def folders(self, prefix: str) -> Iterator[str]:
        """Yield a sorted snapshot of the folders directly under the prefix."""
        below = (key.removeprefix(prefix) for key in self.list(prefix))
        yield from sorted({key.partition("/")[0] for key in below if "/" in key})

    def delete(self, key: str) -> None:
        """Delete the object, if it exists."""
        check_key(key)
        with self._lock:
            self._objects.pop(key, None)

    def size(self, key: str) -> int:
        """Return the length of the object."""
        return len(self.get(key))
