"""An independent reader of packs and index files, written from docs/formats/.

It uses only pyarrow, and none of the store's own readers.
"""

import json
from collections.abc import Iterable
from dataclasses import dataclass, field
from datetime import date

import pyarrow as pa
import pyarrow.parquet as pq
from simulation.entries import Row

from loki_py.storage.abc import ObjectStore


@dataclass(frozen=True)
class Pack:
    day: int
    size_bytes: int
    rows: list[Row]


@dataclass(frozen=True)
class IndexFile:
    packs: frozenset[str]
    replaces: frozenset[str]
    replaced_packs: frozenset[str]


@dataclass(frozen=True)
class Contents:
    """A snapshot of a tenant's packs and index files, keyed by object key."""

    packs: dict[str, Pack]
    index: dict[str, IndexFile]

    def live_index(self) -> list[str]:
        replaced = set().union(*(file.replaces for file in self.index.values()))
        return sorted(self.index.keys() - replaced)

    def live_packs(self) -> set[str]:
        return set().union(*(self.index[key].packs for key in self.live_index()))

    def written_by(self, key: str) -> set[str]:
        """Return the new packs of an index file whose merge still has all sources."""
        file = self.index[key]
        is_whole = file.replaced_packs <= self.packs.keys()
        if not (file.replaces and file.replaces <= self.index.keys() and is_whole):
            return set()
        return set(file.packs).difference(*(self.index[k].packs for k in file.replaces))

    def rows(self, keys: Iterable[str]) -> list[Row]:
        """Return the rows of these packs, skipping any that do not exist."""
        return [
            row for key in keys if key in self.packs for row in self.packs[key].rows
        ]


@dataclass
class BucketReader:
    """Reads each object once, since objects never change.

    Attributes:
        ignored: the keys of objects that the store did not write.
    """

    objects: ObjectStore
    ignored: set[str] = field(default_factory=set)
    _decoded: dict[str, Pack | IndexFile] = field(default_factory=dict)

    def contents(self, tenant: str) -> Contents:
        keys = set(self.objects.list(f"{tenant}/")) - self.ignored
        packs, index = (
            {
                key: self._read(key, decode)
                for key in keys
                if key.startswith(f"{tenant}/{kind}/")
            }
            for kind, decode in (("packs", _decode_pack), ("index", _decode_index))
        )
        return Contents(packs, index)

    def _read(self, key, decode):
        if key not in self._decoded:
            self._decoded[key] = decode(key, self.objects.get(key))
        return self._decoded[key]


def _decode_index(_: str, data: bytes) -> IndexFile:
    file = pq.ParquetFile(pa.BufferReader(data))
    packs = file.read(["pack"], use_threads=False)["pack"].to_pylist()
    replaces = json.loads(file.metadata.metadata[b"loki_py.replaces"] or "[]")
    merge = json.loads(file.metadata.metadata.get(b"loki_py.merge", "{}"))
    return IndexFile(*map(frozenset, (packs, replaces, merge.get("packs", ()))))


def _decode_pack(key: str, data: bytes) -> Pack:
    file = pq.ParquetFile(pa.BufferReader(data))
    table, footer = file.read(use_threads=False), file.metadata.metadata
    columns = sorted(json.loads(footer[b"loki_py.metadata"]).items())
    names = [name for name, _ in columns]
    rows = [
        (
            tuple(labels),
            micros * 1000 + nanos,
            line,
            tuple(pair for pair in zip(names, values, strict=True) if pair[1]),
        )
        for labels, micros, nanos, line, *values in zip(
            table["labels"].to_pylist(),
            table["timestamp"].cast(pa.int64()).to_pylist(),
            table["nanos"].to_pylist(),
            table["line"].to_pylist(),
            *(table[column].to_pylist() for _, column in columns),
            strict=True,
        )
    ]
    day = date.fromisoformat(key.split("/")[2]) - date(1970, 1, 1)
    return Pack(day.days, len(data), rows)
