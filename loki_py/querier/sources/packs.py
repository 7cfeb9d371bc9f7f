"""Flushed data: list packs through the index, and fetch from them.

Owns the request threads; `close` waits for running requests.
"""

import asyncio
from collections.abc import Callable, Iterator, Mapping, Sequence
from concurrent.futures import Executor
from contextlib import contextmanager
from dataclasses import dataclass, field
from functools import partial

import pyarrow as pa

from loki_py.base.runtime.clock import Clock
from loki_py.base.runtime.scheduler import TENANTS_AT_ONCE, FairThreadPool
from loki_py.base.runtime.threads import ThreadPool
from loki_py.errors import CorruptData, DataUnreadable, ObjectNotFound, PackGone
from loki_py.index.chunk_table import ChunkSelection
from loki_py.index.files import PackRef
from loki_py.model.losses import Span
from loki_py.model.matchers import Conditions
from loki_py.model.stream_list import StreamList
from loki_py.querier.plan.pack_caches import PackCaches
from loki_py.querier.plan.pack_fragments import PackFragment, PackScan
from loki_py.querier.sources.index import INDEX_REFRESH_NS, StoreIndex
from loki_py.scan.spec import NOTHING_SKIPPED, Scan, Skipped
from loki_py.scan.versions import PackSpans, spans_from
from loki_py.storage.abc import ObjectStore
from loki_py.storage.fetch import REQUESTS_MAX
from loki_py.storage.ledger import Ledger
from loki_py.storage.packs import reader_of_pack

INLINE_CHUNKS_MAX = 10_000
"""A table with up to this many chunks is searched on the event loop, because handing
the search to a thread would cost more."""

OPEN_PACK_BYTES = 128 << 10
"""The memory of an open object, which holds its tail."""


@dataclass(frozen=True, slots=True)
class StoreSelection:
    """The flushed data for a scan.

    Attributes:
        chunks_matched, line_bytes, streams_matched: totals of the matching chunks.
        missing: descriptions of data that could not be read.
        skipped: the numbers of chunks that were left out, by reason.
        spans: if the scan asks for changes, those of all packs in that range or later.
        lost: the vanished packs in the range that were not to be skipped.
    """

    fragments: Sequence[PackFragment]
    chunks_matched: int = 0
    line_bytes: int = 0
    streams_matched: int = 0
    missing: tuple[str, ...] = ()
    skipped: Skipped = NOTHING_SKIPPED
    spans: PackSpans | None = None
    lost: Mapping[str, Span] = field(default_factory=dict)


class StoreReader:
    """Reads flushed data; a `plan.pack_fragments.PackReader`.

    Args:
        refresh_ns, ahead_ns, ledger: see `StoreIndex`.
    """

    def __init__(
        self,
        store: ObjectStore,
        clock: Clock,
        *,
        refresh_ns: int = INDEX_REFRESH_NS,
        ahead_ns: Callable[[str], int] = lambda _: 0,
        caches: PackCaches | None = None,
        ledger: Ledger | None = None,
    ) -> None:
        self.caches = caches or PackCaches()
        self._store = store
        self._index_pool = ThreadPool(REQUESTS_MAX, "index")
        self._requests = FairThreadPool(
            REQUESTS_MAX * TENANTS_AT_ONCE, each_max=REQUESTS_MAX, name="request"
        )
        self.index = StoreIndex(
            store,
            clock,
            self._index_pool,
            refresh_ns=refresh_ns,
            ahead_ns=ahead_ns,
            ledger=ledger,
        )

    async def select(
        self, tenant: str, scan: Scan, *, skip: frozenset[str] = frozenset()
    ) -> StoreSelection:
        """Return the packs that match the scan, without fetching from them.

        Args:
            skip: packs whose entries another source returns.

        Raises: Unavailable if the index cannot be listed.
        """
        first_ns = (scan.since or scan).start_ns
        index = await self.index.get(tenant, first_ns)

        def select() -> StoreSelection:
            times = {"start_ns": scan.start_ns, "end_ns": scan.end_ns}
            found = index.table.select(scan.matchers, skip=skip, **times)
            lost = index.lost_in(first_ns, scan.end_ns)
            return StoreSelection(
                PackFragment.all_of(PackScan(self, found, scan.start_ns, scan.end_ns)),
                len(found),
                found.line_bytes,
                len(found.streams),
                index.missing,
                Skipped(found.outside_time, found.other_streams, found.held),
                spans_from(found.all_spans, scan.since.start_ns)
                if scan.since
                else None,
                {key: span for key, span in lost.items() if key not in skip},
            )

        is_small = len(index.table) <= INLINE_CHUNKS_MAX
        return select() if is_small else await asyncio.to_thread(select)

    async def series(
        self, tenant: str, matchers: Conditions, *, start_ns: int, end_ns: int
    ) -> StreamList:
        """Return the label sets of matching streams with chunks in [start, end).

        Raises: DataUnreadable, Unavailable.
        """
        select = await self._selector(tenant, matchers, start_ns, end_ns)
        return await asyncio.to_thread(lambda: select().streams)

    async def labels(
        self,
        tenant: str,
        matchers: Conditions,
        *,
        name: str | None,
        start_ns: int,
        end_ns: int,
    ) -> Sequence[str]:
        """Return the sorted label names of matching streams, or one label's values.

        Raises: DataUnreadable, Unavailable.
        """
        select = await self._selector(tenant, matchers, start_ns, end_ns)
        return await asyncio.to_thread(lambda: select().streams.listed(name))

    def close(self) -> None:
        self._index_pool.shutdown(wait=True)
        self._requests.close()

    def requests(self) -> Executor | None:
        return self._requests.of() if self._store.has_slow_reads else None

    def read(self, ref: PackRef, offset: int, length: int, /) -> pa.Buffer:
        """The first read of a pack is usually that of its footer, and opens it."""
        if (read := self.caches.objects.get(ref.key)) is None:
            read = reader_of_pack(self._store, ref)
            self.caches.objects.put(ref.key, read, OPEN_PACK_BYTES)
        return read(offset, length)

    @contextmanager
    def errors_of(self, ref: PackRef, /) -> Iterator[None]:
        repair = "`loki-py verify` names the repair"
        try:
            yield
        except CorruptData as error:
            problem = error.problem_of(f"pack {ref.key}")
            raise DataUnreadable(f"{problem}; {repair}") from error
        except ObjectNotFound as error:
            raise PackGone(f"pack {ref.key} is gone; {repair}") from error

    async def _selector(
        self, tenant: str, matchers: Conditions, start_ns: int, end_ns: int
    ) -> Callable[[], ChunkSelection]:
        index = await self.index.get(tenant, start_ns)
        for problem in index.missing:
            raise DataUnreadable(problem)
        return partial(index.table.select, matchers, start_ns=start_ns, end_ns=end_ns)
