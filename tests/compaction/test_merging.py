"""Merges keep every entry once, and store it under the day of its timestamp."""

import errno
import json
import random

import pyarrow as pa
import pytest
from fakes.compactors import DAY, HOUR, NOON, S, rows
from fakes.flushes import flush
from fakes.format_pages import json_example

from loki_py.chunks.pack.reader import Pack
from loki_py.compaction import schedule
from loki_py.compaction.merging import MergeJob, merge_files
from loki_py.compaction.schedule import Group
from loki_py.compaction.workspace import Superseded
from loki_py.deletion.due import Due
from loki_py.index.files import MergeRecord, decode_index_file, encode_index_file
from loki_py.model.matchers import Matcher, MatchType
from loki_py.model.object_keys import day_of
from loki_py.model.tombstones import Retention, StreamRetention


async def test_merge_deduplicates_replicas_that_flushed_at_different_points(world):
    for hour in range(4):
        world.flush(hour)
    flush(world.store, rows(0) + rows(1)[:7], now_ns=NOON, writer="i-1")
    flush(world.store, rows(1)[4:] + rows(2) + rows(3), now_ns=NOON, writer="i-1")
    before = await world.rows()

    [work] = await world.run()

    assert (work.entries, work.duplicates, work.packs_written) == (60, 63, 1)
    assert await world.rows() == before
    await world.settle()
    assert await world.rows() == before
    assert len(world.objects()) == 2
    assert await world.run() == []


async def test_entries_are_filed_by_timestamp_not_by_flush_time(world):
    """Duplicate entries span three days, and some are flushed with a wrong clock."""
    for days_off in (0, 1, -5, 400):
        found = rows(-13) + rows(11) + rows(13)
        flush(world.store, found, now_ns=NOON + days_off * DAY)
    before = await world.rows()

    await world.settle()

    days = ["2023-11-13", "2023-11-14", "2023-11-15"]
    assert [(file.day, day_of(file.oldest_ns)) for file in world.live()] == [
        (day, day) for day in days
    ]
    assert [key.split("/")[2] for key in world.objects()] == days * 2
    assert len(world.lines_on_disk()) == 45
    assert await world.rows() == before


async def test_entries_scattered_over_many_days_are_split_into_one_file_per_day(world):
    times = [-S, 0, NOON - 9_000 * DAY, *(NOON - day * DAY for day in range(40))]
    flush(world.store, [({"app": "a"}, at, "x") for at in times], now_ns=NOON)
    before = await world.rows()

    await world.settle()

    assert len(world.live()) == 42
    assert await world.rows() == before
    assert await world.run() == []


async def test_todays_files_merge_at_once_if_they_are_replicas_and_else_by_size_tier(
    world,
):
    """Today's large file is not rewritten whenever a small file arrives."""
    world.clock.time_ns = NOON + 11 * HOUR
    rng = random.Random(1)
    large = [({"app": "a"}, NOON - n * S, rng.randbytes(99).hex()) for n in range(3000)]
    first = flush(world.store, large, now_ns=NOON)
    for hour in range(1, schedule.TIER_FILES):
        world.flush(hour)
    assert await world.compactor.run_scheduled() == []

    world.flush(schedule.TIER_FILES)
    [work] = await world.run(closed=False)
    assert (work.packs_replaced, work.duplicates) == (schedule.TIER_FILES, 0)

    for writer in ("i-0", "i-1", "i-2"):
        world.flush(10, writer=writer)
    [work] = await world.compactor.run_scheduled()
    assert work.duplicates == 30
    assert first in [file.key for file in world.live()]

    await world.run(after=2 * HOUR, closed=False)
    assert len(world.live()) == 1


async def test_late_lines_do_not_rewrite_a_closed_day_every_round(world):
    rng = random.Random(1)
    large = [({"app": "a"}, NOON - n * S, rng.randbytes(99).hex()) for n in range(3000)]
    first = flush(world.store, large, now_ns=NOON)
    world.flush(1, 24)

    await world.compactor.run_scheduled()
    assert first in [file.key for file in world.live()]

    await world.run(after=HOUR, closed=False)
    assert [file.day for file in world.live()] == ["2023-11-14", "2023-11-15"]


async def test_many_files_are_merged_in_steps(world, monkeypatch):
    monkeypatch.setattr(schedule, "FILES_AT_ONCE_MAX", 3)
    for hour in range(10):
        world.flush(hour)

    await world.settle()

    assert len(await world.rows()) == 150
    assert len(world.objects()) == 2


@pytest.mark.parametrize(
    ("rest", "is_deleted"),
    [
        ('| json | level!="error"', lambda line: '"error"' not in line),
        ('| json | level="debug"', lambda line: '"debug"' in line),
        ('|= "password="', lambda line: "password=" in line),
        ('|> ""', lambda line: not line),
        ('|> "level=<_>" or ""', lambda line: line[:6] in {"level=", ""}),
    ],
)
async def test_delete_predicate_sees_lines_not_shapes(world, rest, is_deleted):
    rng = random.Random(1)

    def line(level, **more):
        fields = {"level": level, "trace": rng.randbytes(32).hex(), **more}
        return json.dumps(fields, separators=(",", ":"))

    lines = [line(rng.choice(["info"] * 9 + ["debug"])) for _ in range(4000)]
    odd = ({"msg": 'a "b"\n'}, {"in": [{"db": {"code": [1]}}]}, {"ctx": {"level": 3}})
    lines += [line("error", **more) for more in odd]
    lines += ["level=debug password=x", ""]
    found = [({"app": "a"}, NOON + n, text) for n, text in enumerate(lines)]
    flush(world.store, found, now_ns=NOON, is_merged=True)
    [key] = world.objects("packs")
    assert all(Pack.open(pa.py_buffer(world.store.get(key))).footer.shape_details)
    world.delete(f'{{app="a"}} {rest}')

    await world.settle()

    assert sorted(world.lines_on_disk()) == sorted(
        x for x in lines if not is_deleted(x)
    )
    assert world.states() == ["processed"]


async def test_fully_expired_pack_is_dropped_without_being_read(world):
    world.flush(-48)
    world.flush(0)
    world.store.put(world.objects("packs")[0], b"unreadable")
    world.set_limits(retention_period="48h")

    done = await world.settle()

    assert sum(work.removed for work in done) == 15
    assert len(world.lines_on_disk()) == 15


async def test_merge_that_hits_a_full_disk_leaves_the_store_unchanged(
    world, monkeypatch
):
    """The failed merge deletes the packs that it wrote, and a retry succeeds."""
    for hour in range(3):
        world.flush(hour, hour - 24)
    before, put = world.objects(), world.store.put

    def put_one(key, source):
        if "/packs/" in key and world.objects() != before:
            raise OSError(errno.ENOSPC, "No space left on device")
        put(key, source)

    monkeypatch.setattr(world.store, "put", put_one)
    [work] = await world.run()
    assert "No space left" in work.problem
    assert world.objects() == before

    monkeypatch.undo()
    [work] = await world.run()
    assert (work.problem, work.entries) == ("", 90)


async def test_slower_of_two_compactors_publishes_nothing(world):
    known = {world.flush(0), world.flush(1)}
    job = MergeJob("t", Group(tuple(world.live())), Due(), known)
    merge_files(world.space, job)
    before = world.objects()

    with pytest.raises(Superseded):
        merge_files(world.space, job)
    assert world.objects() == before


async def test_two_compactors_that_both_publish_cause_no_duplicates(world, monkeypatch):
    world.flush(0)
    world.flush(1)
    before = await world.rows()
    monkeypatch.setattr("loki_py.compaction.merging._check_current", lambda *_: None)
    job = MergeJob("t", Group(tuple(world.live())), Due())
    for _ in range(2):
        merge_files(world.space, job)
    assert await world.rows() == before

    await world.settle()

    assert await world.rows() == before
    assert len(world.lines_on_disk()) == 30


def test_merge_record_matches_the_example_in_the_docs():
    matchers = (Matcher("env", MatchType.EQUAL, "dev"),)
    record = MergeRecord(
        packs=("t/packs/2023-11-14/01HF7YAT00000000000000000A-i-0.parquet",),
        requests=("7b6d01aa",),
        retention=Retention(31 * DAY, (StreamRetention(matchers, DAY, 1),)),
        now_ns=NOON,
    )
    data = encode_index_file([], tenant="t", writer="c-0", merge=record)

    assert json_example("index.md", "merge") in data
    assert decode_index_file(data).merge == record
