"""Scans: what a query needs from a reader, and what reading it cost."""

from collections.abc import Iterable
from dataclasses import dataclass, field, replace
from operator import attrgetter

from loki_py.model.matchers import Condition
from loki_py.scan.line_search import LineSearch
from loki_py.scan.prefilter import Prefilter
from loki_py.scan.shape_query import ShapeQuery
from loki_py.scan.versions import Since

ALL_METADATA = None
"""Means "every structured-metadata name" in `Columns.metadata`."""


@dataclass(frozen=True, slots=True)
class Columns:
    """Which columns a reader must load besides stream and timestamp.

    Attributes:
        line: whether lines are needed.
        metadata: the metadata names needed; ALL_METADATA (None) for all.
        in_place: whether lines may be zero-copy views of the stored data, valid for
            as long as the batch is.
        search: finds lines that a reader may skip; skipping is optional. The
            planner compiles it from `Scan.prefilter`.
        limit: if positive, a reader need only return this many rows and their ties:
            the newest if `newest_first`, otherwise the oldest.
    """

    line: bool = True
    metadata: frozenset[str] | None = ALL_METADATA
    in_place: bool = field(default=False, compare=False)
    search: LineSearch | None = field(default=None, compare=False)
    limit: int = field(default=0, compare=False)
    newest_first: bool = field(default=True, compare=False)

    def whole(self) -> Columns:
        """Return a copy that loads line and all metadata, which identify an entry."""
        return replace(self, line=True, metadata=ALL_METADATA)


TIMES_ONLY = Columns(line=False, metadata=frozenset())


@dataclass(frozen=True, slots=True)
class Scan:
    """One selection of entries, as the logical plan needs it.

    Attributes:
        matchers: a stream must match all of them.
        start_ns, end_ns: the half-open interval [start_ns, end_ns).
        columns: what to load.
        newest_first: in which order the fragments are wanted.
        prefilter: what every matching entry must contain.
        shapes: decides rows by their shapes; None if the lines must be read.
        rows_wanted: the entry limit of a log query whose pipeline drops no rows;
            otherwise 0.
        since: asks the sources what has changed; None if the result is not remembered.
    """

    matchers: tuple[Condition, ...]
    start_ns: int
    end_ns: int
    columns: Columns = field(default_factory=Columns)
    newest_first: bool = True
    prefilter: Prefilter = field(default_factory=Prefilter)
    shapes: ShapeQuery | None = None
    rows_wanted: int = 0
    since: Since | None = None


@dataclass(slots=True)
class ReadStats:
    """The actual cost of reading. Processes exchange the counts under these names.

    Attributes:
        head_rows, head_bytes: entries and their line bytes read from heads.
        block_rows, block_bytes: entries and their uncompressed line bytes read from
            local blocks and packs.
        metadata_bytes: bytes of structured metadata that were read.
        compressed_bytes: bytes fetched from packs.
        chunks_matched: chunks that the index lists for the matchers and time range.
        chunks_read: chunks of which anything was read.
        units_read: fragments whose entries were read, here or in another process.
        units_timed: fragments of which only timestamps were read.
        units_repeated: fragments not read because others hold all of their entries.
        units_unneeded: scan tasks not run because the limit was already reached.
        chunks_repeated: chunks of packs not read because another replica flushed the
            same entries.
        chunks_deleted: chunks not read because tombstones cover them.
        rows_filtered: entries of packs whose metadata ruled them out.
        rows_promoted: entries of packs whose shapes replaced their lines.
        rows_sifted: entries of packs that their shapes ruled out.
        blocks_searched: blocks whose lines were searched before rows were read.
        blocks_without: searched blocks that had no match.
        duplicates: rows dropped as duplicates.
        packs_fetched: packs of which anything was fetched.
        groups_without: row groups ruled out by their Bloom filters.
        rows_without: the entries of matching streams in those row groups.
        rows_summed: entries of packs that rollups counted.
        results_asked: scan tasks that were looked up in the result cache.
        results_found: scan tasks that were found in the result cache, and so not read.
        results_stored: partial results that were added to the cache.
        reused_ns: how much of the time range was taken from the query's last result.
        shards: parts of the query that other queriers or workers evaluated.
    """

    head_rows: int = 0
    head_bytes: int = 0
    block_rows: int = 0
    block_bytes: int = 0
    metadata_bytes: int = 0
    compressed_bytes: int = 0
    chunks_matched: int = 0
    chunks_read: int = 0
    units_read: int = 0
    units_timed: int = 0
    units_repeated: int = 0
    units_unneeded: int = 0
    chunks_repeated: int = 0
    chunks_deleted: int = 0
    rows_filtered: int = 0
    rows_promoted: int = 0
    rows_sifted: int = 0
    blocks_searched: int = 0
    blocks_without: int = 0
    duplicates: int = 0
    packs_fetched: int = 0
    groups_without: int = 0
    rows_without: int = 0
    rows_summed: int = 0
    results_asked: int = 0
    results_found: int = 0
    results_stored: int = 0
    reused_ns: int = 0
    shards: int = 0

    def add(self, other: ReadStats) -> None:
        for name, more in zip(_COUNTS, _counts_of(other), strict=True):
            if more:  # most are 0
                setattr(self, name, getattr(self, name) + more)


_COUNTS = ReadStats.__slots__
_counts_of = attrgetter(*_COUNTS)


@dataclass(frozen=True, slots=True)
class Skipped:
    """Chunks that a selection skipped, each counted once.

    A chunk is the entries of one stream in one head, block or pack.

    Attributes:
        outside_time: outside the time range, whether or not their stream matches.
        other_streams: of streams that do not match, whatever their time.
        held_locally: of packs whose entries are all available on an ingester.
        other_replicas: of replicas that are identical to the replica that is read.
    """

    outside_time: int = 0
    other_streams: int = 0
    held_locally: int = 0
    other_replicas: int = 0

    @classmethod
    def total_of(cls, each: Iterable[Skipped]) -> Skipped:
        counts = [
            (s.outside_time, s.other_streams, s.held_locally, s.other_replicas)
            for s in each
        ]
        return cls(*map(sum, zip(*counts, strict=True)))


NOTHING_SKIPPED = Skipped()
