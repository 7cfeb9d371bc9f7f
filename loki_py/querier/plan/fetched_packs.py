"""Rows that were fetched from packs but are not decoded yet."""

from collections.abc import Callable, Hashable, Iterator, Sequence
from dataclasses import dataclass
from itertools import groupby
from typing import cast

from loki_py.chunks.pack.decoding import FetchedRows
from loki_py.chunks.pack.scan import Scanned, scanned
from loki_py.errors import CorruptData, DataUnreadable
from loki_py.model.batch import EntryBatch
from loki_py.scan.spec import Columns, ReadStats


@dataclass(frozen=True, slots=True, eq=False)
class FetchedPack:
    """The result of `Fragment.fetch` for a pack; call it to decode the rows.

    Attributes:
        key: the object key of the pack.
        stats: accumulates the cost of decoding.
    """

    key: str
    rows: FetchedRows
    columns: Columns
    stats: ReadStats

    def __call__(self) -> EntryBatch:
        try:
            [found] = scanned([self.rows], self.columns)
        except CorruptData as error:
            raise DataUnreadable(error.problem_of(f"pack {self.key}")) from error
        return self.counted(found)

    def counted(self, found: Scanned) -> EntryBatch:
        batch, stats = found.batch, self.stats
        stats.block_rows += found.rows
        stats.block_bytes += found.line_bytes
        stats.metadata_bytes += batch.total_metadata_bytes()
        return batch


def decoded_together(
    decoders: Sequence[Callable[[], EntryBatch]],
) -> Iterator[EntryBatch]:
    """Yield the batch of each decoder; consecutive packs are decoded together.

    Raises: DataUnreadable, Unavailable.
    """
    for reading, group in groupby(decoders, _decoding_key_of):
        alike = list(group)
        if reading is None or len(alike) == 1:
            yield from (decode() for decode in alike)
        else:
            yield from _batches_of(cast("list[FetchedPack]", alike))


def _decoding_key_of(decode: Callable[[], EntryBatch]) -> Hashable:
    if not isinstance(decode, FetchedPack):
        return None
    return decode.columns, decode.columns.limit, id(decode.columns.search)


def _batches_of(packs: Sequence[FetchedPack]) -> list[EntryBatch]:
    try:
        found = [*scanned([pack.rows for pack in packs], packs[0].columns)]
    except CorruptData:
        return [decode() for decode in packs]  # so that the error names its pack
    return [pack.counted(each) for pack, each in zip(packs, found, strict=True)]
