"""A store that lets the status and the ingester learn from the reads of others."""

from collections import deque
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from functools import partial

from loki_py.errors import ObjectNotFound, Unavailable
from loki_py.storage.abc import ObjectInput, ObjectStore
from loki_py.storage.deferred import ForwardingStore

REPEATS_MAX = 200
"""How often the last failed read is repeated for the status."""

Observer = Callable[[str, Iterator[str]], Iterator[str]]


class WatchedStore(ForwardingStore):
    """An `ObjectStore` that remembers the last read that failed. Thread-safe.

    A gateway may break only some requests, such as long listings. A fixed probe would
    not notice that.

    Attributes:
        observe: gets the prefix and the keys of each listing, and passes the keys on.
    """

    def __init__(self, store: ObjectStore) -> None:
        self._store = store
        self._failed: Callable[[], object] | None = None
        self._repeats_left = 0
        self.observe: Observer = lambda _, keys: keys

    @property
    def has_slow_reads(self) -> bool:
        return self._store.has_slow_reads

    def chosen(self) -> ObjectStore:
        return self._store

    def get(self, key: str) -> bytes:
        # The object may be large, so only its end is read again.
        with self._remembering(partial(self._store.open_input, key)):
            return self._store.get(key)

    def open_input(self, key: str, tail_bytes: int = 0) -> ObjectInput:
        with self._remembering(partial(self._store.open_input, key)):
            return self._store.open_input(key, tail_bytes)

    def list(self, prefix: str) -> Iterator[str]:
        with self._remembering(lambda: deque(self._store.list(prefix), maxlen=0)):
            yield from self.observe(prefix, self._store.list(prefix))

    def folders(self, prefix: str) -> Iterator[str]:
        with self._remembering(lambda: deque(self._store.folders(prefix), maxlen=0)):
            yield from self._store.folders(prefix)

    def repeat_failed_read(self) -> None:
        """Raise Unavailable if the last read that failed still fails. Blocking."""
        if (read := self._failed) is None or self._repeats_left <= 0:
            return
        self._repeats_left -= 1
        with suppress(ObjectNotFound):
            read()
        if self._failed is read:
            self._failed = None

    @contextmanager
    def _remembering(self, read: Callable[[], object]) -> Iterator[None]:
        try:
            yield
        except Unavailable:
            self._failed = read
            self._repeats_left = REPEATS_MAX
            raise
