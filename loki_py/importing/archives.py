"""Read the files of zip and tar archives, without extracting them. Blocking."""

import re
import stat
import tarfile
import zipfile
import zlib
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from datetime import datetime, tzinfo
from functools import partial
from typing import IO, BinaryIO, cast

from loki_py.base.time_units import NS_PER_S
from loki_py.importing.options import NotALog, Unreadable
from loki_py.importing.unpacking import READ_BYTES

MEMBERS_MAX = 100_000

HEADER_BYTES_MAX = 1 << 20
"""The maximum size of a tar member's headers, which `tarfile` holds in memory."""

_ZIP = re.compile(rb"PK\x03\x04|PK\x05\x06\0{8}")
_TAR = re.compile(rb".{257}ustar(?:\x0000|  \0)", re.DOTALL)
_DOCUMENT_PARTS = {"[Content_Types].xml", "mimetype", "META-INF/MANIFEST.MF"}
_ENCRYPTED, _UTF8_NAME = 0x1, 0x800
_DAMAGE = (
    tarfile.TarError, zipfile.BadZipFile, zlib.error, EOFError,
    NotImplementedError, UnicodeDecodeError, RecursionError,
)  # fmt: skip


@dataclass(frozen=True, slots=True)
class Member:
    """A regular file in an archive.

    Attributes:
        end_bytes: where its packed data ends in the archive; 0 if that is not known.
        chunks: yields its content, until the next member is listed; raises Unreadable.
    """

    name: str
    modified_ns: int
    end_bytes: int
    chunks: Callable[[], Iterator[bytes]]

    @property
    def is_hidden(self) -> bool:
        return any(part.startswith(".") for part in self.name.split("/"))


def is_zip(head: bytes) -> bool:
    return bool(_ZIP.match(head))


def is_tar(head: bytes) -> bool:
    return bool(_TAR.match(head))


def zip_members(
    file: BinaryIO, zone: tzinfo | None, modified_ns: int
) -> Iterator[Member]:
    """Yield the files of a zip archive.

    Args:
        zone: of the members' times, which zip stores without one.
        modified_ns: for members without a valid time.

    Raises: NotALog for a document in zip format; Unreadable.
    """
    with _damage_of("zip"), zipfile.ZipFile(file) as archive:
        if _DOCUMENT_PARTS.intersection(archive.namelist()):
            raise NotALog("it is a document or a program; save a spreadsheet as CSV")
        _check_count(len(archive.infolist()))
        for info in archive.infolist():
            own_ns = modified_ns
            with suppress(ValueError):
                own_ns = (
                    int(datetime(*info.date_time, tzinfo=zone).timestamp()) * NS_PER_S
                )
            if not info.is_dir() and not stat.S_ISLNK(info.external_attr >> 16):
                end_bytes = info.header_offset + info.compress_size
                chunks = partial(_zip_chunks, archive, info)
                yield Member(_zip_name_of(info), own_ns, end_bytes, chunks)


def _zip_name_of(info: zipfile.ZipInfo) -> str:
    name = info.filename
    # `zip` on Unix writes UTF-8 without the flag that says so.
    if not info.flag_bits & _UTF8_NAME:
        with suppress(UnicodeError):
            name = name.encode("cp437").decode()
    return _name_of(name)


def _zip_chunks(archive: zipfile.ZipFile, info: zipfile.ZipInfo) -> Iterator[bytes]:
    if info.flag_bits & _ENCRYPTED:
        raise Unreadable("it is encrypted; unpack the archive first")
    # `zipfile` cannot limit how much the other methods unpack at once.
    if info.compress_type not in {zipfile.ZIP_STORED, zipfile.ZIP_DEFLATED}:
        raise Unreadable("it is not compressed with deflate; unpack the archive first")
    with _damage_of("zip"), archive.open(info) as member:
        yield from iter(partial(member.read, READ_BYTES), b"")


def tar_members(chunks: Iterator[bytes]) -> Iterator[Member]:
    """Yield the files of a tar archive, reading it once from start to end.

    Raises: Unreadable; any error of `chunks`.
    """
    stream = _Stream(chunks)
    with (
        _damage_of("tar"),
        tarfile.open(fileobj=cast("IO[bytes]", stream), mode="r|") as archive,
    ):
        for count, info in enumerate(archive, start=1):
            _check_count(count)
            stream.end_bytes = archive.offset + HEADER_BYTES_MAX
            if info.isfile():
                chunks_of = partial(_tar_chunks, archive, info)
                yield Member(
                    _name_of(info.name), int(info.mtime) * NS_PER_S, 0, chunks_of
                )
        # `tarfile` takes a damaged or missing header for the archive's end.
        if not stream.has_only_zeros_after(archive.offset):
            raise Unreadable(
                "its tar data is damaged or cut off, or more follows its end"
            )


def _tar_chunks(archive: tarfile.TarFile, info: tarfile.TarInfo) -> Iterator[bytes]:
    with _damage_of("tar"):
        member = archive.extractfile(info)
        assert member is not None
        yield from iter(partial(member.read, READ_BYTES), b"")


class _Stream:
    """Presents chunks as a file.

    Attributes:
        end_bytes: reading beyond this position raises Unreadable.
    """

    def __init__(self, chunks: Iterator[bytes]) -> None:
        self._chunks, self._chunk = chunks, memoryview(b"")
        self._position = self._fetched_bytes = self._data_end_bytes = 0
        self.end_bytes = HEADER_BYTES_MAX

    def read(self, size: int) -> bytes:
        if self._position > self.end_bytes:
            raise Unreadable(f"a tar header is longer than {HEADER_BYTES_MAX:,} bytes")
        self._chunk = self._chunk or memoryview(self._fetch())
        data, self._chunk = bytes(self._chunk[:size]), self._chunk[size:]
        self._position += len(data)
        return data

    def has_only_zeros_after(self, end_bytes: int) -> bool:
        """Read the rest; return whether zeros, and only they, follow `end_bytes`."""
        while self._fetch():
            pass
        return self._data_end_bytes <= end_bytes < self._fetched_bytes

    def _fetch(self) -> bytes:
        chunk = next(filter(None, self._chunks), b"")
        if data_bytes := len(chunk.rstrip(b"\0")):
            self._data_end_bytes = self._fetched_bytes + data_bytes
        self._fetched_bytes += len(chunk)
        return chunk


@contextmanager
def _damage_of(kind: str) -> Iterator[None]:
    try:
        yield
    except _DAMAGE as error:
        raise Unreadable(f"its {kind} data is damaged or cut off: {error}") from None


def _check_count(count: int) -> None:
    if count > MEMBERS_MAX:
        raise Unreadable(f"it has more than {MEMBERS_MAX:,} files; unpack it first")


def _name_of(path: str) -> str:
    """Return a member's path as valid text, without `./`, `../` or a leading slash."""
    text = path.encode(errors="replace").decode()
    return "/".join(part for part in text.split("/") if part not in {"", ".", ".."})
