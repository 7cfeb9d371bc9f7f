"""Hand small chunks to other ingesters instead of uploading them.

A chunk here is an ingester's unflushed entries of one stream. An ingester that leaves
permanently would upload them as one small pack per tenant. Instead it pushes small
chunks to the next owners of their streams, as a distributor does. A chunk is handed
over when a quorum of owners has it on disk; all other chunks are uploaded. Owners that
already had the entries store them twice, and queries deduplicate them.
"""

import asyncio
from collections.abc import Iterator, Sequence
from dataclasses import dataclass

import numpy as np

from loki_py.base.runtime.clock import new_ulid
from loki_py.base.runtime.logs import logger_of
from loki_py.cluster.protocols import EntrySink
from loki_py.errors import LokiError, Unavailable
from loki_py.ingester.blocks.flush_records import DUPLICATES_UNCOUNTED, FlushRecord
from loki_py.ingester.blocks.store import LocalFile
from loki_py.ingester.head.fragments import FIRST_NS, LAST_NS
from loki_py.ingester.metrics import TransferCounters
from loki_py.model.batch import EntryBatch
from loki_py.model.group_batch import GroupBatch, PushKind
from loki_py.model.labels import LabelSet
from loki_py.scan.spec import Columns

_log = logger_of("ingester")


@dataclass(frozen=True, slots=True)
class Successors:
    """The next owners of a leaving ingester's streams.

    Attributes:
        sink: stores a batch with a quorum of the owners of each stream.
        chunk_bytes_max: a chunk with more line bytes is uploaded.
    """

    sink: EntrySink
    sent: TransferCounters
    chunk_bytes_max: int


async def handed_over(
    tenant: str, files: Sequence[LocalFile], successors: Successors
) -> frozenset[LabelSet]:
    """Push small chunks to their next owners; return the streams fully handed over."""
    wanted = small_chunks(tenant, files, bytes_max=successors.chunk_bytes_max)
    left = set(wanted)
    batches = batches_of(tenant, files, wanted)
    try:
        while left and (batch := await asyncio.to_thread(next, batches, None)):
            # A stream that was refused once is uploaded in full instead.
            is_left = np.array([s in left for s in batch.streams], np.bool_)
            group = GroupBatch.of_tenant(tenant, batch, PushKind.HANDOVER)
            group, _ = group.filter(is_left[batch.stream])
            if not group.tenants:
                continue
            rejected = (await successors.sink.push(group)).rejected
            for error in rejected.values():
                if isinstance(error, Unavailable):
                    raise error  # each further batch might wait for a timeout
            successors.sent.note(group.rows.entries(), rejected)
            left.difference_update(group.rows.streams[n] for n in rejected)
    except LokiError as error:
        _log.warning("handover failed", tenant=tenant, reason=str(error))
        return frozenset()
    if wanted:
        _log.info(
            "handed over", tenant=tenant, chunks=len(left), refused=len(wanted - left)
        )
    return frozenset(left)


def small_chunks(
    tenant: str, files: Sequence[LocalFile], *, bytes_max: int
) -> frozenset[LabelSet]:
    """Return the streams whose lines total at most about `bytes_max` over all files."""
    sizes: dict[LabelSet, float] = {}
    for local in files:
        found = local.file.stream_bytes(tenant, with_metadata=False).tolist()
        for labels, size in zip(local.file.streams(tenant), found, strict=True):
            sizes[labels] = sizes.get(labels, 0) + size
    return frozenset(labels for labels, size in sizes.items() if size <= bytes_max)


def streams_of(tenant: str, files: Sequence[LocalFile]) -> frozenset[LabelSet]:
    """Return all streams of a tenant in the files."""
    return frozenset(s for local in files for s in local.file.streams(tenant))


def batches_of(
    tenant: str, files: Sequence[LocalFile], wanted: frozenset[LabelSet]
) -> Iterator[EntryBatch]:
    """Yield all entries of some streams in the files, a block at a time. Blocking.

    Raises: CorruptData.
    """
    for local in files:
        is_wanted = np.array(
            [s in wanted for s in local.file.streams(tenant)], np.bool_
        )
        parts = local.file.select(tenant, is_wanted, start_ns=FIRST_NS, end_ns=LAST_NS)
        for part in parts:
            batch = local.file.read(part, Columns())
            if len(batch):
                yield batch


def record_of(tenant: str, files: Sequence[LocalFile], now_ns: int) -> FlushRecord:
    """Return the record for a complete handover: a flush that wrote no pack."""
    return FlushRecord(
        ulid=new_ulid(now_ns),
        tenant=tenant,
        files=tuple(local.file.id for local in files),
        packs=(),
        flushed_ns=now_ns,
        duplicates=DUPLICATES_UNCOUNTED,
        tenants_counts=tuple(len(local.file.tenants) for local in files),
    )
