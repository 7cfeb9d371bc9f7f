"""Check single files of a store or its backup by their checksums. Blocking."""

from pathlib import Path
from typing import NamedTuple

import msgspec
import pyarrow as pa

from loki_py.backup.local_checks import check_segment
from loki_py.backup.staging import READ_BYTES
from loki_py.base.encoding.framing import DamagedRange
from loki_py.base.encoding.parquet_check import verify
from loki_py.base.system.mapped_file import MappedFile
from loki_py.chunks.block.reader import BlockFile
from loki_py.deletion.requests import decode_request
from loki_py.errors import CorruptData, Undecodable, UnknownVersion
from loki_py.index.files import PackRef, decode_index_file
from loki_py.ingester.blocks.store import BLOCKS_SUFFIX
from loki_py.ingester.wal.segment import (
    SEGMENT_HEADER_BYTES,
    decode_header,
    iter_records_or_damage,
)
from loki_py.ingester.wal.segment_file import SEGMENT_SUFFIX, journal_name_of
from loki_py.model.object_keys import parts_of_key
from loki_py.storage.filesystem import FilesystemStore
from loki_py.storage.inventory import check_pack, read_entry
from loki_py.storage.journal import lasting_of


class Segment(NamedTuple):
    """A WAL segment's name in the journal, and its size without a torn tail."""

    name: str
    whole_bytes: int


def is_segment(place: str) -> bool:
    return place.rpartition("/")[0] == "wal" and place.endswith(SEGMENT_SUFFIX)


def is_block_file(place: str) -> bool:
    return place.startswith("blocks/") and place.endswith(BLOCKS_SUFFIX)


def segment_in(path: Path) -> Segment | None:
    """Return None if the file has no header, or no record."""
    try:
        buffer = MappedFile(path).buffer()
        header, whole_bytes = decode_header(buffer), len(buffer)
        for found in iter_records_or_damage(buffer):
            if isinstance(found, DamagedRange) and found.torn:
                whole_bytes = found.offset
    except CorruptData:
        return None
    name = journal_name_of(header.number, header.seed)
    return Segment(name, whole_bytes) if whole_bytes > SEGMENT_HEADER_BYTES else None


def begins_with(path: Path, other: Path) -> bool:
    """Return whether a file begins with all bytes of the other."""
    with path.open("rb") as whole, other.open("rb") as start:
        parts = iter(lambda: start.read(READ_BYTES), b"")
        return all(whole.read(len(part)) == part for part in parts)


def damage_of(folder: Path, place: str, ref: PackRef | None) -> str:
    """Return what is wrong with a file; "" if nothing is, or if it has no checksum.

    Args:
        ref: what the index says about the file, if it is a pack.
    """
    try:
        _check(folder, place, ref)
    except UnknownVersion, Undecodable:
        return ""  # its bytes are as they were written
    except (CorruptData, msgspec.DecodeError, UnicodeError, RecursionError) as error:
        return str(error)
    return ""


def _check(folder: Path, place: str, ref: PackRef | None) -> None:
    path, found = folder / place, lasting_of(place)
    if found and (parts := parts_of_key(found.key)):
        store = FilesystemStore(folder / found.root)
        if parts.kind == "index":
            decode_index_file(path.read_bytes())
        elif parts.kind == "patterns":
            verify(
                pa.py_buffer(path.read_bytes()), magic=b"lokipat1", what="pattern file"
            )
        elif ref:
            check_pack(store, ref)
        else:
            read_entry(store, parts.tenant, found.key)
    elif found and path.suffix == ".request":
        decode_request(path.read_bytes())
    elif found and path.suffix == ".json":
        msgspec.json.decode(path.read_bytes())
    elif is_block_file(place):
        if not BlockFile(MappedFile(path).buffer()).is_intact():
            raise CorruptData("a block does not match its checksum")
    elif is_segment(place) and path.stat().st_size >= SEGMENT_HEADER_BYTES:
        check_segment(MappedFile(path).buffer())
