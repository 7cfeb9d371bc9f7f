"""Fetch what one step needs for a batch of tasks, all at once."""

from collections.abc import Sequence
from concurrent.futures import Future

import pyarrow as pa

from loki_py.chunks.pack.byte_ranges import SparseFile
from loki_py.querier.plan.pack_fragments import as_requests, read_now
from loki_py.querier.plan.step import Step, Tasks

_NOTHING = SparseFile([])


class StepReads[T]:
    """The requests of a step. Those that will not wait are left to `decoded`.

    Attributes:
        requests: the others, once they have started.
        requests_count, size_bytes: of both kinds.
    """

    def __init__(self, step: Step[T], tasks: Tasks) -> None:
        self._packs = [task.pack for task in tasks]
        self._reads = [
            as_requests(pack.reader, read) if pack and read.ranges else read
            for pack, read in zip(self._packs, step.reads_of(tasks), strict=True)
        ]
        self._started: dict[int, Sequence[Future[pa.Buffer]]] = {}
        self.requests: list[Future[pa.Buffer]] = []
        self.requests_count = sum(len(read.ranges) for read in self._reads)
        self.size_bytes = sum(read.size_bytes for read in self._reads)

    def start(self) -> None:
        for at, (pack, read) in enumerate(zip(self._packs, self._reads, strict=True)):
            if pack and read.ranges and (pool := pack.reader.requests()):
                own = [pool.submit(pack.reader.read, pack.ref, *r) for r in read.ranges]
                self._started[at] = own
                self.requests += own

    def decoded(self) -> list[T]:
        """Return what each task's read has found, once all requests have ended.

        Raises: DataUnreadable, Unavailable.
        """
        found = []
        for at, (pack, read) in enumerate(zip(self._packs, self._reads, strict=True)):
            if pack is None:
                found.append(read.decode(_NOTHING))
            elif at not in self._started:
                found.append(read_now(pack.reader, pack.ref, read))
            else:
                with pack.reader.errors_of(pack.ref):
                    fetched = zip(read.ranges, self._started[at], strict=True)
                    buffers = [(start, each.result()) for (start, _), each in fetched]
                    found.append(read.decode(SparseFile(buffers)))
        return found
