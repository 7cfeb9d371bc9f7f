"""Read the hot tier's copies of packs; see `ingester/blocks/pack_copies.py`."""

import struct
from collections.abc import Iterator, Sequence
from contextlib import contextmanager

import numpy as np
import polars as pl
import pyarrow as pa

from loki_py.base.runtime.logs import logger_of
from loki_py.chunks.pack.footer import PackFooter
from loki_py.errors import CopyDamaged, CorruptData, TruncatedData
from loki_py.index.files import PackRef
from loki_py.querier.plan.pack_caches import PackCaches
from loki_py.querier.plan.pack_fragments import PackCopy

_PARQUET_END = struct.Struct("<I4s")
_DAMAGED = "damaged"
_log = logger_of("querier")


class CopyReader:
    """The `PackCopies` of one scan; keeps the files open that it has used."""

    def __init__(self, caches: PackCaches) -> None:
        self.caches = caches
        self.paths: dict[str, str] = {}
        self._files: dict[str, pa.OSFile] = {}

    def requests(self) -> None:
        return None

    def opened(self, key: str) -> PackCopy:
        copy = self.caches.packs.get((key, "copy"))
        try:
            size_bytes = self._file_of(key).size()
            copy = copy or self._decoded(key, size_bytes)
        except OSError:
            copy = None
        except CorruptData as error:
            self._distrust([key], error)
        if not isinstance(copy, PackCopy):
            raise CopyDamaged(f"pack {key} has no intact local copy")
        return copy

    def read(self, ref: PackRef, offset: int, length: int, /) -> pa.Buffer:
        data = self._file_of(ref.key).read_at(length, max(offset, 0))
        if len(data) != length:
            raise TruncatedData(f"range has {len(data)} bytes of {length}")
        return pa.py_buffer(data)

    @contextmanager
    def errors_of(self, ref: PackRef, /) -> Iterator[None]:
        """After an error, the query starts again and reads only block files."""
        try:
            yield
        except (CorruptData, OSError) as error:
            self._distrust([ref.key, *self.paths], error)
            raise CopyDamaged(f"the copy of pack {ref.key}: {error}") from error

    def _distrust(self, keys: Sequence[str], error: Exception) -> None:
        """Stop using some copies, because the first of them is damaged."""
        _log.warning("copy of a pack is damaged", key=keys[0], reason=str(error))
        for key in keys:
            self.caches.packs.put((key, "copy"), _DAMAGED)

    def _file_of(self, key: str) -> pa.OSFile:
        if key not in self._files:
            self._files[key] = pa.OSFile(self.paths[key])
        return self._files[key]

    def _decoded(self, key: str, file_bytes: int) -> PackCopy:
        name = key.encode()
        size_bytes = file_bytes - len(name)
        ref, end_bytes = PackRef(key, size_bytes, 0, ""), _PARQUET_END.size
        end = bytes(self.read(ref, size_bytes - end_bytes, end_bytes + len(name)))
        if not end.endswith(name):
            raise CorruptData("it does not end with the key of its pack")
        length, _ = _PARQUET_END.unpack_from(end)
        ref = PackRef(key, size_bytes, min(length + end_bytes, size_bytes), "")
        tail = self.read(ref, size_bytes - ref.footer_bytes, ref.footer_bytes)
        footer = PackFooter.decode(tail, object_bytes=size_bytes)
        chunks = footer.chunks
        footer.drop_chunks()
        labels = chunks["labels"].to_arrow(compat_level=pl.CompatLevel.oldest())
        names = "from", "through", "row_first", "rows", "bytes"
        numbers = np.array([chunks[name].to_numpy() for name in names])
        copy = PackCopy(ref, footer, labels, numbers)
        held_bytes = footer.memory_bytes + labels.nbytes + numbers.nbytes
        self.caches.packs.put((key, "copy"), copy, held_bytes)
        return copy
