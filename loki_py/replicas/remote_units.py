"""Units in another process, read by worker threads of this one.

The event loop does the calls, and the worker thread waits for the answer. Fetched rows
are kept for a while, up to a limit, because overlapping replicas are compared with
several others.

Every failure except an invalid query raises `InstanceLost`: other instances may hold
the same entries, so the query can be repeated without this one.
"""

import asyncio
from collections.abc import Iterator, Sequence
from concurrent.futures import CancelledError
from contextlib import contextmanager
from dataclasses import dataclass, field
from typing import Any, Protocol

import msgspec
import numpy as np

from loki_py.errors import CorruptData, LokiError, RequestRejected
from loki_py.logql.question import LeafQuestion
from loki_py.model.batch import EntryBatch, concat
from loki_py.model.components import InstanceLost, Selection
from loki_py.model.digests import KIND, Digests
from loki_py.model.labels import LabelSet
from loki_py.model.runs import StreamRuns
from loki_py.model.scan import ALL_METADATA, Columns, ReadStats, Skipped
from loki_py.model.shares import Share
from loki_py.model.units import ScanUnit, UnitGroup, projected
from loki_py.replicas.partials import (
    counts_of,
    decoded_partials,
    question_asked,
)
from loki_py.runtime.lru import Lru
from loki_py.wire import messages as wire
from loki_py.wire.label_cache import LabelCache
from loki_py.wire.messages import (
    decode_message,
)
from loki_py.wire.payloads import decode_batch, decode_selection

KEPT_BYTES_MAX = 32 << 20
"""Fetched bytes that are kept for the units of one selection."""

MAP_S_MAX = 600.0
"""The longest evaluation in another process, even if it keeps sending signs of life."""


GROUP_ROWS_MAX = 1_500_000
"""Rows that one call evaluates, so that a cancelled query does not go on for long."""


class Peer(Protocol):
    """Another process; its calls run on the loop, with deadlines."""

    instance_id: str

    async def fetch(self, method: str, asked: Any, payload: bytes = b"") -> list[bytes]:
        """Make a call; return all messages of its answer."""
        ...


@dataclass(slots=True, eq=False, weakref_slot=True)
class RemoteSelection:
    """A session in another process.

    Attributes:
        told: the peer's answer to the scan.
        wait_s_max: longest wait of a worker thread; longer than the deadline of calls.
        kept: fetched rows by unit and share, with their columns and cost.
    """

    peer: Peer
    tenant: str
    told: wire.SelectAnswered
    wait_s_max: float
    loop: asyncio.AbstractEventLoop = field(default_factory=asyncio.get_running_loop)
    kept: Lru[tuple[Columns, EntryBatch, ReadStats]] = field(
        default_factory=lambda: Lru(KEPT_BYTES_MAX)
    )

    def decode(self, payload: memoryview, labels: LabelCache) -> Selection:
        """Return the selection, whose units refer to this session.

        Raises: CorruptData.
        """
        told = self.told
        tables, runs, cells = decode_selection(told, payload, labels)
        units = [
            RemoteUnit(self, number, desc, tables[desc.table], runs[number])
            for number, desc in enumerate(told.units)
        ]
        return Selection(
            units,
            frozenset(told.packs_covered),
            told.chunks_matched,
            tuple(told.missing),
            streams=tables[0] if tables else (),
            cells=(lambda _: cells) if told.digests == KIND else None,
            skipped=counts_of(Skipped, told.skipped),
        )

    @contextmanager
    def fetched(
        self, method: str, share: Share | None, **fields: Any
    ) -> Iterator[list[bytes]]:
        """Call the peer on the loop, and give its answer to this thread to decode.

        Raises: InstanceLost, also if decoding fails; RequestRejected.
        """
        bits = b""
        if share is not None:
            fields["share"] = wire.ShareAsked(share.spans)
            bits = np.packbits(share.streams).tobytes()
        asked = wire.REQUESTS[method](self.tenant, self.told.session, **fields)
        wait_s = self.wait_s_max + (MAP_S_MAX if method == "Map" else 0)
        try:
            call = self.peer.fetch(method, asked, bits)
            yield asyncio.run_coroutine_threadsafe(call, self.loop).result(wait_s)
        except (InstanceLost, RequestRejected):
            raise
        except (LokiError, TimeoutError, CancelledError, RuntimeError) as error:
            why = str(error) or type(error).__name__
            raise InstanceLost(self.peer.instance_id, why) from error


@dataclass(frozen=True, slots=True)
class RemoteUnit(ScanUnit):
    """One unit of a selection, or only its rows in `share`."""

    selection: RemoteSelection
    number: int
    desc: wire.UnitTold
    streams: Sequence[LabelSet] = field()
    runs: StreamRuns = field()
    share: Share | None = None

    @property
    def min_ns(self) -> int:
        return self.desc.min_ns

    @property
    def max_ns(self) -> int:
        return self.desc.max_ns

    @property
    def rows_max(self) -> int:
        return self.desc.rows_max

    @property
    def origin(self) -> str:
        # Units of one share contain no duplicates: the other process removes them.
        name = "share" if self.share else self.desc.origin
        return f"{self.selection.peer.instance_id}/{name}"

    @property
    def digest_kind(self) -> str:
        return self.selection.told.digests

    @property
    def maps(self) -> bool:
        """Whether the other process can evaluate the unit."""
        return self.share is not None and self.selection.told.evaluates == wire.PLANS

    def shared(self, share: Share) -> "RemoteUnit | None":
        """Return a share of the unit; units of one share contain no entry twice."""
        desc, runs = self.desc, self.runs
        if not share.is_whole:
            runs = share.runs_of(runs)
            if not len(runs.stream):
                return None
            min_ns, max_ns = int(runs.min_ns.min()), int(runs.max_ns.max())
            desc = msgspec.structs.replace(desc, min_ns=min_ns, max_ns=max_ns)
        return RemoteUnit(self.selection, self.number, desc, self.streams, runs, share)

    def digests(self, stats: ReadStats) -> Digests:  # noqa: ARG002
        with self.selection.fetched("Digests", self.share, unit=self.number) as (data,):
            answer, payload = decode_message(data, wire.DigestsAnswered)
            if len(payload) != 16 * answer.rows:
                raise CorruptData(f"{answer.rows} digests have {len(payload)} bytes")
        keys, times = np.frombuffer(payload, np.uint64).reshape(2, answer.rows)
        return Digests(keys, times.view(np.int64))

    def read(self, columns: Columns, stats: ReadStats) -> EntryBatch:
        kept = self.selection.kept.get((self.number, self.share))
        if kept is None or not _covers(kept[0], columns):
            # If lines are read, comparing replicas will need the other columns too.
            kept = self._fetch(Columns() if columns.line else columns)
        _, batch, cost = kept
        stats.add(cost)
        return projected(batch, columns)

    def _fetch(self, columns: Columns) -> tuple[Columns, EntryBatch, ReadStats]:
        asked = {"unit": self.number, "columns": wire.ColumnsAsked.of(columns)}
        batches, cost = [], ReadStats()
        with self.selection.fetched("Read", self.share, **asked) as fetched:
            if not fetched:
                raise CorruptData("the answer for a unit has no message")
            for data in fetched:
                answer, payload = decode_message(data, wire.ReadAnswered)
                batches.append(decode_batch(payload, answer.batch, self.streams))
                cost.add(counts_of(ReadStats, answer.stats))
        kept = columns, concat(batches), cost
        self.selection.kept.put((self.number, self.share), kept, sum(map(len, fetched)))
        return kept

    def mapped(self, question: LeafQuestion, stats: ReadStats) -> Sequence[Any]:
        return RemoteGroup([self]).mapped(question, stats)


def _covers(held: Columns, wanted: Columns) -> bool:
    if wanted.line and not held.line:
        return False
    if held.metadata is ALL_METADATA:
        return True
    return wanted.metadata is not ALL_METADATA and wanted.metadata <= held.metadata


@dataclass(frozen=True, slots=True)
class RemoteGroup(UnitGroup[RemoteUnit]):
    """Units of one share of one selection, evaluated in one call."""

    @property
    def maps(self) -> bool:
        return True

    def read(self, columns: Columns, stats: ReadStats) -> EntryBatch:
        return concat([unit.read(columns, stats) for unit in self.units])

    def mapped(self, question: LeafQuestion, stats: ReadStats) -> Sequence[Any]:
        """Return the partial results of the rows, in the order of the units."""
        first, numbers = self.units[0], [unit.number for unit in self.units]
        asked = {"units": numbers, "question": question_asked(question)}
        with first.selection.fetched("Map", first.share, **asked) as fetched:
            return decoded_partials(fetched, first.streams, stats)


def grouped(units: Sequence[ScanUnit]) -> list[ScanUnit]:
    """Return the same rows in fewer units, if another process evaluates them.

    That process reads a group with several threads, and skips the rest of it once it
    has enough rows.
    """
    found: list[ScanUnit] = []
    apart: dict[tuple[int, Share | None], list[RemoteUnit]] = {}
    for unit in units:
        if isinstance(unit, RemoteUnit) and unit.maps:
            apart.setdefault((id(unit.selection), unit.share), []).append(unit)
        else:
            found.append(unit)
    for together in apart.values():
        rows = sum(unit.rows_max for unit in together)
        most = rows / max(-(-rows // GROUP_ROWS_MAX), 1)
        group: list[RemoteUnit] = []
        held = 0
        for unit in together:
            if group and held + unit.rows_max > most:
                found.append(RemoteGroup(group))
                group, held = [], 0
            group.append(unit)
            held += unit.rows_max
        found.append(RemoteGroup(group))
    return found
