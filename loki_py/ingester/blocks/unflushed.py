"""Find out from an ingester's files what is flushed, and what is not. Blocking.

It only reads, so the ingester may be running. Files that vanish meanwhile, or are
damaged, are skipped.
"""

from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

import pyarrow as pa

from loki_py.base.encoding.framing import ValidFrame
from loki_py.errors import CorruptData
from loki_py.ingester.blocks.flush_records import FlushRecord, decode_record
from loki_py.ingester.blocks.store import (
    BLOCKS_SUFFIX,
    FLUSHED_SUFFIX,
    HotFlush,
    LocalFile,
    open_file,
)
from loki_py.ingester.wal.records import RecordKind
from loki_py.ingester.wal.segment import decode, iter_records_or_damage
from loki_py.ingester.wal.segment_file import SEGMENT_SUFFIX
from loki_py.model.group_batch import GroupBatch


def unflushed_tenants(wal: Path, blocks: Path) -> set[str]:
    """Return the tenants; the folders need not exist. Raises: OSError."""
    tenants = set[str]()
    # The files are read in the order in which entries pass through them.
    for path in wal.glob(f"*{SEGMENT_SUFFIX}"):
        with suppress(FileNotFoundError, CorruptData):
            for frame in iter_records_or_damage(pa.py_buffer(path.read_bytes())):
                if isinstance(frame, ValidFrame) and frame.kind != RecordKind.ENTRIES:
                    found = decode(frame)
                    if isinstance(found, GroupBatch):
                        tenants.update(found.tenants)
                    else:
                        tenants.add(found.tenant)
    return tenants | {tenant for tenant, _ in unflushed_parts(blocks)}


def unflushed_parts(blocks: Path) -> set[tuple[str, Path]]:
    """Return the tenant and block file of each unflushed part. Raises: OSError."""
    parts = {
        (tenant, local.file.id): local.path
        for local in _files_in(blocks)
        for tenant in local.file.tenants
    }
    for record in _records_in(blocks):
        for file_id in record.files:
            parts.pop((record.tenant, file_id), None)
    return {(tenant, path) for (tenant, _), path in parts.items()}


def hot_flushes(blocks: Path) -> dict[str, list[HotFlush]]:
    """Return each tenant's flushes to packs that still have all their block files.

    Raises: OSError.
    """
    files = {local.file.id: local for local in _files_in(blocks)}
    found: dict[str, list[HotFlush]] = {}
    for record in _records_in(blocks):
        has_packs = record.packs and record.is_merged is not True
        if has_packs and files.keys() >= set(record.files):
            own = [files[file_id] for file_id in record.files]
            found.setdefault(record.tenant, []).append(HotFlush(record, own))
    return found


def _files_in(blocks: Path) -> Iterator[LocalFile]:
    for path in blocks.glob(f"*{BLOCKS_SUFFIX}"):
        with suppress(FileNotFoundError, CorruptData):
            yield open_file(path)


def _records_in(blocks: Path) -> Iterator[FlushRecord]:
    for path in sorted(blocks.glob(f"*{FLUSHED_SUFFIX}")):
        with suppress(FileNotFoundError, CorruptData):
            if record := decode_record(path.read_bytes()):
                yield record
