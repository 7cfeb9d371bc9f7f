"""The objects of a directory or an S3 bucket, read as docs/formats/ describes them.

Uses pyarrow alone, none of the store's readers.
"""

import json
import os
from dataclasses import dataclass, field
from pathlib import Path

import pyarrow as pa
import pyarrow.parquet as pq
from store_model.entries import Row


class Directory:
    def __init__(self, root: Path) -> None:
        self._root = root

    def sizes(self) -> dict[str, int]:
        """Return the size of each object, by key; may run beside a writer."""
        found = {}
        for folder, _, names in os.walk(self._root):
            for path in (Path(folder, name) for name in names):
                try:
                    found[str(path.relative_to(self._root))] = path.stat().st_size
                except FileNotFoundError:
                    continue
        return found

    def get(self, key: str) -> bytes:
        return (self._root / key).read_bytes()

    def put(self, key: str, data: bytes) -> None:
        (self._root / key).parent.mkdir(parents=True, exist_ok=True)
        (self._root / key).write_bytes(data)

    def delete(self, key: str) -> None:
        (self._root / key).unlink()


class S3Bucket:
    def __init__(self, client, name: str) -> None:
        self._client = client
        self._name = name

    def sizes(self) -> dict[str, int]:
        pages = self._client.get_paginator("list_objects_v2").paginate(
            Bucket=self._name
        )
        return {o["Key"]: o["Size"] for page in pages for o in page.get("Contents", ())}

    def get(self, key: str) -> bytes:
        return self._client.get_object(Bucket=self._name, Key=key)["Body"].read()

    def put(self, key: str, data: bytes) -> None:
        self._client.put_object(Bucket=self._name, Key=key, Body=data)

    def delete(self, key: str) -> None:
        self._client.delete_object(Bucket=self._name, Key=key)


@dataclass(frozen=True)
class Pack:
    day: str
    size_bytes: int
    rows: list[Row]


@dataclass(frozen=True)
class IndexFile:
    packs: frozenset[str]
    replaces: frozenset[str]


@dataclass(frozen=True)
class Contents:
    """A tenant's packs and index files at one time, by key."""

    packs: dict[str, Pack]
    index: dict[str, IndexFile]

    def live_index(self) -> list[str]:
        replaced = set().union(*(file.replaces for file in self.index.values()))
        return sorted(self.index.keys() - replaced)

    def live_packs(self) -> set[str]:
        return set().union(*(self.index[key].packs for key in self.live_index()))


@dataclass
class BucketReader:
    """Reads each object once, since objects never change.

    Attributes:
        foreign: objects that the test wrote and the store must not touch.
    """

    bucket: Directory | S3Bucket
    foreign: dict[str, bytes] = field(default_factory=dict)
    _decoded: dict[str, Pack | IndexFile] = field(default_factory=dict)

    def contents(self, tenant: str) -> Contents:
        keys = self.bucket.sizes().keys() - self.foreign.keys()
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
            self._decoded[key] = decode(key, self.bucket.get(key))
        return self._decoded[key]


def _decode_index(_: str, data: bytes) -> IndexFile:
    file = pq.ParquetFile(pa.BufferReader(data))
    packs = file.read(["pack"], use_threads=False)["pack"].to_pylist()
    replaces = json.loads(file.metadata.metadata[b"loki_py.replaces"] or "[]")
    return IndexFile(frozenset(packs), frozenset(replaces))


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
    return Pack(key.split("/")[2], len(data), rows)
