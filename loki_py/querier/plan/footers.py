"""The steps that open packs, and find the row groups in the scan's time range."""

from collections.abc import Iterator, Sequence
from contextlib import suppress
from dataclasses import replace
from typing import cast

from loki_py.chunks.pack.byte_ranges import Fetched, PackRead
from loki_py.chunks.pack.footer import PackFooter
from loki_py.errors import DataUnreadable
from loki_py.index.files import PackRef
from loki_py.querier.plan.pack_caches import CacheUse
from loki_py.querier.plan.pack_fragments import PackFragment, PackReader, read_now
from loki_py.querier.plan.step import Step, Tasks, Thread
from loki_py.querier.plan.tasks import ScanTask
from loki_py.scan.spec import ReadStats

PACKS_MAX = 32
"""A batch has as many packs as can be opened at once."""


def share_of_pack(task: ScanTask) -> float:
    pack = task.fragment
    return pack.weight / PACKS_MAX if isinstance(pack, PackFragment) else 0


class Footers(Step[PackFooter]):
    name = "footers"
    takes_leading = True

    def __init__(self) -> None:
        self._use = CacheUse()

    def takes(self, task: ScanTask) -> bool:
        return isinstance(task.fragment, PackFragment) and not task.fragment.footer

    def share_of(self, task: ScanTask) -> float:
        return share_of_pack(task)

    def must_read(self, tasks: Tasks) -> bool:
        """Return whether the cache lacks the footer of any task."""
        packs = (cast("PackFragment", task.fragment) for task in tasks)
        return not all(pack.reader.caches.packs.get(pack.ref.key) for pack in packs)

    def reads_of(self, tasks: Tasks) -> list[PackRead[PackFooter]]:
        packs = (cast("PackFragment", task.fragment) for task in tasks)
        return [self._read_of(pack.reader, pack.ref) for pack in packs]

    def apply(
        self, tasks: Tasks, found: Sequence[PackFooter], _: ReadStats
    ) -> Iterator[Tasks]:
        for task, footer in zip(tasks, found, strict=True):
            yield [task.of(replace(cast("PackFragment", task.fragment), footer=footer))]

    def opened(self, pack: PackFragment) -> PackFragment:
        """Open one pack on this thread. Raises: DataUnreadable, Unavailable."""
        read = self._read_of(pack.reader, pack.ref)
        return replace(pack, footer=read_now(pack.reader, pack.ref, read))

    def footers_of(
        self, reader: PackReader, refs: Sequence[PackRef], stats: ReadStats
    ) -> list[PackFooter | None]:
        """Open packs at once, outside a batch; None if one is damaged or gone.

        Raises: Unavailable.
        """
        reads = [self._read_of(reader, ref) for ref in refs]

        def footer_of(ref: PackRef, read: PackRead[PackFooter]) -> PackFooter | None:
            with suppress(DataUnreadable):
                return read_now(reader, ref, read)
            return None

        stats.packs_fetched += sum(len(read.ranges) for read in reads)
        stats.compressed_bytes += sum(read.size_bytes for read in reads)
        pool = reader.requests() if any(read.ranges for read in reads) else None
        return [*(pool.map if pool else map)(footer_of, refs, reads)]

    def _read_of(self, reader: PackReader, ref: PackRef) -> PackRead[PackFooter]:
        if cached := self._use.get(reader.caches.packs, ref.key):
            return PackRead((), lambda _: cached)
        tail = ref.object_bytes - ref.footer_bytes, ref.footer_bytes

        def decode(fetched: Fetched) -> PackFooter:
            data = fetched.slice(*tail)
            footer = PackFooter.decode(data, object_bytes=ref.object_bytes)
            footer.drop_chunks()
            self._use.put(reader.caches.packs, ref.key, footer)
            return footer

        return PackRead([tail], decode)


class TimeRange(Step[None]):
    """Turns the chunks of open packs into their row groups in the time range."""

    name = "time range"
    thread = Thread.COORDINATOR

    def takes(self, task: ScanTask) -> bool:
        return isinstance(task.fragment, PackFragment)

    def apply(self, tasks: Tasks, _: object, _stats: ReadStats) -> Iterator[Tasks]:
        for task in tasks:
            pack = cast("PackFragment", task.fragment)
            rows = pack.chunks().selection
            yield [task.of(pack.with_rows(rows))] if rows else []
