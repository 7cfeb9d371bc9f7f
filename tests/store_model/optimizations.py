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
    webs, apis = selector("service_name", "web"), selector("service_name", "api")
    web, api = webs.parsed("logfmt"), apis.parsed("json")
    either = EVERYTHING.then(
        f'|~ "(?i){sample.id.upper()}|LEVEL=ERROR"',
        lambda e: sample.id in e.line or "level=error" in e.line.lower(),
    )
    return [
        LogQuery(EVERYTHING.containing(sample.id), start_ns, end_ns),
        MetricQuery(EVERYTHING, start_ns, end_ns, by=["host", "detected_level"]),
        MetricQuery(web.where("level", "error"), start_ns, end_ns, by=["status"]),
        MetricQuery(api.where("status", "500"), start_ns, end_ns, by=["level"]),
        MetricQuery(webs.parsed_by_both("logfmt"), start_ns, end_ns, by=["status"]),
        MetricQuery(apis.parsed_by_both("json"), start_ns, end_ns, by=["status"]),
        LogQuery(either, start_ns, end_ns),
    ]


def used_by_query(stats: dict) -> Iterator[str]:
    for name, path in STATISTICS.items():
        value = stats
        for key in path:
            value = (value or {}).get(key)
        if value:
            yield name
