"""Entries to push to an ingester, and the rows that it must return."""

import asyncio

from fakes.ingester_rig import SECOND, A, B

from loki_py.index.files import decode_index_file
from loki_py.model.matchers import Matcher, MatchType
from loki_py.scan.spec import ReadStats, Scan

ALL = Scan((Matcher("app", MatchType.REGEXP, ".+"),), 0, 2**62)


async def rows_of(ingester, scan=ALL, tenant="t"):
    """Return all entries that the ingester selects, as sorted tuples."""
    stats = ReadStats()
    rows = []
    selection = await ingester.select(tenant, scan)
    for fragment in selection.fragments:
        batch = await asyncio.to_thread(fragment.read, scan.columns, stats)
        rows += [
            (batch.streams[s].text, t, line)
            for s, t, line in zip(
                batch.stream.tolist(),
                batch.timestamp_ns.tolist(),
                batch.line.to_pylist(),
                strict=True,
            )
        ]
    return sorted(rows)


def expected(rig, *rows):
    return sorted(
        ((A, B)[s].text, rig.clock.time_ns + t * SECOND, line) for s, t, line in rows
    )


THREE = ((0, 1, "one"), (1, 1, "two"), (0, 2, "three"))


def entries_flushed(rig):
    files = [decode_index_file(index) for _, _, index in rig.flushed]
    return sum(file.chunks["entries"].sum() for file in files)
