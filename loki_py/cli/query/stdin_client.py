"""Queries over lines of standard input, evaluated in this process.

All lines form the stream `{source="logcli"}`, with timestamps one nanosecond apart.
As with logcli, the selector of a query is ignored and may be left out. Metric queries
are evaluated once, right after the last line.
"""

import time
from collections.abc import Iterator

import numpy as np
import pyarrow as pa

from loki_py.api.query.encode import encode_result
from loki_py.api.query.stats import stats_of
from loki_py.cli.ingest.push import lines_of_input, texts_of
from loki_py.cli.terminal import say
from loki_py.client.connection import QUERY, Params
from loki_py.logql.ast import LogQuery
from loki_py.logql.parser import parse
from loki_py.logql.plan import plan_of, run
from loki_py.model.batch import EntryBatch
from loki_py.model.labels import LabelSet
from loki_py.querier.requests import QueryCost
from loki_py.scan.fragments import BatchFragment
from loki_py.scan.spec import ReadStats

STREAM = LabelSet.of({"source": "logcli"})
SERIES_MAX = 1024


class StdinClient:
    """Evaluates a query over standard input, and responds as a server would."""

    def get(self, path: str, params: Params) -> bytes:
        request = dict(params)
        text = request["query"].strip()
        if text.startswith("|"):
            text = f"{STREAM.text} {text}"
        expr = parse(text)
        fragments = list(_read_fragments())
        began_ns = time.monotonic_ns()
        read = ReadStats(
            head_rows=sum(len(fragment.batch) for fragment in fragments),
            head_bytes=sum(fragment.batch.total_line_bytes() for fragment in fragments),
        )
        end_ns = fragments[-1].max_ns + 1 if fragments else time.time_ns()
        plan = plan_of(
            expr,
            start_ns=fragments[0].min_ns if fragments else end_ns - 1,
            end_ns=end_ns,
            limit=max(read.head_rows, 1),
            forward=request.get("direction") == "forward",
            instant=path == QUERY or not isinstance(expr, LogQuery),
            series_max=SERIES_MAX,
        )
        result = run(
            plan, lambda scan: fragments[::-1] if scan.newest_first else fragments
        )
        cost = QueryCost(
            read,
            exec_ns=time.monotonic_ns() - began_ns,
            rows_matched=result.rows_matched,
            streams_matched=1,
        )
        return encode_result(result.data, stats_of(cost), result.warnings)

    def url_of(self, _path: str, _params: Params) -> str:
        return "standard input"


def _read_fragments() -> Iterator[BatchFragment]:
    next_ns, has_warned = time.time_ns(), False
    for lines in lines_of_input(None):
        strings, invalid = texts_of([line for line in lines if line])
        if invalid and not has_warned:
            has_warned = True
            say("standard input is not all UTF-8; invalid bytes become \ufffd")
        if strings:
            times = np.arange(next_ns, next_ns + len(strings), dtype=np.int64)
            stream = np.zeros(len(strings), np.uint32)
            column = pa.array(strings, pa.large_string())
            yield BatchFragment(EntryBatch((STREAM,), stream, times, column))
            next_ns += len(strings)
