"""Seal generations and cut them into block files, one after the other.

Owns one task. A cut that fails because of the disk, usually a full one, is repeated
until it succeeds. Until then its entries stay in memory and in the WAL. Once SEALED_MAX
generations are waiting, `room` makes pushes wait, and then refuses them.
"""

import asyncio
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from functools import partial

import numpy as np
import numpy.typing as npt

from loki_py.base.encoding.checksum import Buffer
from loki_py.base.encoding.string_views import as_views
from loki_py.base.runtime.checkpoints import checkpoint
from loki_py.base.runtime.clock import new_ulid
from loki_py.base.runtime.logs import logger_of
from loki_py.base.runtime.scheduler import SCHEDULER, BackgroundJob
from loki_py.base.runtime.tasks import stepwise, supervise, unrecoverable
from loki_py.chunks.block.format import BlockFileHeader
from loki_py.chunks.block.writer import encode_block_file
from loki_py.chunks.pack.order import pack_order_of
from loki_py.chunks.sorting import sort_and_deduplicate
from loki_py.errors import CorruptData, Overloaded
from loki_py.ingester.blocks.store import BlockStore, LocalFile, TenantPart
from loki_py.ingester.head.fragments import SelectedStreams, all_of
from loki_py.ingester.head.generation import SEALED_MAX, Generation, IngesterState
from loki_py.ingester.head.head import Staged
from loki_py.ingester.head.rows import HeadRows
from loki_py.ingester.head.stream_table import Refs, TenantStreams
from loki_py.ingester.metrics import IngesterMetrics
from loki_py.ingester.wal.log import Log
from loki_py.model.batch import EntryBatch, concat


@dataclass(frozen=True, slots=True)
class HeadSnapshot:
    """An immutable snapshot of a sealed head and its streams.

    Attributes:
        fingerprints: the fingerprints of the streams in `wanted`.
    """

    tenant: str
    wanted: SelectedStreams
    held: HeadRows
    fingerprints: npt.NDArray[np.uint64]


@dataclass(slots=True)
class CutResult:
    """How many entries a cut wrote, and how many it dropped.

    Attributes:
        duplicates: entries dropped as duplicates.
        entries: entries written.
    """

    duplicates: int = 0
    entries: int = 0


def snapshots_of(
    generation: Generation,
    tables: dict[str, TenantStreams],
    copies: Mapping[str, EntryBatch],
) -> Iterator[HeadSnapshot]:
    """Yield snapshots of a sealed generation's heads, sorted by tenant.

    Called on the thread that changes the tables, so that the cut can run concurrently.

    Args:
        copies: the staged rows of some tenants; see `Head.index_staged`.
    """
    for tenant, head in sorted(generation.heads.items()):
        head.index_staged(copies.get(tenant))
        if len(refs := head.refs()):
            wanted = all_of(refs, tables[tenant])
            fingerprints = tables[tenant].fingerprints[wanted.refs]
            yield HeadSnapshot(tenant, wanted, head.held(merged=False), fingerprints)


def _copies_of(staged: Mapping[str, Staged]) -> dict[str, EntryBatch]:
    copies = {}
    for tenant, own in staged.items():
        checkpoint()
        if own.ranges:
            copies[tenant] = own.copied()
    return copies


def encode_generation(
    header: BlockFileHeader,
    snapshots: Sequence[HeadSnapshot],
    result: CutResult,
    *,
    block_bytes: int,
) -> Iterator[Buffer]:
    """Yield the buffers of the generation's block file, and fill in `result`."""

    def batches() -> Iterator[tuple[str, EntryBatch]]:
        for snapshot in snapshots:
            whole = _all_rows_as_views(snapshot)
            ranks, _ = pack_order_of(whole.streams, snapshot.fingerprints)
            batch, dropped = sort_and_deduplicate(whole, ranks=ranks)
            del whole
            result.duplicates += dropped
            result.entries += len(batch)
            yield snapshot.tenant, batch

    yield from encode_block_file(header, batches(), block_bytes=block_bytes)


def _all_rows_as_views(snapshot: HeadSnapshot) -> EntryBatch:
    """Return a head's rows with lines as string views, so sorting copies no text."""
    batches = snapshot.held.after(0)
    whole = concat([replace(each, line=as_views(each.line)) for each in batches])
    stream = snapshot.wanted.local_of_ref.view(np.uint32).take(whole.stream)
    return replace(whole, streams=snapshot.wanted.streams, stream=stream)


ROOM_WAIT_SECONDS_MAX = 10.0
"""How long a push waits for a cut before it is refused."""

RETRY_SECONDS = 1.0

INDEXED_AT_ONCE_MAX = 64
"""A cut lets the event loop run after it has indexed or replaced this many heads."""

URGENT_RATIO = 0.25
"""A cut goes before queries once the open generation has this share of the sealed
one's size."""

log = logger_of("ingester")


class Cutter:
    """Moves entries from heads to block files. Called on the event loop."""

    def __init__(
        self,
        state: IngesterState,
        wal: Log,
        blocks: BlockStore,
        metrics: IngesterMetrics,
        *,
        instance_id: str,
        block_bytes: int,
    ) -> None:
        self._state = state
        self._wal = wal
        self._blocks = blocks
        self._metrics = metrics
        self._instance_id = instance_id
        self._block_bytes = block_bytes
        self._sealed = asyncio.Event()
        self._freed = asyncio.Event()
        self._task: asyncio.Task[None] | None = None
        self._stopping = False
        self.last_error = ""

    def start(self) -> None:
        """Start cutting sealed generations, including any from the WAL replay."""
        self._task = supervise(self._run, "ingester-cutter", is_essential=True)

    async def stop(self) -> None:
        """Try once more to cut sealed generations, then stop.

        Entries that could not be cut stay in the WAL.
        """
        assert self._task is not None
        self._stopping = True
        self._sealed.set()
        await self._task
        if self._state.sealed:
            log.warning("entries stay in the WAL", reason=self.last_error)

    def seal(self) -> int:
        """Seal the open generation, unless it is empty.

        Returns the number of the generation that is open afterwards.
        """
        generation = self._state.open
        if generation.created_ns:
            generation.segments += self._wal.rotate()
            self._state.sealed.append(generation)
            self._state.open = Generation(generation.number + 1)
            self._sealed.set()
        return self._state.open.number

    async def delete_cut_segments(self) -> None:
        """Delete the WAL segments whose entries are in block files. Raises: OSError."""
        await asyncio.to_thread(self._wal.delete_released)

    async def room(self) -> None:
        """Return once fewer than SEALED_MAX generations wait to be cut.

        Raises: Overloaded after ROOM_WAIT_SECONDS_MAX.
        """
        if len(self._state.sealed) < SEALED_MAX:
            return
        await self._wait(lambda: len(self._state.sealed) < SEALED_MAX)

    async def drained(self) -> None:
        """Return once all generations that are sealed now have been cut.

        Raises: Overloaded after ROOM_WAIT_SECONDS_MAX.
        """
        last = self._state.open.number
        await self._wait(lambda: all(g.number >= last for g in self._state.sealed))

    async def _wait(self, is_done: Callable[[], bool]) -> None:
        try:
            async with asyncio.timeout(ROOM_WAIT_SECONDS_MAX):
                while not is_done():
                    await self._freed.wait()
        except TimeoutError:
            raise Overloaded(
                f"{len(self._state.sealed)} sealed generations of "
                f"{self._state.head_bytes} bytes wait for the local disk; limit is "
                f"{SEALED_MAX}: {self.last_error or 'it is slow'}"
            ) from None

    async def _run(self) -> None:
        """Cut sealed generations until stopped; a cut in progress is completed."""
        while True:
            self._sealed.clear()
            while (self._state.sealed or self.last_error) and await self._try_cut():
                pass
            if self._stopping:
                return
            await self._sealed.wait()

    async def _try_cut(self) -> bool:
        """Cut the oldest sealed generation, if any, and delete what the WAL can spare.

        Returns whether to continue at once.
        """
        try:
            if self._state.sealed:
                is_urgent = partial(self._is_urgent, self._state.sealed[0])
                with SCHEDULER.preferring(is_urgent):
                    await self._cut(self._state.sealed[0], BackgroundJob(is_urgent))
            await self.delete_cut_segments()
        except Exception as error:
            self._metrics.cut_failures.inc()
            if not isinstance(error, OSError):
                self.last_error = "a cut failed unexpectedly; see the log"
                raise
            self.last_error = str(error)
            log.warning("cut failed, will retry", reason=str(error))
            if not self._stopping:
                await asyncio.sleep(RETRY_SECONDS)
            return not self._stopping
        self.last_error = ""
        return True

    async def _cut(self, generation: Generation, background: BackgroundJob) -> None:
        staged = {tenant: head.staged() for tenant, head in generation.heads.items()}
        copies = await asyncio.to_thread(background.run, _copies_of, staged)
        del staged  # it keeps the groups of the pushes in memory
        heads = snapshots_of(generation, self._state.tables, copies)
        snapshots = [each async for each in stepwise(heads, INDEXED_AT_ONCE_MAX)]
        result = CutResult()
        local = await asyncio.to_thread(
            background.run, self._write, generation, snapshots, result
        )
        with unrecoverable():
            steps = self._completion(generation, local, result)
            async for _ in stepwise(steps, INDEXED_AT_ONCE_MAX):
                pass
        self._freed.set()
        self._freed = asyncio.Event()
        # Freeing the memory of thousands of heads takes time too.
        async for tenant in stepwise([*generation.heads]):
            del generation.heads[tenant]
            copies.pop(tenant, None)
            del snapshots[-1:]

    def _is_urgent(self, generation: Generation) -> bool:
        """Return whether pushes wait for a cut, or soon will; for any thread."""
        is_filling = self._state.open.bytes >= URGENT_RATIO * generation.bytes
        return is_filling or len(self._state.sealed) > 1

    def open_replayed(self, generation: Generation) -> None:
        """Make the last generation of the WAL replay the open generation.

        An empty generation might never be cut. Its WAL segments are therefore released
        now, or together with the last sealed generation.
        """
        self._state.open = generation
        if generation.created_ns:
            return
        self._state.open = Generation(generation.number)
        segments = [*generation.segments, *generation.partial_segments]
        if self._state.sealed:  # a segment may have begun in a sealed generation
            self._state.sealed[-1].partial_segments += segments
        else:
            self._wal.release(segments)

    def seal_replayed(self, generation: Generation) -> Generation:
        """Seal a generation that a replay has filled; return the next generation.

        If too many generations are waiting, the oldest is cut at once. Blocking; only
        called before `start`, when nothing else runs. Raises: OSError.
        """
        sealed = self._state.sealed
        if len(sealed) >= SEALED_MAX:
            snapshots = [*snapshots_of(sealed[0], self._state.tables, {})]
            result = CutResult()
            local = self._write(sealed[0], snapshots, result)
            for _ in self._completion(sealed[0], local, result):
                pass
        sealed.append(generation)
        return Generation(generation.number + 1)

    def _completion(
        self, generation: Generation, local: LocalFile, result: CutResult
    ) -> Iterator[None]:
        """Replace the generation's heads by the block file; yield after each tenant.

        Queries read the heads until the last step, and the file from then on.
        """
        for tenant in local.file.tenants:
            _add_part(local, tenant, self._blocks, self._state, is_recovered=False)
            yield
        for tenant, head in generation.heads.items():
            self._state.tables[tenant].use_counts[head.refs()] -= 1
            yield
        _add_file(local, self._blocks)
        self._state.sealed.remove(generation)
        self._wal.release([*generation.segments, *generation.partial_segments])
        self._metrics.cuts.inc()
        self._metrics.duplicates.inc(result.duplicates)

    def _write(
        self, generation: Generation, snapshots: list[HeadSnapshot], result: CutResult
    ) -> LocalFile:
        """Write one block file. Blocking; for pool threads. Raises: OSError."""
        segments = [*generation.segments, *generation.partial_segments]
        generation.file_id = generation.file_id or new_ulid(generation.created_ns)
        header = BlockFileHeader(
            self._instance_id,
            generation.number,
            segment_max=max((ref.number for ref in segments), default=0),
            file_id=generation.file_id,
            segments=tuple(generation.segments),
        )
        return self._blocks.write(
            header,
            encode_generation(header, snapshots, result, block_bytes=self._block_bytes),
        )


def register(local: LocalFile, blocks: BlockStore, state: IngesterState) -> None:
    """Add a block file of an earlier process to the store, and its streams."""
    for tenant in local.file.tenants:
        _add_part(local, tenant, blocks, state, is_recovered=True)
    _add_file(local, blocks)


def _add_file(local: LocalFile, blocks: BlockStore) -> None:
    blocks.files[local.generation] = local
    local.release_pages()  # queries map the pages that they need


def _add_part(
    local: LocalFile,
    tenant: str,
    blocks: BlockStore,
    state: IngesterState,
    *,
    is_recovered: bool,
) -> None:
    """Add a tenant's streams in a block file to its table.

    Args:
        is_recovered: whether an earlier process wrote the file. If not, the table
            already has the time bounds of the file's entries.
    """
    table = state.table_of(tenant)
    refs = _refs_of(local, tenant, blocks, table)
    runs = local.file.stream_runs(tenant)
    if is_recovered:
        table.note_times(refs[runs.stream], runs.min_ns, runs.max_ns)
        slots = table.slot[refs]
        np.maximum.at(state.slots.window_end_ns, slots[runs.stream], runs.max_ns)
        state.slots.appended_ns[slots] = local.created_ns
        appended_ns = state.appended_ns.get(tenant, 0)
        state.appended_ns[tenant] = max(appended_ns, local.created_ns)
    table.use_counts[refs] += 1
    extent = local.file.extent(tenant)
    local.parts[tenant] = TenantPart(
        refs,
        extent.line_bytes,
        extent.min_ns,
        extent.max_ns,
        chunks=len(runs.stream),
    )


def _refs_of(
    local: LocalFile, tenant: str, blocks: BlockStore, table: TenantStreams
) -> Refs:
    """Return the refs of a file's streams; make the file reuse existing label sets.

    A file usually has the same streams as the previous file; the two files then share
    one array of refs.
    """
    newest_first = reversed(blocks.files.values())
    previous = next((each for each in newest_first if tenant in each.parts), None)
    if previous is not None and _has_same_streams(local, previous, tenant):
        local.file.share_streams(tenant, previous.file.streams(tenant))
        return previous.parts[tenant].refs
    refs = table.refs_of(local.file.labels(tenant), now_ns=local.created_ns)
    local.file.share_streams(tenant, table.labels_of(refs))
    return refs


def _has_same_streams(local: LocalFile, previous: LocalFile, tenant: str) -> bool:
    try:
        return local.file.has_streams_of(previous.file, tenant)
    except CorruptData:
        return False  # the previous file is damaged; its readers will notice
    finally:
        previous.release_pages()
