"""Measure what a phase of `live.py` costs the members of a store."""

import contextlib
import os
import re
import sys
import tempfile
import time
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path
from unittest import mock

import numpy as np

from bench.support.server import (
    cpu_s_of,
    main_thread_cpu_s_of,
    memory_of,
    reset_peak_memory,
)
from bench.support.stores import Loki, Store, request

SERIES = {
    Store.name: {
        "calls": r'loki_py_grpc_calls_total\{method="Push\w*"\}',
        "fsyncs": "loki_ingester_wal_fsyncs",
        "wal_bytes": "loki_ingester_wal_logged_bytes_total",
        "cuts": "loki_ingester_cuts_total",
        "flushes": "loki_ingester_flush_seconds_count",
        "merges": "loki_compactor_merges_total",
    },
    Loki.name: {
        "calls": r'loki_request_duration_seconds_count\{.*"/logproto.Pusher/Push".*\}',
        "wal_bytes": "loki_ingester_wal_logged_bytes_total",
    },
}
"""For each store and counter, a regular expression for the series to add up."""

PAUSE_BUCKET = r'(?m)^loki_py_event_loop_pause_seconds_bucket\{le="(.+)"\} (\S+)'

METRICS_LAG_S = 1.2
"""The wait for the slowest replica, and for the WAL's metrics."""


def values_of(series: str, metrics: str) -> list[float]:
    return [*map(float, re.findall(rf"(?m)^{series} (\S+)", metrics))]


def counters_of(nodes: Sequence[Store]) -> dict[str, np.ndarray]:
    """Return each counter's value by member; omit those that no member reports."""
    texts = [request(f"{node.url}/metrics").decode() for node in nodes]
    found = {
        name: [values_of(series, text) for text in texts]
        for name, series in SERIES[nodes[0].name].items()
    }
    return {n: np.array([*map(sum, each)]) for n, each in found.items() if any(each)}


def pauses_of(nodes: Sequence[Store]) -> Counter[float]:
    """Return how many half seconds had a longest pause above each number of ms."""
    found = Counter()
    for node in nodes if nodes[0].name == Store.name else ():
        buckets = re.findall(PAUSE_BUCKET, request(f"{node.url}/metrics").decode())
        for bound_s, count in buckets:
            found[float(bound_s) * 1e3] += float(buckets[-1][1]) - float(count)
    return found


@contextlib.contextmanager
def resources(nodes: Sequence[Store]) -> Iterator[dict]:
    """Yield a dict that is filled on exit with the block's time, CPU and memory."""
    pids, figures = [node.pid for node in nodes], {}
    for pid in pids:
        reset_peak_memory(pid)

    def clocks() -> np.ndarray:
        return np.array([[*map(of, pids)] for of in (cpu_s_of, main_thread_cpu_s_of)])

    pauses = pauses_of(nodes)
    before, begin_s = clocks(), time.monotonic()
    yield figures
    seconds, (cpu_s, loop_s) = time.monotonic() - begin_s, clocks() - before
    figures |= {"seconds": seconds, "cores": cpu_s.sum() / seconds}
    figures["busiest_cpu"] = cpu_s.max() / cpu_s.mean()
    memories = [*map(memory_of, pids)]
    figures["memory_mib"] = max(each["resident_mib_highest"] for each in memories)
    figures["anonymous_mib"] = max(each["anonymous_mib"] for each in memories)
    if nodes[0].name == Store.name:
        figures["event_loop_share"] = loop_s.sum() / cpu_s.sum()
    if later := pauses_of(nodes):
        # The histogram gives only an upper bound.
        figures["pause_ms"] = min(ms for ms in later if later[ms] == pauses[ms])


@contextlib.contextmanager
def push_costs(nodes: Sequence[Store]) -> Iterator[dict]:
    """Like `resources`, with the costs per push; the block sets the key `pushes`."""
    time.sleep(METRICS_LAG_S)
    before = counters_of(nodes)
    with resources(nodes) as figures:
        yield figures
    time.sleep(METRICS_LAG_S)
    used = {n: after - before.get(n, 0) for n, after in counters_of(nodes).items()}
    figures["pushes_per_s"] = figures["pushes"] / figures["seconds"]
    if not figures["pushes"]:
        return
    figures["cpu_ms_per_push"] = figures["cores"] / figures["pushes_per_s"] * 1e3
    for name in ("calls", "fsyncs"):
        if name in used:
            figures[f"{name}_per_push"] = used[name].sum() / figures["pushes"]
    if np.any(wal_bytes := used.get("wal_bytes")):
        figures["busiest_ingester"] = wal_bytes.max() / wal_bytes.mean()


@contextlib.contextmanager
def etcd_costs(endpoint: str, members: int) -> Iterator[dict]:
    """Yield a dict that is filled on exit with etcd's writes and growth per member."""

    def counters() -> np.ndarray:
        text = request(f"http://{endpoint}/metrics").decode()
        names = "etcd_mvcc_put_total", "etcd_mvcc_db_total_size_in_use_in_bytes"
        return np.array([time.monotonic(), *(values_of(n, text)[0] for n in names)])

    figures, before = {}, counters()
    yield figures
    seconds, writes, grown_bytes = counters() - before
    figures["etcd_writes_per_member_s"] = writes / members / seconds
    figures["etcd_mb_per_member_day"] = grown_bytes / 1e6 / members / seconds * 86_400


@contextlib.contextmanager
def counting_calls() -> Iterator[Callable[[], int]]:
    """Count the Python calls of all servers that start in this block."""
    counter = Path(__file__).with_name("call_counter")
    with (
        tempfile.TemporaryDirectory(prefix="calls-") as folder,
        mock.patch.dict(os.environ, PYTHONPATH=str(counter), LIVE_CALLS=folder),
    ):
        yield lambda: sum(
            int.from_bytes(path.read_bytes(), sys.byteorder)
            for path in Path(folder).iterdir()
        )
