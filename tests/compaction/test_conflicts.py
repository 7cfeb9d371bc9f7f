"""Files that the lake leaves out are merged, without rewriting the day each time."""

import io
import random

import polars as pl
import pytest
from fakes.compactors import HOUR, NOON, S, rows
from fakes.flushes import flush
from fakes.lakes import table_rows

from loki_py.compaction import schedule
from loki_py.compaction.catalog import pack_keys_of

SWITCH = {"app": "switch"}


@pytest.fixture(autouse=True)
def no_file_is_tiny(monkeypatch, world):
    monkeypatch.setattr(schedule, "TINY_PACK_SHARE", 0)
    world.clock.time_ns = NOON + HOUR


async def flush_and_merge(world, found, **how):
    world.clock.advance(S)
    flush(world.store, found, now_ns=world.clock.now_ns(), **how)
    await world.run(closed=False)


def seconds(first, end):
    return [(SWITCH, NOON + n * S, f"{n}") for n in range(first, end)]


async def test_flushes_that_share_a_second_are_in_the_table_after_each_round(world):
    for n in range(6):
        last = SWITCH, NOON + 10 * (n + 1) * S, "last"
        await flush_and_merge(world, [*seconds(10 * n, 10 * n + 10), last])

        assert table_rows(world) == 11 * (n + 1)

    assert len(world.lines_on_disk()) <= 3 * 66  # flushed once, and merged twice
    assert await world.run(closed=False) == []


async def test_replicas_that_flush_in_turn_are_in_the_table_once(world):
    for n in range(1, 7):
        found = seconds(max(10 * n - 14, 0), 10 * n)
        await flush_and_merge(world, found, writer=f"i-{n % 3}")

        assert table_rows(world) == 10 * n


async def test_files_that_overlap_in_time_but_in_no_stream_are_not_merged(world):
    await flush_and_merge(world, seconds(0, 10))
    await flush_and_merge(world, [({"app": "b"}, NOON + n * S, "") for n in (9, 20)])

    assert len(world.objects("packs")) == 2
    assert table_rows(world) == 12


async def test_late_lines_rewrite_a_large_file_at_most_once_an_hour(world):
    await flush_and_merge(world, rows(0, apps=100, count=3))
    await flush_and_merge(world, [({"app": "app0"}, NOON + 1, "late")])
    assert table_rows(world) == 301
    packs = pack_keys_of(world.live())

    await flush_and_merge(world, [({"app": "app0"}, NOON + 2, "late")])
    assert packs < pack_keys_of(world.live())

    await world.run(after=HOUR, closed=False)
    assert table_rows(world) == 302


async def test_equal_timestamps_keep_their_order_beside_a_cut(world):
    """The last flush joins the newer file of a cut, and ties with the older one."""
    large = {"app": "b"}, NOON, random.Random(0).randbytes(100_000).hex()
    await flush_and_merge(world, [large, *seconds(0, 11)])
    await flush_and_merge(world, seconds(10, 20))
    assert len(world.live()) == 2
    late = [(SWITCH, NOON - S, "early"), (SWITCH, NOON, "second"), *seconds(20, 21)]
    await flush_and_merge(world, late)
    assert len(world.live()) == 2

    await world.run()

    [key] = pack_keys_of(world.live())
    lines = pl.read_parquet(io.BytesIO(world.store.get(key)))["line"].to_list()
    assert lines.index("0") < lines.index("second")
