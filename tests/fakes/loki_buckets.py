"""Buckets that Loki wrote, and the entries that Loki returned from them."""

import gzip
import json
from pathlib import Path

from fakes.archives import extract

FOLDER = Path(__file__).parents[1] / "importing" / "loki_buckets"
NAMES = sorted(path.name.removesuffix(".tar.gz") for path in FOLDER.glob("*.tar.gz"))


def unpacked(name, folder):
    """Extract a bucket; return the directory that contains `index/`."""
    extract(FOLDER / f"{name}.tar.gz", folder)
    return next(folder.rglob("index")).parent


def entry(tenant, labels, time_ns, line, metadata):
    """Return an entry in a form that can be sorted."""
    pairs = tuple(sorted(pair for pair in metadata.items() if pair[1]))
    return tenant, tuple(sorted(labels.items())), time_ns, line, pairs


def expected(name):
    with gzip.open(FOLDER / f"{name}.expected.jsonl.gz") as file:
        rows = map(json.loads, file)
        return sorted(
            entry(r["tenant"], r["labels"], r["ns"], r["line"], r["metadata"] or {})
            for r in rows
        )
