"""Flush records: which block files of a tenant are in which packs.

Format (docs/formats/flushed.md, version 2):

    file := crc:hex[8] " " JSON newline

Pure; `store` reads and writes the files.
"""

from dataclasses import replace

import msgspec

from loki_py.base.encoding.checksum import crc32c
from loki_py.base.encoding.typed_json import decoder_of
from loki_py.errors import BadChecksum, Undecodable, UnknownVersion
from loki_py.model.object_keys import parts_of_key

VERSION = 2
OBSOLETE_VERSION = 1
"""Records of this version are ignored: they name block files by reusable numbers."""

DUPLICATES_UNCOUNTED = 1
"""The `duplicates` value of a flush that left entries out, as after a handover.

It is not 0, because those entries were not compared and may contain duplicates.
"""


class FlushRecord(msgspec.Struct, frozen=True, kw_only=True):
    """A flush that is durable in the object store.

    Attributes:
        ulid: the id of the flush; ids sort by time.
        tenant: the tenant whose entries were flushed.
        files: the ids of the block files from which the tenant's entries were flushed.
        packs: object keys of the packs that hold the flushed entries; none if other
            ingesters have taken the entries over.
        flushed_ns: wall clock at which pack and index were durable.
        duplicates: the number of entries that occurred in more than one file.
        is_merged: whether the flush was dropped because a merge had replaced it.
        tenants_counts: how many tenants each of the files has. If a file becomes
            unreadable, that shows whether all of it is flushed.
    """

    version: int = VERSION
    ulid: str
    tenant: str
    files: tuple[str, ...]
    packs: tuple[str, ...]
    flushed_ns: int
    duplicates: int
    is_merged: bool | msgspec.UnsetType = msgspec.UNSET
    tenants_counts: tuple[int, ...] | msgspec.UnsetType = msgspec.UNSET

    @property
    def index_key(self) -> str:
        """The key of the index file, of a flush with packs."""
        pack = parts_of_key(self.packs[0])
        assert pack is not None
        return replace(pack, kind="index", ulid=self.ulid).text

    @property
    def keys(self) -> tuple[str, ...]:
        """The keys of all objects of the flush."""
        return (*self.packs, self.index_key) if self.packs else ()


class _Versioned(msgspec.Struct):
    version: int


def encode_record(record: FlushRecord) -> bytes:
    """Return the bytes of the record's file."""
    body = msgspec.json.encode(record)
    return b"%08x %s\n" % (crc32c(body), body)


def decode_record(data: bytes) -> FlushRecord | None:
    """Decode a flush record; return None if its version is obsolete.

    Raises: BadChecksum, UnknownVersion, Undecodable.
    """
    checksum, _, body = data.removesuffix(b"\n").partition(b" ")
    if checksum != b"%08x" % crc32c(body):
        raise BadChecksum(f"flush record of {len(data)} bytes changed")
    try:
        version = decoder_of(_Versioned).decode(body).version
        if version == OBSOLETE_VERSION:
            return None
        if version != VERSION:
            raise UnknownVersion(
                f"flush record has version {version}; supported is {VERSION}"
            )
        return decoder_of(FlushRecord).decode(body)
    except msgspec.MsgspecError as error:
        raise Undecodable(f"invalid flush record: {error}") from error
