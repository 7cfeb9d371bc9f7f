"""Divide a large day into time windows, each of which one bounded job can merge.

Windows are not stored. They follow from the sizes of a day's live files, so they shrink
as the day grows, and a restarted compactor finds the same ones. Pure.
"""

from collections.abc import Iterator, Sequence

from loki_py.base.time_units import DAY_NS
from loki_py.compaction.catalog import FileSummary, day_number_of

JOB_BYTES = 128 << 20
"""The most that a window weighs, and that a merge reads besides its heaviest file. See
`FileSummary.weight_bytes`."""

ADDITIONS_SHARE = 1 / 4
"""A window stays whole, however heavy its largest merged file is, while its other files
weigh at most this share of a job. Dividing it would rewrite that file for a few
lines."""

DIVISIONS = (2, 2, 2, 3, 2, 2, 3, 5, 2, 2, 3, 5)
"""How a day is divided, step by step: into 12, 6, 3 and 1 hours, and on to a second."""

PACKS_PER_DAY = 60
"""A day has about this many packs, so that a change of one or two rewrites little."""

PACK_BYTES_MIN, PACK_BYTES_MAX = 8 << 20, 128 << 20
"""The bounds of the compressed size at which a merge starts another pack."""

REPLICAS_MAX = 3
"""Flushed files are assumed to hold a copy of each entry per writer, up to this
many."""


def cuts_of(files: Sequence[FileSummary]) -> list[int]:
    """Return where a day's windows begin, after the first; its files are in place."""
    start_ns = day_number_of(files[0].newest_ns) * DAY_NS
    return [*_starts_of(files, start_ns, DAY_NS, DIVISIONS)][1:]


def pack_bytes_of(files: Sequence[FileSummary]) -> int:
    """Return the size of new packs for a day that has these files."""
    flushed = [file for file in files if not file.is_merged]
    copies = min(len({file.writer for file in flushed}), REPLICAS_MAX)
    day_bytes = sum(f.size_bytes // (1 if f.is_merged else copies) for f in files)
    return min(max(day_bytes // PACKS_PER_DAY, PACK_BYTES_MIN), PACK_BYTES_MAX)


def _starts_of(
    files: Sequence[FileSummary],
    start_ns: int,
    length_ns: int,
    divisions: Sequence[int],
) -> Iterator[int]:
    """Yield the starts of the windows into which a time range is divided."""
    end_ns = start_ns + length_ns
    files = [f for f in files if f.oldest_ns < end_ns and start_ns <= f.newest_ns]
    weights = [file.weight_bytes * share_in(file, start_ns, end_ns) for file in files]
    merged = (weight for weight, f in zip(weights, files, strict=True) if f.is_merged)
    additions_bytes = sum(weights) - max(merged, default=0)
    fits = sum(weights) <= JOB_BYTES or additions_bytes <= ADDITIONS_SHARE * JOB_BYTES
    if fits or not divisions:
        yield start_ns
        return
    part_ns = length_ns // divisions[0]
    for part_start_ns in range(start_ns, end_ns, part_ns):
        yield from _starts_of(files, part_start_ns, part_ns, divisions[1:])


def share_in(file: FileSummary, start_ns: int, end_ns: int) -> float:
    """Return the share of a file in a time range, if its entries are evenly spread."""
    inside_ns = min(file.newest_ns + 1, end_ns) - max(file.oldest_ns, start_ns)
    return inside_ns / (file.newest_ns + 1 - file.oldest_ns)
