"""Bloom filters: the n-grams of lines and the metadata values that a row group holds.

N-grams have `GRAM_BYTES` bytes and ignore case. Only some are indexed. The choice
depends only on the surrounding bytes, so the same n-grams are chosen in a search string
(a *needle*) and in every line that contains the needle:

- each n-gram has a *rank*, a 16-bit hash of its first four bytes;
- an n-gram is indexed if its rank is below 4,096, or the lowest of 7 consecutive ones.

So every needle of 12 bytes has an indexed n-gram, as do many shorter ones. The lines of
a row group are treated as one string; n-grams that span two lines are harmless.

A short id has too few n-grams. So each eight hexadecimal digits that follow another
byte are indexed too, which serves a needle such as `req-4bf92f35`.

A *key* is a 32-bit hash of an n-gram, id or metadata value. Its highest bits choose one
of `PARTITIONS`. A pack stores each partition of all its row groups together, so a
search reads one byte range per key.

Pure. The loops are in `base/kernels/filter_keys.c`; docs/formats/pack.md has the
hashes.
"""

import re
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass
from functools import cached_property, lru_cache
from itertools import chain
from typing import NamedTuple

import numpy as np
import numpy.typing as npt
import pyarrow as pa
import pyarrow.compute as pc

from loki_py.base.kernels.sandbox import Output, run
from loki_py.chunks.pack.byte_ranges import Fetched, PackRead
from loki_py.chunks.pack.footer import UNNAMED_WINDOW, FilterLayout, PackFooter
from loki_py.chunks.pack.selection import PackSelection
from loki_py.errors import CorruptData
from loki_py.model.batch import EntryBatch, bytes_of, offsets_of
from loki_py.model.labels import LabelSet
from loki_py.model.runs import first_indexes, run_starts
from loki_py.model.stream_list import StreamList
from loki_py.scan.prefilter import LabelNeedle, Prefilter

GRAM_BYTES = 6
PARTITIONS = 64

WINDOW = 7
"""At least one of this many consecutive n-grams is indexed.

A wider window chooses a subset of the same n-grams, so earlier releases, which assume a
window of 11, still find every line.
"""

KEYS_PER_VALUE = 3
"""The number of keys for each metadata value or id, all in one partition.

At 4 bits per key, a single key has a false positive rate of 1 in 7 row groups. Three
keys lower the rate to 1 in 270.
"""

KEY_BITS = 4
ID_SHARE_MAX = 0.04
"""Ids get fewer keys, or none, if these would exceed this share of their row group."""

NEEDLE_BYTES_MAX = 256
"""Search strings are truncated to this length; more would exclude few row groups."""

ESCAPED = (1 << 32) - 1
"""A special key for row groups in which a line escapes a plain character.

With an escape such as `\\u0061`, a parser may find a value that the line does not
contain literally.
"""

_PLAIN = re.compile(r"[-.:\w]+", re.ASCII)
"""Matches values that appear in a line literally, unless `ESCAPED` applies."""

_GRID_BYTES = 8
_PARTITION_SHIFT = 26
_PROBES = np.array([[0x85EBCA6B], [0xC2B2AE35]], np.uint32)

type Bytes = npt.NDArray[np.uint8]
type Keys = npt.NDArray[np.uint32]
type Mask = npt.NDArray[np.bool_]


class _AllOf(NamedTuple):
    """Keys that a row group must all have; if there are none, every row group matches.

    Attributes:
        of_ids: KEYS_PER_VALUE keys for each id; a row group has only the first of them.
    """

    keys: tuple[int, ...] = ()
    of_ids: tuple[int, ...] = ()

    def __bool__(self) -> bool:
        return bool(self.keys or self.of_ids)

    def limited(self, count_max: int) -> _AllOf:
        """Return keys that are in at most this many partitions."""
        of_ids = self.of_ids[:KEYS_PER_VALUE]
        return _AllOf(self.keys[: count_max - bool(of_ids)], of_ids)


def filter_of(
    batches: Iterable[EntryBatch], *, stored_bytes: int
) -> tuple[Bytes, int, bool]:
    """Return a filter, uint8[PARTITIONS, n], its keys per id, and if it has ESCAPED."""
    keys = []
    of_ids = []
    for batch in batches:
        text = bytes_of(batch.line)
        keys += [ngram_keys(text), _metadata_keys(batch)]
        of_ids.append(_id_keys(text))
    ids = np.concatenate(of_ids).reshape(-1, KEYS_PER_VALUE)
    id_bits = KEY_BITS * max(len(run_starts(np.sort(ids[:, 0]))), 1)
    id_keys = min(int(8 * ID_SHARE_MAX * stored_bytes / id_bits), KEYS_PER_VALUE)
    keys.append(ids[:, :id_keys].flatten())
    count = sum(map(len, keys))
    outputs = Output(np.uint8, count + PARTITIONS), Output(np.uint32, 1)
    bits, size = run("bloom_bits", keys, count, *outputs)
    bits = bits[: PARTITIONS * size[0]].reshape(PARTITIONS, -1).copy()
    return bits, id_keys, any(ESCAPED in each for each in keys)


def partitions_of(filters: Sequence[Bytes]) -> Iterator[bytes]:
    """Yield each partition of a pack, concatenated over its row groups."""
    for number in range(PARTITIONS):
        yield b"".join(each[number].data for each in filters)


def ngram_keys(text: Bytes, window: int = WINDOW) -> Keys:
    """Return the keys of the indexed n-grams, plus ESCAPED if needed; may repeat."""
    outputs = Output(np.uint32, len(text) + 1), Output(np.uint32, 1)
    keys, count = run("ngram_keys", text, len(text), window, *outputs)
    return keys[: count[0]].copy()


def _id_keys(text: Bytes | bytes) -> Keys:
    outputs = Output(np.uint32, len(text) // 2), Output(np.uint32, 1)
    keys, count = run("id_keys", text, len(text), *outputs)
    return keys[: count[0]].copy()


def _metadata_keys(batch: EntryBatch) -> Keys:
    keys = [np.zeros(0, np.uint32)]
    for name, values in batch.metadata.items():
        if values.null_count < len(values):
            keys.append(_value_keys(_name_column(name), values))
    if batch.metadata_rest is not None:
        rest = batch.metadata_rest
        pairs = slice(rest.offsets[0].as_py(), rest.offsets[-1].as_py())
        keys.append(_value_keys(rest.keys[pairs], rest.items[pairs]))
    return np.concatenate(keys)


@lru_cache(maxsize=1024)
def _name_column(name: str) -> pa.LargeStringArray:
    return pa.array([name], pa.large_string())


def _value_keys(names: pa.LargeStringArray, values: pa.LargeStringArray) -> Keys:
    """Return the keys of the non-empty metadata values.

    `names` has either one name per value, or a single name for all values.
    """
    keys, count = run(
        "value_keys",
        *(bytes_of(names), offsets_of(names), len(names)),
        *(bytes_of(values), offsets_of(values), len(values)),
        *(Output(np.uint32, KEYS_PER_VALUE * len(values)), Output(np.uint32, 1)),
    )
    return keys[: count[0]].copy()


class _StringKeys:
    """A search string's keys, for each method by which packs have chosen them."""

    def __init__(self, text: str) -> None:
        self._data = text.encode()[:NEEDLE_BYTES_MAX]
        self.current = self._ranked(WINDOW)._replace(
            of_ids=tuple(_id_keys(self._data).tolist())
        )

    def alternatives(self, footer: PackFooter) -> Sequence[_AllOf]:
        filters = footer.filters
        if filters.in_grid:
            return [_grid_keys(self._data[shift:]) for shift in range(_GRID_BYTES)]
        if filters.window == WINDOW:
            return [
                _AllOf(self.current.keys) if filters.id_keys is None else self.current
            ]
        return [self._of_wider_window if filters.window == UNNAMED_WINDOW else _AllOf()]

    @cached_property
    def _of_wider_window(self) -> _AllOf:
        return self._ranked(UNNAMED_WINDOW)

    def _ranked(self, window: int) -> _AllOf:
        keys = ngram_keys(np.frombuffer(self._data, np.uint8), window)
        return _AllOf(tuple(sorted({*keys.tolist()} - {ESCAPED})))


def _grid_keys(data: bytes) -> _AllOf:
    """Return the keys of the n-grams at multiples of 8 bytes, see `FilterLayout`."""
    starts = range(0, len(data) - GRAM_BYTES + 1, _GRID_BYTES)
    grams = (int.from_bytes(data[at : at + GRAM_BYTES], "little") for at in starts)
    mixed = ((gram | 0x202020202020) * 0x9E3779B97F4A7C15 for gram in grams)
    return _AllOf(tuple(each >> 32 & 0xFFFFFFFF for each in mixed))


@dataclass(frozen=True, slots=True)
class _LabelKeys:
    """The keys of a `LabelNeedle`.

    Attributes:
        in_streams: a mask of the streams that have this label and value.
        in_lines: the value's keys in lines; None if no parser can have set the label.
    """

    name: str
    in_streams: Mask
    in_metadata: _AllOf
    in_lines: _StringKeys | None

    @classmethod
    def of(cls, needle: LabelNeedle, streams: StreamList) -> _LabelKeys:
        name, value, parsed = needle
        codes, values = streams.coded(name)
        code = pc.index(values, value).as_py()
        keys = _value_keys(_name_column(name), pa.array([value], pa.large_string()))
        text = _StringKeys(value if _PLAIN.fullmatch(value) else "") if parsed else None
        return cls(
            name, (codes == code) & (code >= 0), _AllOf(tuple(keys.tolist())), text
        )

    def alternatives(self, footer: PackFooter) -> Iterator[_AllOf]:
        if footer.may_have_metadata(self.name):
            yield self.in_metadata if footer.filters.has_metadata else _AllOf()
        if self.in_lines is not None:
            yield from self.in_lines.alternatives(footer)
            if footer.filters.has_escapes:  # the key alone errs in 1 of 7 row groups
                yield _AllOf((ESCAPED,))


@dataclass(frozen=True, slots=True)
class BloomQuery:
    """A scan's prefilter as Bloom filter keys.

    Each tuple in `lines` and `labels` is a *clause*: one of its items must match.
    """

    lines: Sequence[tuple[_StringKeys, ...]]
    labels: Sequence[tuple[_LabelKeys, ...]]

    @classmethod
    def of(cls, prefilter: Prefilter, streams: Sequence[LabelSet]) -> BloomQuery | None:
        """Return the query for selections of `streams`; None if filters cannot help."""
        lines = [tuple(map(_StringKeys, each.strings)) for each in prefilter.lines]
        lines = [texts for texts in lines if all(text.current for text in texts)]
        listed = StreamList.of(streams)
        labels = [
            tuple(_LabelKeys.of(needle, listed) for needle in each)
            for each in prefilter.labels
        ]
        return cls(lines, labels) if lines or labels else None

    def clauses(self, selection: PackSelection) -> Iterator[tuple[list[_AllOf], Mask]]:
        """Yield each clause's alternative key sets, and a mask of exempt runs.

        A row group must match one of the key sets. A run is exempt if its stream labels
        already satisfy the clause.
        """
        footer, none = selection.footer, np.zeros(len(selection.stream), np.bool_)
        for texts in self.lines:
            yield [keys for text in texts for keys in text.alternatives(footer)], none
        for labels in self.labels:
            exempt = [label.in_streams[selection.stream] for label in labels]
            keys = [keys for label in labels for keys in label.alternatives(footer)]
            yield keys, np.logical_or.reduce(exempt)


def bloom_read(
    selection: PackSelection, query: BloomQuery, *, keys_max: int | None = None
) -> PackRead[PackSelection]:
    """Return a `PackRead` that drops the row groups that cannot match the query.

    If the filters are damaged, nothing is dropped.

    Args:
        keys_max: how many keys of each string to test, at most; None for all.
    """
    footer = selection.footer
    length = int(footer.filters.partition_bytes.sum())
    clauses = [
        (
            [keys.limited(keys_max) if keys_max else keys for keys in alternatives],
            exempt,
        )
        for alternatives, exempt in query.clauses(selection)
        if all(alternatives) and not exempt.all() and (length or not alternatives)
    ]
    keys = (
        key
        for alternatives, _ in clauses
        for each in alternatives
        for key in chain(*each)
    )
    numbers = sorted({key >> _PARTITION_SHIFT for key in keys})
    ranges = [(footer.filters.start + number * length, length) for number in numbers]

    def decode(fetched: Fetched) -> PackSelection:
        try:
            checked = footer.checksums.checked(fetched, ranges)
        except CorruptData:
            return selection
        partitions = {
            number: np.frombuffer(data, np.uint8)
            for number, data in zip(numbers, checked, strict=True)
        }
        keep = np.ones(len(selection.stream), np.bool_)
        for alternatives, exempt in clauses:
            found = np.zeros(len(footer.row_ends), np.bool_)
            for each in alternatives:
                found |= _groups_with(each, footer.filters, partitions)
            keep &= found[selection.row_group] | exempt
        return selection.take(keep)

    return PackRead(ranges, decode)


def _groups_with(
    wanted: _AllOf, filters: FilterLayout, partitions: dict[int, Bytes]
) -> Mask:
    """Return a mask of the row groups whose filters may contain all the keys.

    A key's partition has the bytes of all row groups, one after the other. Two probes
    test one bit each in those of every row group. So `bit` and `byte` have the axes
    probe, key and row group.
    """
    keys = wanted.keys + wanted.of_ids
    sizes = filters.partition_bytes
    data = np.concatenate([partitions[key >> _PARTITION_SHIFT] for key in keys])
    partition_start = np.arange(0, len(data), len(data) // len(keys))[:, None]
    hashes = _PROBES * np.array(keys, np.uint32)
    bit = hashes[..., None] * (8 * sizes) >> 32  # scales a hash to the number of bits
    byte = data.take(partition_start + first_indexes(sizes) + (bit >> 3), mode="clip")
    has_key = (byte >> (bit & 7) & 1).all(axis=0) & (sizes > 0)
    if wanted.of_ids:
        assert filters.id_keys is not None
        # A row group may store fewer keys of each id; the others count as present.
        number = np.arange(len(wanted.of_ids))[:, None] % KEYS_PER_VALUE
        has_key[len(wanted.keys) :] |= number >= filters.id_keys
    has_all: Mask = has_key.all(axis=0)
    return has_all
