"""Which queries use each optimization, and how a response shows that one was used.

The only part of the model test that knows how the store reads.
"""

from collections.abc import Iterator

from store_model.entries import Entry
from store_model.queries import EVERYTHING, LogQuery, MetricQuery, Query, selector

STATISTICS = {
    "Bloom filters": ("skipped", "rowGroups", "withoutText"),
    "rollups": ("skipped", "lines", "summedUp"),
    "promoted columns": ("skipped", "lines", "promoted"),
    "hot tier": ("skipped", "chunks", "heldLocally"),
    "result cache": ("cache", "result", "entriesFound"),
}

BULK_ENTRIES = 2500
"""So many entries of one service in one pack get all of them."""


def dashboard(sample: Entry, start_ns: int, end_ns: int) -> list[Query]:
    """Return queries that together use every optimization if they are repeated."""
    web = selector("service_name", "web").parsed("logfmt")
    api = selector("service_name", "api").parsed("json")
    return [
        LogQuery(EVERYTHING.containing(sample.id), start_ns, end_ns),
        MetricQuery(EVERYTHING, start_ns, end_ns, by=["host", "detected_level"]),
        MetricQuery(web.where("level", "error"), start_ns, end_ns, by=["status"]),
        MetricQuery(api.where("status", "500"), start_ns, end_ns, by=["level"]),
    ]


def used_by_query(stats: dict) -> Iterator[str]:
    for name, path in STATISTICS.items():
        value = stats
        for key in path:
            value = (value or {}).get(key)
        if value:
            yield name
