"""Packs as index files list them."""

import polars as pl

from loki_py.index.files import PackEntry
from loki_py.model.chunk_refs import CHUNK_COLUMNS
from loki_py.model.labels import LabelSet

A, B = LabelSet.of({"app": "a"}), LabelSet.of({"app": "b", "env": "prod"})


def pack_of(key, rows):
    """Return a pack with a ten-row chunk for each (labels, from, through) tuple."""
    count = len(rows)
    chunks = pl.DataFrame(
        {
            "fingerprint": [labels.fingerprint for labels, _, _ in rows],
            "labels": [labels.text for labels, _, _ in rows],
            "from": [low for _, low, _ in rows],
            "through": [high for _, _, high in rows],
            "entries": [10] * count,
            "bytes": [100] * count,
            "row_group_first": [0] * count,
            "row_groups": [1] * count,
            "row_first": [10 * i for i in range(count)],
            "rows": [10] * count,
        },
        schema=CHUNK_COLUMNS,
    )
    return PackEntry(key, 1000, 100, "ab" * 32, chunks)
