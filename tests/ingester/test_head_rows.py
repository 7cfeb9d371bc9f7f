"""Heads put in order of streams: the same rows are found, before and after."""

import numpy as np
import pyarrow as pa
import pytest

from loki_py.ingester import head as heads
from loki_py.ingester.head import Head, runs_of
from loki_py.ingester.selection import (
    all_of,
    fragments_of_head,
    selected_of,
    wanted_of,
)
from loki_py.ingester.stream_table import StreamTable
from loki_py.model.batch import EntryBatch
from loki_py.model.labels import LabelSet
from loki_py.model.matchers import Matcher, MatchType
from loki_py.model.scan import Columns, ReadStats, Scan

APPS = 40
ROWS = 50
"""Rows of a push, and of each part that is put in order."""


@pytest.fixture(autouse=True)
def small_parts(monkeypatch):
    line = len("0 of app0")
    monkeypatch.setattr(heads, "ORDERED_BYTES", ROWS * (line + 24))


def filled(pushes):
    """Return a table and a head: in each push two rows of each app, mixed."""
    table, head = StreamTable(), Head()
    labels = [LabelSet.of({"app": f"app{n}"}) for n in range(APPS)]
    refs = np.array(table.add_all(labels, now_ns=0), np.uint32)
    for push in range(pushes):
        stream = np.tile(np.roll(refs, push), 2)
        times = push * 1_000 + np.arange(len(stream))
        lines = [f"{time} of app{ref}" for ref, time in zip(stream, times, strict=True)]
        piece = EntryBatch((), stream, times, pa.array(lines, pa.large_string()))
        head.append(piece, runs_of(stream, times), table)
    return table, head


def scan_of(*apps, start_ns=0, end_ns=10**9, columns=None):
    matcher = Matcher("app", MatchType.REGEXP, "|".join(apps))
    return Scan((matcher,), start_ns, end_ns, columns or Columns())


def found(table, head, scan):
    units = fragments_of_head(head, wanted_of(table, scan), "head/1")
    batches = [unit.read(scan.columns, ReadStats()) for unit in units]
    assert all(len(b) <= u.rows_max for b, u in zip(batches, units, strict=True))
    return sorted(line for batch in batches for line in batch.line.to_pylist())


@pytest.mark.parametrize(
    ("apps", "span"),
    [(["app3"], (0, 10**9)), (["app3", "app7"], (1_500, 4_020)), (["app.+"], (0, 3))],
    ids=["one", "some in time", "all in time"],
)
def test_queries_find_the_same_rows_while_more_of_them_are_in_order(apps, span):
    table, head = filled(pushes=6)
    scan = scan_of(*apps, start_ns=span[0], end_ns=span[1])
    first = found(table, head, scan)

    while len(head.held().batches) > 1:
        found(table, head, scan_of("app1"))
        assert found(table, head, scan) == first

    assert len(first) > 0
    assert len(head.held()) == head.rows == 6 * 2 * APPS


def test_rows_of_a_stream_stay_in_order_of_arrival():
    table, head = filled(pushes=6)
    for _ in range(8):
        found(table, head, scan_of("app1"))

    (unit,) = fragments_of_head(
        head, wanted_of(table, scan_of("app5", "app6")), "head/1"
    )

    batch = unit.read(Columns(line=False), ReadStats())
    assert np.bincount(batch.stream).tolist() == [12, 12]
    for stream in (0, 1):
        assert (np.diff(batch.timestamp_ns[batch.stream == stream]) > 0).all()


def test_rows_behind_those_that_came_first_are_the_same_ones():
    """Whoever has counted the first rows goes on behind them."""
    table, head = filled(pushes=4)
    for _ in range(3):
        found(table, head, scan_of("app1"))
    held = head.held()
    assert len(held.ordered) == 3

    for rows in (0, 70, 2 * ROWS, 3 * ROWS + 5, head.rows):
        behind = [line for batch in held.after(rows) for line in batch.line.to_pylist()]
        times = sorted(int(line.partition(" ")[0]) for line in behind)
        whole = [push * 1_000 + n for push in range(4) for n in range(2 * APPS)]
        assert times == whole[rows:]


def test_a_head_in_order_is_cut_whole():
    table, head = filled(pushes=3)
    while len(head.held().batches) > 1:
        found(table, head, scan_of("app1"))

    whole = selected_of(head.held(), all_of(head.refs(), table))

    assert len(whole) == head.rows
