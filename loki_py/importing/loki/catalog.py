"""Find out which chunks Loki's bucket has for each tenant and day. Blocking.

Only the index says which chunks are live: chunks replaced by a deletion stay in the
bucket for a while. The index has a table for each day, `<prefix><days since 1970>/`. A
table holds the ingesters' files, which mix all tenants, and after compaction a
`<tenant>/` folder for each tenant.
"""

import re
from array import array
from collections import defaultdict
from collections.abc import Iterator
from dataclasses import dataclass, field
from functools import partial

import numpy as np
import numpy.typing as npt

from loki_py.base.encoding.compression import decompress
from loki_py.base.encoding.rfc3339 import print_time
from loki_py.base.time_units import DAY_NS, NS_PER_MS
from loki_py.errors import BodyTooLarge, TenantInvalid, ValidationFailed
from loki_py.importing.loki.bucket import OBJECT_BYTES_MAX, LokiObjects, chunk_of_key
from loki_py.importing.loki.index import ChunkRef, chunks_of_index
from loki_py.importing.options import Unreadable
from loki_py.model.tenants import check_tenant

NS_MAX = (1 << 63) - 1

CHUNK_DAYS_MAX = 4_000
"""Maximum days that one chunk is assigned to when importing without the index."""

_INDEX_FILE = re.compile(r"(?:[^/]*[^/0-9])?([0-9]{1,6})/(?:([^/]+)/)?([^/]+)")
_DELETES = "delete_requests/"


@dataclass(frozen=True, slots=True)
class ImportSelection:
    """What to import: all tenants if none is named, and `start_ns <= t < end_ns`."""

    tenants: frozenset[str] = frozenset()
    start_ns: int = 0
    end_ns: int = NS_MAX

    def has_tenant(self, tenant: str) -> bool:
        return not self.tenants or tenant in self.tenants

    def has_day(self, day: int) -> bool:
        return self.start_ns // DAY_NS <= day <= (self.end_ns - 1) // DAY_NS

    def has_chunk(self, ref: ChunkRef) -> bool:
        end_ns = (ref.through_ms + 1) * NS_PER_MS
        return ref.from_ms * NS_PER_MS < self.end_ns and self.start_ns < end_ns


@dataclass(frozen=True, slots=True)
class DayChunks:
    """The chunks that contain a tenant's entries for one day.

    Attributes:
        chunks: a row for each `ChunkRef`, sorted by stream and time.
        start_ns, end_ns: the selected part of the day.
    """

    tenant: str
    start_ns: int
    end_ns: int
    chunks: npt.NDArray[np.uint64]

    @property
    def size_bytes(self) -> int:
        return int(self.chunks[:, -1].sum())

    def refs(self) -> Iterator[ChunkRef]:
        return (ChunkRef(*row.tolist()) for row in self.chunks)


@dataclass(slots=True)
class ChunkCatalog:
    """The list of chunks to import; each takes 40 bytes of memory.

    Attributes:
        problems: maps the key of each unreadable index file to the error.
        warnings: messages about deleted lines that the import may bring back, and about
            days without an index table.
    """

    selection: ImportSelection
    problems: dict[str, str] = field(default_factory=dict)
    warnings: list[str] = field(default_factory=list)
    _chunks: defaultdict[tuple[str, int], array[int]] = field(
        default_factory=lambda: defaultdict(partial(array, "Q"))
    )

    def days(self) -> Iterator[DayChunks]:
        """Yield the days of each tenant, oldest first; this empties the catalog."""
        for tenant, day in sorted(self._chunks):
            rows = np.frombuffer(self._chunks.pop((tenant, day)), np.uint64)
            yield DayChunks(
                tenant,
                max(day * DAY_NS, self.selection.start_ns),
                min((day + 1) * DAY_NS, self.selection.end_ns),
                np.unique(rows.reshape(-1, len(ChunkRef._fields)), axis=0),
            )

    def read_index(self, objects: LokiObjects, prefix: str) -> None:
        """Add the chunks that the index lists.

        Raises: Unreadable if there is no index; OSError.
        """
        keys = sorted(key for key, _ in objects.sizes(prefix))
        tables = {key: _INDEX_FILE.fullmatch(key[len(prefix) :]) for key in keys}
        if not any(tables.values()):
            raise Unreadable(
                f"there is no index below `{prefix}`; name the directory or bucket "
                "that has it, or another --index-prefix. --chunks-only needs no index"
            )
        self._check_gaps({int(found[1]) for found in tables.values() if found})
        for key, found in tables.items():
            try:
                if found:
                    self._read_file(objects, key, int(found[1]), found[2] or "")
                elif key.startswith(prefix + _DELETES):
                    self._read_deletes(objects, key)
            except (ValidationFailed, BodyTooLarge, TenantInvalid) as error:
                self.problems[key] = str(error)

    def read_keys(self, objects: LokiObjects) -> None:
        """Add every chunk found by listing keys; raises OSError."""
        self.warnings.append(
            "without the index, lines that Loki has deleted may come back"
        )
        for key, size_bytes in objects.sizes(""):
            if found := chunk_of_key(key, size_bytes):
                tenant, ref = found
                first, last = (ms * NS_PER_MS // DAY_NS for ms in ref[1:3])
                try:
                    for day in range(first, last + 1)[-CHUNK_DAYS_MAX:]:
                        self._add(tenant, day, ref)
                except TenantInvalid as error:
                    self.problems[tenant] = str(error)

    def _check_gaps(self, days: set[int]) -> None:
        between = filter(self.selection.has_day, range(min(days), max(days)))
        if gaps := [day for day in between if day not in days]:
            self.warnings.append(
                f"days without an index table: {len(gaps)}, the first from "
                f"{print_time(gaps[0] * DAY_NS)}; if Loki got lines then, "
                "--chunks-only finds them"
            )

    def _add(self, tenant: str, day: int, ref: ChunkRef) -> None:
        wanted = self.selection
        if wanted.has_tenant(tenant) and wanted.has_day(day) and wanted.has_chunk(ref):
            if (tenant, day) not in self._chunks:
                check_tenant(tenant)  # the tenant is used in paths and headers
            if not 0 <= min(ref) <= max(ref) < 1 << 64:
                raise Unreadable("it lists a chunk with impossible times")
            self._chunks[tenant, day].extend(ref)

    def _read_file(self, objects: LokiObjects, key: str, day: int, owner: str) -> None:
        wanted = self.selection
        if not wanted.has_day(day) or (owner and not wanted.has_tenant(owner)):
            return
        if not key.endswith((".tsdb", ".tsdb.gz")):
            raise Unreadable(
                "it is not a TSDB index; import the days of a BoltDB index with "
                "--chunks-only, --from and --to"
            )
        for tenant, ref in chunks_of_index(_unpacked(objects, key)):
            self._add(owner or tenant, day, ref)

    def _read_deletes(self, objects: LokiObjects, key: str) -> None:
        """Warn of pending delete requests, which BoltDB marks as `received`."""
        if "sqlite" in key or b"received" in _unpacked(objects, key):
            self.warnings.append(
                f"{key}: Loki may have delete requests that are pending. Their lines "
                "are imported; let Loki process them first, or repeat here those that "
                "`loki-py delete list --addr LOKI` shows"
            )


def _unpacked(objects: LokiObjects, key: str) -> bytes:
    encoding = "gzip" if key.endswith(".gz") else ""
    data = objects.read(key)
    return decompress(data, encoding=encoding, decoded_bytes_max=OBJECT_BYTES_MAX)
