"""Label sets as keys and as hashes, built for many rows at once by `labels.c`.

A query can have a series for nearly every line. Tuples of Python strings would then
cost more than the rest of the query, so they are built only for the result.

    key := (name 0x00 value 0x00)*     sorted by name; 0x00 is 01 01, and 0x01 is 01 02

Keys are equal and ordered exactly as their label sets are. The hash of a label set is
the sum of XXH64(value, seed=XXH64(name)) over its labels; it is the same in every
process, and parts of a label set can be hashed separately.
"""

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass
from itertools import chain, count, filterfalse
from typing import Any, NamedTuple, overload

import numpy as np
import numpy.typing as npt
import polars as pl
import pyarrow as pa
import pyarrow.compute as pc

from loki_py.base.kernels.sandbox import Output, run
from loki_py.logql.ast import Grouping
from loki_py.logql.stages.label_cells import Cells, Numbers
from loki_py.model.batch import bytes_of, null_mask_of, offsets_of
from loki_py.model.results import Indices, Labels

type Key = bytes
type Hashes = npt.NDArray[np.uint64]

_ESCAPES = (("\1", "\1\2"), ("\0", "\1\1"))


def key_of(labels: Labels) -> Key:
    key = "\0".join(chain(*labels, ("",)))
    if "\1" in key or key.count("\0") != 2 * len(labels):
        key = "".join(_escaped(part) + "\0" for part in chain(*labels))
    return key.encode()


def labels_of(key: Key) -> Labels:
    parts = key.decode().split("\0")
    if b"\1" in key:
        parts = [part.replace("\1\1", "\0").replace("\1\2", "\1") for part in parts]
    return tuple(zip(parts[:-1:2], parts[1::2], strict=True))


def _escaped(part: str) -> str:
    for plain, escape in _ESCAPES:
        part = part.replace(plain, escape)
    return part


def grouped_keys(
    keys: Sequence[Key], grouping: Grouping, *, keeps_empty: bool = True
) -> list[Key]:
    """Return the key of each series' group; `without` always drops empty values."""
    names = frozenset(grouping.labels)
    if not names and not grouping.without:
        return [b""] * len(keys)

    def group_of(key: Key) -> Key:
        if not names and b"\0\0" not in key:
            return key
        labels = labels_of(key)
        if grouping.without:
            return key_of(tuple(p for p in labels if p[1] and p[0] not in names))
        return key_of(
            tuple(p for p in labels if (keeps_empty or p[1]) and p[0] in names)
        )

    groups = {key: group_of(key) for key in set(keys)}
    return list(map(groups.__getitem__, keys))


def numbered(keys: Sequence[Key], numbers: dict[Key, int]) -> Indices:
    """Return the number of each key; new keys get the next numbers in `numbers`."""
    new = filterfalse(numbers.__contains__, dict.fromkeys(keys))
    numbers.update(zip(new, count(len(numbers))))
    return np.fromiter(map(numbers.__getitem__, keys), np.int64, len(keys))


def ranks_of(keys: Sequence[Any]) -> Indices:
    """Return each key's position in sorted order; equal keys keep their order."""
    ranks = np.empty(len(keys), np.int64)
    ranks[sorted(range(len(keys)), key=keys.__getitem__)] = np.arange(len(keys))
    return ranks


@dataclass(frozen=True, slots=True)
class KeyedLabels(Sequence[Labels]):
    """Label sets stored as keys and decoded on access."""

    keys: Sequence[Key]

    def __len__(self) -> int:
        return len(self.keys)

    def __iter__(self) -> Iterator[Labels]:
        return map(labels_of, self.keys)

    @overload
    def __getitem__(self, at: int) -> Labels: ...
    @overload
    def __getitem__(self, at: slice) -> KeyedLabels: ...
    def __getitem__(self, at: int | slice) -> Labels | KeyedLabels:
        """Return a label set, or several."""
        if isinstance(at, slice):
            return KeyedLabels(self.keys[at])
        return labels_of(self.keys[at])

    def take(self, positions: Indices) -> KeyedLabels:
        return KeyedLabels([*map(self.keys.__getitem__, positions.tolist())])


def keys_of(labels: Sequence[Labels]) -> Sequence[Key]:
    return labels.keys if isinstance(labels, KeyedLabels) else list(map(key_of, labels))


class LabelPart(NamedTuple):
    """A subset of the rows' labels, stored as (row, name, value) triples."""

    names: Sequence[str]
    row: Numbers
    name: Numbers
    values: pl.Series

    @classmethod
    def of_cells(cls, cells: Cells) -> LabelPart:
        row, name = map(np.ascontiguousarray, (cells.row, cells.name))
        return cls(cells.names, row, name, cells.values)

    @classmethod
    def of_columns(
        cls, names: Sequence[str], joined: pl.Series, rows: Indices | None = None
    ) -> LabelPart:
        """Build a part from label columns, for the given rows (default: all).

        Args:
            joined: the columns of all `names`, concatenated; null where a row lacks the
                label. They are concatenated because one Polars call costs as much as
                processing 1,000 values.
        """
        size = len(joined) // len(names)
        if rows is not None:
            at = (np.arange(len(names))[:, None] * size + rows).ravel()
            joined, size = joined[pl.Series(at.astype(np.uint32))], len(rows)
        row = np.tile(np.arange(size, dtype=np.uint32), len(names))
        name = np.arange(len(names), dtype=np.uint32).repeat(size)
        if not joined.null_count():
            return cls(names, row, name, joined)
        present = ~null_mask_of(joined.to_arrow(compat_level=pl.CompatLevel.newest()))
        at = present.nonzero()[0]
        return cls(
            names, row.take(at), name.take(at), joined.filter(pl.Series(present))
        )


def row_hashes(rows_count: int, parts: Iterable[LabelPart]) -> Hashes:
    """Return the hash of each row's labels."""
    hashes = np.zeros(rows_count, np.uint64)
    for names, row, name, values in parts:
        strings = _contiguous(values)
        seeds = hashes_of([each.encode() for each in names])
        hashes += run(
            "hash_cells",
            *(rows_count, len(row), row, name, bytes_of(strings), offsets_of(strings)),
            *(seeds, Output(np.uint64, rows_count)),
        )[0]
    return hashes


def row_keys(rows_count: int, parts: Sequence[LabelPart]) -> list[Key]:
    """Return the key of each row's labels."""
    if not parts:
        return [b""] * rows_count
    names: list[bytes] = []
    numbers = []
    for part in parts:
        numbers.append(part.name + np.uint32(len(names)))
        names += (_escaped(each).encode() for each in part.names)
    row, name = np.concatenate([part.row for part in parts]), np.concatenate(numbers)
    values = _contiguous(pl.concat([part.values for part in parts]))
    if bytes_of(values).min(initial=0xFF) <= 1:
        for plain, escape in _ESCAPES:
            values = pc.replace_substring(values, plain, escape)
    joined, offsets = _joined(names)
    rank = ranks_of(names).astype(np.min_scalar_type(len(names)))
    by_name = rank.take(name).argsort(kind="stable").astype(np.uint32)
    size = int(np.diff(offsets).take(name).sum()) + len(bytes_of(values))
    *_, packed = run(
        "pack_cells",
        *(rows_count, len(row), row, name, bytes_of(values), offsets_of(values)),
        *(joined, offsets, by_name),
        *(Output(np.uint32, len(row)), Output(np.uint32, rows_count + 1)),
        Output(np.uint8, size + 2 * len(row) + rows_count),
    )
    return packed.tobytes().split(b"\xff")[:-1]


def _contiguous(values: pl.Series) -> pa.LargeStringArray:
    return values.rechunk().to_arrow(compat_level=pl.CompatLevel.oldest())


def hashes_of(strings: Sequence[bytes]) -> Hashes:
    """Return XXH64, with seed 0, of each string."""
    output = Output(np.uint64, len(strings))
    (hashes,) = run("hash_strings", len(strings), *_joined(strings), output)
    return hashes.copy()


def _joined(strings: Sequence[bytes]) -> tuple[bytes, Indices]:
    return b"".join(strings), np.cumsum([0, *map(len, strings)], dtype=np.int64)
