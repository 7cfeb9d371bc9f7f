"""Reads of a head find each matching entry once; closed sections have cache keys."""

import random

import numpy as np
import pyarrow as pa
import pytest

from loki_py.ingester.head import head as heads
from loki_py.ingester.head.fragments import select_head, wanted_of
from loki_py.ingester.head.head import Head
from loki_py.ingester.head.stream_slots import StreamSlots
from loki_py.ingester.head.stream_table import TenantStreams
from loki_py.model.arrow_batch import ArrowBatch
from loki_py.model.batch import EntryBatch
from loki_py.model.labels import LabelSet
from loki_py.model.matchers import Matcher, MatchType
from loki_py.scan.scopes import FIRST_NS, Scope
from loki_py.scan.spec import Columns, ReadStats, Scan

APPS = 4


@pytest.fixture(autouse=True)
def small_sections(monkeypatch):
    monkeypatch.setattr(heads, "SECTION_BYTES", 400)
    monkeypatch.setattr(heads, "LONG_BYTES", 150)


class Filled:
    """A head, and the (app, timestamp, line, user) of its rows in order of arrival."""

    def __init__(self):
        self.table = TenantStreams(StreamSlots())
        self.head, self.rows = Head(self.table), []
        labels = [LabelSet.of({"app": str(n)}) for n in range(APPS)]
        self.table.add_all(labels, now_ns=0)

    def push(self, rows):
        self.rows += rows
        apps, times, *texts = zip(*rows, strict=True)
        line, user = (pa.array(each, pa.large_string()) for each in texts)
        metadata = {"user": user} if user.null_count < len(user) else {}
        batch = EntryBatch(
            (), np.array(apps, np.uint32), np.array(times), line, metadata
        )
        self.head.append((ArrowBatch.of(batch), 0, len(batch)), batch.stream, 0)
        self.head.index_staged()

    def fragments(self, apps=".+", start_ns=0, end_ns=10**9, **options):
        matchers = (Matcher("app", MatchType.REGEXP, apps),)
        wanted = wanted_of(
            self.table,
            self.table.index.select(matchers),
            Scan(matchers, start_ns, end_ns, Columns()),
        )
        return select_head(self.head, wanted, "t", 1, **options).fragments


def rows_of(fragment, columns=None, stats=None):
    batch = fragment.read(columns or Columns(), stats or ReadStats())
    users = batch.metadata.get("user", pa.nulls(len(batch))).to_pylist()
    apps = [int(batch.streams[each].get("app")) for each in batch.stream]
    times = batch.timestamp_ns.tolist()
    assert all(fragment.min_ns <= time <= fragment.max_ns for time in times)
    return [*zip(apps, times, batch.line.to_pylist(), users, strict=True)]


def in_order(pushes):
    filled = Filled()
    for push in range(pushes):
        filled.push([(app, 10 * push + app, "line", None) for app in range(APPS)])
    return filled


@pytest.mark.parametrize("seed", range(20))
def test_queries_between_pushes_find_each_entry_once_in_order_of_arrival(seed):
    rng, filled = random.Random(seed), Filled()
    spread = rng.choice((1, 5, 100))
    for push in range(30):
        choices = range(APPS), range(push, push + spread), "ab", (None, "u")
        filled.push([(*map(rng.choice, choices),) for _ in range(rng.randint(1, 6))])
        apps, start_ns = rng.choice(("0", "12", "0123")), rng.randrange(push + 1)
        end_ns, stats = start_ns + rng.choice((3, 999)), ReadStats()

        fragments = filled.fragments(f"[{apps}]", start_ns, end_ns)
        found = [row for each in fragments for row in rows_of(each, stats=stats)]

        wanted = [
            r for r in filled.rows if str(r[0]) in apps and start_ns <= r[1] < end_ns
        ]
        assert found == list(dict.fromkeys(wanted))
        assert stats.duplicates == len(wanted) - len(found)


@pytest.mark.parametrize(("newest_first", "times"), [(True, [22, 23]), (False, [0, 1])])
def test_read_with_a_limit_returns_only_the_newest_or_oldest_rows(newest_first, times):
    [fragment] = in_order(3).fragments()

    rows = rows_of(fragment, Columns(limit=2, newest_first=newest_first))

    assert [row[1] for row in rows] == times


@pytest.mark.parametrize("newest_first", [False, True])
def test_time_bounds_of_sections_ascend_in_arrival_order_despite_late_rows(
    newest_first,
):
    rng, filled = random.Random(1), Filled()
    for _ in range(30):
        filled.push([(app, rng.randrange(1000), "line", None) for app in range(APPS)])

    fragments = filled.fragments(newest_first=newest_first)

    bounds = [each.max_ns if newest_first else each.min_ns for each in fragments]
    assert bounds == sorted(bounds)
    assert len(set(bounds)) > 1
    assert [r for each in fragments for r in rows_of(each)] == [
        *dict.fromkeys(filled.rows)
    ]


def test_only_closed_sections_have_cache_keys_and_the_keys_are_stable():
    before = [each.cache_key for each in in_order(9).fragments()]

    after = [each.cache_key for each in in_order(13).fragments(start_ns=15)]

    assert [*map(bool, before)] == [True, True, False]
    assert after[:2] == before[:2]
    assert len(set(after)) == len(after) == 4


def test_scope_changes_the_cache_key_only_of_a_partly_covered_section():
    """Sections wholly inside the scope keep their key, so cached results stay usable.

    This matters because replicas differ in their newest seconds, which gives a query a
    new scope each time that it is repeated.
    """
    first, second, _ = in_order(9).fragments()
    scope = Scope(np.ones(APPS, np.bool_), ((FIRST_NS, 55),))

    whole, cut = first.restrict(scope), second.restrict(scope)

    assert whole.cache_key == first.cache_key
    assert cut.cache_key not in {"", second.cache_key}
    assert max(row[1] for row in rows_of(cut)) == 53


def test_head_snapshot_returns_the_rows_after_a_given_row_count():
    filled = in_order(9)
    times = [row[1] for row in filled.rows]

    for count in (0, 5, 16, 33, len(times)):
        after = filled.head.held().after(count)
        assert [t for batch in after for t in batch.timestamp_ns] == times[count:]
