"""Few lines over a long time, as a workload of `mixed.py`.

Fifty streams log the lines of `uniform_logs.py` at the same constant rate. Over a month
or a year, query time is then dominated by the overhead per pack and chunk, not by the
lines.
"""

from collections.abc import Iterator
from typing import ClassVar

import numpy as np
import polars as pl

from bench.workloads.mixed_logs import DAY_NS, HOUR_NS, NS_PER_S
from bench.workloads.queries import LINE, Query
from bench.workloads.reference import Entries, Lines, Names, Samples
from bench.workloads.uniform_logs import labels_of, logfmt_lines

STREAMS = 50
LINE_BYTES = 210
ALL = '{app=~".+"}'


class SparseLogs:
    """About `megabytes` of lines in [start_ns, end_ns), in one frame per day."""

    metadata: ClassVar = {}

    def __init__(
        self, *, seed: int, megabytes: float, start_ns: int, span_ns: int
    ) -> None:
        self.start_ns, self.end_ns = start_ns, start_ns + span_ns
        self.streams = [*map(labels_of, range(STREAMS))]
        self._seed, self._days = seed, span_ns // DAY_NS
        self._lines_per_day = round(megabytes * 1e6 / LINE_BYTES / self._days)

    def frames(self) -> Iterator[pl.DataFrame]:
        return map(self._frame, range(self._days))

    def _frame(self, day: int) -> pl.DataFrame:
        rows = np.arange(self._lines_per_day)
        times_ns = self.start_ns + day * DAY_NS + 1 + rows * (DAY_NS // len(rows))
        return pl.DataFrame(self.streams)[rows % STREAMS].with_columns(
            stream=rows % STREAMS,
            timestamp_ns=times_ns,
            line=logfmt_lines(times_ns, seed=(self._seed, day)),
        ).with_columns(status=LINE.str.extract(r"status=(\d+)"))  # fmt: skip

    def queries(self) -> list[Query]:
        hour_s, day_s = HOUR_NS // NS_PER_S, DAY_NS // NS_PER_S
        trace = self._frame(self._days // 2)["line"].str.extract(r"trace_id=(\w+)")[0]
        index, apps = {"kind": "index"}, Names("app")
        return [
            Query.over(self, "stats", ALL, Entries(), route="index/stats", **index),
            Query.over(self, "volume", ALL, apps, route="index/volume", **index),
            Query.over(
                self, "hourly_counts", f"sum by (env) (count_over_time({ALL} [1h]))",
                Samples(hour_s, {"env": "env"}),
            ),
            Query.over(
                self, "count_by_logfmt_field",
                'sum by (status) (count_over_time({app="app1"} | logfmt [1d]))',
                Samples(day_s, {"status": "status"}), streams=pl.col("app") == "app1",
            ),
            Query.over(
                self, "id_in_lines", f'{ALL} |= "{trace}"', Lines(),
                LINE.str.contains(trace),
            ),
            Query.over(self, "newest_of_all", ALL, Lines(), kind="limit"),
        ]  # fmt: skip
