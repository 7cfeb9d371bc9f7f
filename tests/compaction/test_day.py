"""A tenant's day is merged: the same answers from few packs."""

import polars as pl
import pytest
from fakes.flushes import flush, rows_stored
from fakes.memory_store import MemoryStore

from loki_py.compaction.day import DayMerger, Superseded, TenantDay
from loki_py.index.files import decode_index_file
from loki_py.model.matchers import Matcher, MatchType
from loki_py.model.removals import NO_REMOVALS, Removal, Removals, Retention
from loki_py.runtime.clock import ManualClock

S = 1_000_000_000
HOUR = 3_600 * S
DAY = 24 * HOUR
NOON = 1_699_963_200 * S  # 2023-11-14
PLACE = TenantDay("t", "2023-11-14")


def rows(hour, *, apps=3, count=5, extra=""):
    """One line a second of each app, from an hour of the day on."""
    return [
        (
            {"app": f"app{app}"},
            NOON + hour * HOUR + second * S,
            f"{app} {second}{extra}",
        )
        for app in range(apps)
        for second in range(count)
    ]


@pytest.fixture
def store():
    return MemoryStore()


@pytest.fixture
def merger(store, tmp_path):
    return DayMerger(store, "c-0", tmp_path / "compactor", ManualClock(NOON + DAY))


def files_of(store):
    keys = list(store.list("t/index/"))
    return {key: decode_index_file(store.get(key)) for key in keys}


async def test_merged_day_answers_as_before_from_one_index_file(store, merger):
    """Replicas that cut their chunks differently have each line once."""
    for hour in range(4):
        flush(store, rows(hour), now_ns=NOON + hour * HOUR, writer="i-0")
    flush(store, rows(0) + rows(1)[:7], now_ns=NOON + 2 * HOUR, writer="i-1")
    flush(store, rows(1)[4:] + rows(2) + rows(3), now_ns=NOON + 3 * HOUR, writer="i-1")
    before = await rows_stored(store, now_ns=NOON)
    files = files_of(store)

    outcome = merger.merge(PLACE, files, NO_REMOVALS)

    assert (outcome.rows, outcome.packs_written, outcome.packs_kept) == (60, 1, 0)
    assert outcome.duplicates == 60 + 3
    assert await rows_stored(store, now_ns=NOON) == before
    assert decode_index_file(outcome.index).replaces == tuple(sorted(files))
    for key in [*outcome.replaced_packs, *files]:
        store.delete(key)
    assert await rows_stored(store, now_ns=NOON) == before
    assert len(list(store.list(""))) == 2


async def test_rows_of_other_days_get_packs_of_their_own(store, merger):
    """So that a whole pack can expire."""
    for hour in (-13, 0, 12):
        flush(store, rows(hour) + rows(hour + 1), now_ns=NOON)
    before = await rows_stored(store, now_ns=NOON)

    outcome = merger.merge(PLACE, files_of(store), NO_REMOVALS)

    chunks = decode_index_file(outcome.index).chunks
    day = pl.concat([pl.col("from"), pl.col("through")]) // DAY
    days = chunks.group_by("pack").agg(day.n_unique())["from"].to_list()
    assert outcome.packs_written + outcome.packs_kept == 3
    assert days == [1, 1, 1]
    assert await rows_stored(store, now_ns=NOON) == before


async def test_late_flush_is_merged_with_what_was_merged(store, merger):
    """Packs of days that it has no rows of stay."""
    flush(store, rows(0), now_ns=NOON)
    flush(store, rows(-24) + rows(1), now_ns=NOON)
    first = merger.merge(PLACE, files_of(store), NO_REMOVALS)
    late = flush(store, rows(2), now_ns=NOON + 3 * HOUR)
    before = await rows_stored(store, now_ns=NOON)
    files = files_of(store)

    second = merger.merge(
        PLACE, {key: files[key] for key in (first.index_key, late)}, NO_REMOVALS
    )

    assert (second.packs_written, second.packs_kept, second.rows) == (1, 1, 45)
    assert set(decode_index_file(second.index).replaces) == set(files)
    assert await rows_stored(store, now_ns=NOON) == before


def test_day_of_one_index_file_is_left_alone(store, merger):
    """Also one that was merged."""
    flush(store, rows(0), now_ns=NOON)
    assert merger.merge(PLACE, files_of(store), NO_REMOVALS) is None
    flush(store, rows(1), now_ns=NOON)
    outcome = merger.merge(PLACE, files_of(store), NO_REMOVALS)

    files = {outcome.index_key: decode_index_file(outcome.index)}
    assert merger.merge(PLACE, files, NO_REMOVALS) is None


async def test_deleted_and_expired_rows_are_not_written_again(store, merger):
    """What expired as a whole goes without being read."""
    old = [(labels, time - 2 * DAY, line) for labels, time, line in rows(0)]
    flush(store, old, now_ns=NOON)
    flush(store, rows(0), now_ns=NOON)
    for key in list(store.list("t/packs/"))[:1]:
        store.delete(key)
    app1 = (Matcher("app", MatchType.EQUAL, "app1"),)
    removals = Removals(
        (Removal(app1, NOON + S, NOON + 3 * S),),
        retention=Retention(DAY),
        now_ns=NOON,
    )

    outcome = merger.merge(PLACE, files_of(store), removals)

    assert (outcome.rows, outcome.removed) == (13, 17)
    kept = await rows_stored(store, now_ns=NOON)
    assert [row for row in kept if row[0] == {"app": "app1"}] == [
        ({"app": "app1"}, NOON + second * S, f"1 {second}", {}, {})
        for second in (0, 3, 4)
    ]


async def test_second_compactor_publishes_nothing(store, merger):
    """It merged the same files, and was slower."""
    flush(store, rows(0), now_ns=NOON)
    flush(store, rows(1), now_ns=NOON)
    files = files_of(store)
    merger.merge(PLACE, files, NO_REMOVALS)
    listed = list(store.list("t/index/"))

    with pytest.raises(Superseded):
        merger.merge(PLACE, files, NO_REMOVALS)
    assert list(store.list("t/index/")) == listed
