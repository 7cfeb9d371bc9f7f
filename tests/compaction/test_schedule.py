"""Merge groups follow flush order and never reorder entries of equal timestamp."""

import pytest
from fakes.compactors import NOON, S

from loki_py.compaction.catalog import FileSummary
from loki_py.compaction.schedule import TIER_FILES, groups_of
from loki_py.index.files import PackRef


def file_of(number, size_bytes, gap_ns=0):
    """Return file `number`, which starts `gap_ns` after the previous file ends."""
    key, start_ns = f"t/index/2023-11-14/{99 - number}", NOON + number * S
    pack = PackRef(key, size_bytes, 0, "")
    return FileSummary(key, (pack,), start_ns + gap_ns, start_ns + S, flushed_ns=number)


def numbers_of(files, closed_ns):
    groups = groups_of(files, now_ns=NOON, closed_ns=closed_ns)
    return [[file.flushed_ns for file in group.files] for group in groups]


def test_closed_day_is_merged_in_the_order_of_its_flushes():
    files = [file_of(2, 10), file_of(0, 900), file_of(1, 50)]

    assert numbers_of(files, None) == [[0, 1, 2]]


@pytest.mark.parametrize(("gap_ns", "first"), [(0, []), (1, [0])])
def test_merge_skips_over_a_large_file_only_if_time_ranges_do_not_overlap(
    gap_ns, first
):
    later = list(range(2, 2 + TIER_FILES))
    files = [file_of(n, 10_000 if n == 1 else 10, gap_ns) for n in (0, 1, *later)]

    assert numbers_of(files, S) == [[*first, *later]]
