"""Object stores that pass their calls on, such as to one chosen at first use."""

import threading
from abc import ABC, abstractmethod
from collections.abc import Callable, Iterator
from pathlib import Path

from loki_py.base.runtime.turns import waiting
from loki_py.storage.abc import ObjectInput, ObjectStore


class ForwardingStore(ABC):
    """Passes every call of an `ObjectStore` to the store that `chosen` returns."""

    @abstractmethod
    def chosen(self) -> ObjectStore: ...

    def put(self, key: str, source: bytes | Path) -> None:
        self.chosen().put(key, source)

    def get(self, key: str) -> bytes:
        return self.chosen().get(key)

    def open_input(self, key: str, tail_bytes: int = 0) -> ObjectInput:
        return self.chosen().open_input(key, tail_bytes)

    def size(self, key: str) -> int:
        return self.chosen().size(key)

    def list(self, prefix: str) -> Iterator[str]:
        return self.chosen().list(prefix)

    def folders(self, prefix: str) -> Iterator[str]:
        return self.chosen().folders(prefix)

    def delete(self, key: str) -> None:
        self.chosen().delete(key)


class DeferredStore(ForwardingStore):
    """An `ObjectStore` that passes every call to the store that `choose` returns.

    Args:
        choose: may block. If it raises Unavailable, the next operation calls it again.
    """

    def __init__(self, choose: Callable[[], ObjectStore]) -> None:
        self._choose = choose
        self._chosen: ObjectStore | None = None
        self._lock = threading.Lock()

    def chosen(self) -> ObjectStore:
        if self._chosen is None:
            # Not under the lock: callers would wait for each other's timeouts.
            found = self._choose()
            with self._lock:
                self._chosen = self._chosen or found
        return self._chosen

    @property
    def has_slow_reads(self) -> bool:
        return self._chosen is None or self._chosen.has_slow_reads


class WaitedStore(ForwardingStore):
    """An `ObjectStore` that lets other jobs compute during a request; see `turns`."""

    def __init__(self, store: ObjectStore) -> None:
        self._store = store

    def chosen(self) -> ObjectStore:
        return self._store

    @property
    def has_slow_reads(self) -> bool:
        return self._store.has_slow_reads

    put = waiting()(ForwardingStore.put)
    get = waiting()(ForwardingStore.get)
    open_input = waiting()(ForwardingStore.open_input)
    size = waiting()(ForwardingStore.size)
    delete = waiting()(ForwardingStore.delete)

    def list(self, prefix: str) -> Iterator[str]:
        with waiting():
            return iter([*self._store.list(prefix)])
