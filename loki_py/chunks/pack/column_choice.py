"""Choose which metadata names get a column in a pack: the most frequent ones. Pure."""

from collections import Counter
from collections.abc import Collection, Iterable

import pyarrow.compute as pc

from loki_py.model.batch import METADATA_COLUMNS_MAX, EntryBatch
from loki_py.model.rollups import ROLLUP_NAMES

NAMES_COUNTED_MAX = 10_000
"""How many names are counted at a time; the rarest others are forgotten."""


def names_by_priority(
    names: Collection[str], batches: Iterable[EntryBatch], *, has_rest: bool
) -> list[str]:
    """Return the `metadata_names` for the writer of a pack of these batches.

    Names in `metadata_rest` count too, so it does not matter which names had columns on
    the way to the pack.

    Args:
        names, has_rest: the names of the batches' columns, and whether any has a map.
        batches: not iterated if every name fits into a column.
    """
    if len(names) <= METADATA_COLUMNS_MAX and not has_rest:
        return sorted(names)
    counts = Counter[str]()
    for batch in batches:
        counts.update(_counts_of(batch))
        if len(counts) > NAMES_COUNTED_MAX:
            counts = Counter(dict(counts.most_common(NAMES_COUNTED_MAX)))
    ranked = sorted(
        {*names, *counts, *ROLLUP_NAMES},
        key=lambda name: (name not in ROLLUP_NAMES, -counts[name], name),
    )
    # Packs are decoded together only if their columns have the same order.
    return sorted(ranked[:METADATA_COLUMNS_MAX]) + ranked[METADATA_COLUMNS_MAX:]


def _counts_of(batch: EntryBatch) -> Counter[str]:
    """Return how many rows have each name."""
    counts = Counter({n: len(v) - v.null_count for n, v in batch.metadata.items()})
    if (rest := batch.metadata_rest) is not None:
        found = pc.value_counts(
            rest.keys[rest.offsets[0].as_py() : rest.offsets[-1].as_py()]
        )
        order = pc.array_sort_indices(found.field("counts"), order="descending")
        names, rows = found.take(order[:NAMES_COUNTED_MAX]).flatten()
        counts.update(dict(zip(names.to_pylist(), rows.to_pylist(), strict=True)))
    return counts
