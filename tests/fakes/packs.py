"""Helpers to select the rows of a pack, and to load packs of released versions."""

import tarfile
from functools import cache
from pathlib import Path

import numpy as np
import pyarrow as pa

from loki_py.chunks.pack.reader import Pack
from loki_py.chunks.pack.selection import PackSelection
from loki_py.model.labels import labels_of_canonical


def selection_of(pack, chunks=None, **time):
    """Return a selection of the rows of `chunks`; by default, of the whole pack."""
    chunks = pack.footer.chunks if chunks is None else chunks
    texts, stream = np.unique(chunks["labels"].to_numpy(), return_inverse=True)
    streams = [labels_of_canonical(text) for text in texts]
    numbers = [chunks[n].to_numpy() for n in ("from", "through", "row_first", "rows")]
    stream = stream.astype(np.uint32)
    return PackSelection.of(pack.footer, streams, stream, numbers, **time)


@cache
def released_packs():
    """Return one tenant's archived packs: format version 1, then version 2."""
    return [*stored_packs("6e3e39f", "shop"), *stored_packs("a370f99", "shop")]


def stored_packs(archive_name, tenant):
    path = Path(__file__).parents[1] / "stored" / f"{archive_name}.tar.gz"
    with tarfile.open(path) as archive:
        return [
            Pack.open(pa.py_buffer(archive.extractfile(member).read()))
            for member in archive
            if member.isfile() and f"chunks/{tenant}/packs/" in member.name
        ]
