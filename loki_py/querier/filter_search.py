"""Search the content filters of packs, of many at once if the store is far away."""

import threading
import time
from collections.abc import Callable, Sequence
from concurrent.futures import Executor, Future
from itertools import islice

import numpy as np

from loki_py.chunks.bloom_filters import BloomQuery, Mask, bloom_read
from loki_py.chunks.pack_reader import Pack
from loki_py.chunks.pack_selection import PackSelection
from loki_py.index.files import PackRef
from loki_py.model.scan import ReadStats
from loki_py.querier.pack_units import OpenPack

FAR_NS = 10_000_000
"""If one pack takes longer than this, the next ones are searched in parallel. For local
files that would cost more than it saves."""

PACKS_AT_ONCE = 8
"""Packs that one search looks at ahead of their turn."""


class FilterSearch:
    """What one scan finds in the filters of packs; see `pack_units.PackSearch`.

    Args:
        packs: in the order in which they will be wanted.
        open_pack: fetches their footers.
        pool: threads that may wait for the store.
    """

    def __init__(
        self,
        query: BloomQuery,
        packs: Sequence[PackRef],
        open_pack: OpenPack,
        selection_of: Callable[[PackRef, Pack], PackSelection],
        pool: Executor,
    ) -> None:
        self._query = query
        self._open_pack = open_pack
        self._selection_of = selection_of
        self._pool = pool
        self._lock = threading.Lock()
        self._next = iter(packs)
        self._found: dict[str, Future[tuple[Mask | None, ReadStats]]] = {}
        self._is_far = False
        self._ahead = 0

    def groups(self, ref: PackRef, stats: ReadStats) -> Mask | None:
        """Return which row groups may have lines of interest; None if not known."""
        with self._lock:
            is_new = ref.key not in self._found
            found = self._found.setdefault(ref.key, Future())
            if self._is_far:
                self._look_ahead()
        if is_new:
            began_ns = time.monotonic_ns()
            self._look(ref, found)
            self._is_far |= time.monotonic_ns() - began_ns > FAR_NS
        groups, cost = found.result()
        stats.add(cost)
        return groups

    def _look_ahead(self) -> None:
        """Begin with the packs that are wanted next; the lock is held."""
        for ref in islice(self._next, PACKS_AT_ONCE - self._ahead):
            if ref.key not in self._found:
                found = self._found[ref.key] = Future()
                self._ahead += 1
                self._pool.submit(self._look_on_thread, ref, found)

    def _look_on_thread(
        self, ref: PackRef, found: "Future[tuple[Mask | None, ReadStats]]"
    ) -> None:
        self._look(ref, found)
        with self._lock:
            self._ahead -= 1

    def _look(
        self, ref: PackRef, found: "Future[tuple[Mask | None, ReadStats]]"
    ) -> None:
        stats = ReadStats()
        try:
            pack = self._open_pack(ref, stats)
            selection = self._selection_of(ref, pack)
            found_groups = pack.run(bloom_read(selection, self._query)).row_groups
            groups = np.zeros(len(pack.footer.row_groups), np.bool_)
            groups[found_groups] = True
        except BaseException as error:  # noqa: BLE001  the waiter gets it
            found.set_exception(error)
        else:
            found.set_result((groups, stats))
