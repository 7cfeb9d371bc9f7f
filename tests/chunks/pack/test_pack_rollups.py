"""Rollups plus the rows they do not cover give the same result as a full scan."""

import random

import numpy as np
import pytest
from fakes.entry_batches import batch_of
from fakes.packs import released_packs, selection_of
from fakes.rigs.pack_files import opened, sorted_batch, written
from fakes.sums import points_of

from loki_py.base.time_units import HOUR_NS, MINUTE_NS
from loki_py.chunks.pack import rollup_writer
from loki_py.chunks.pack.reader import row_read
from loki_py.chunks.pack.rollup_reader import PackRollups, blocks_for, counted
from loki_py.chunks.pack.rollups import decoded_blocks
from loki_py.chunks.pack.selection import PackChunks
from loki_py.logql.parser import parse
from loki_py.logql.plan import plan_of
from loki_py.model.labels import labels_of_canonical
from loki_py.querier.metadata.volume import VolumeCounter

S = 1_000_000_000
START = 472_220 * HOUR_NS
END = START + 3 * HOUR_NS
HISTOGRAM = "sum by (level, detected_level) (count_over_time({} | drop __error__ [{}]))"
ALL = '{app=~".+"}'


@pytest.fixture(scope="module")
def data():
    """A pack of busy and quiet streams whose levels are metadata, labels, or both."""
    rng, rows = random.Random(1), []
    for number, count in enumerate([3000, 300, 40, 3, 1]):
        labels = {"app": f"a{number % 2}", "pod": str(number)}
        labels |= {1: {"level": "own"}, 2: {"detected_level": "own"}}.get(number, {})
        for n in range(count):
            ns = START + rng.randrange(360) * 30 * S + rng.choice([0, 1, S])
            metadata = {"user": str(n % 3), "pod": "other"}
            for name in ("level", "detected_level"):
                metadata |= rng.choice([{}, {name: "info"}, {name: "error"}])
            rows.append((labels, ns, "é" * (n % 9) + str(n), metadata))
    batch = sorted_batch(rows)
    parts = [batch.slice(at, min(at + 700, len(batch))) for at in range(0, 3344, 700)]
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(rollup_writer, "BLOCK_ROLLUPS", 500)
        return written(*parts, row_group_bytes=4000)[0]


def chunks_of(pack, streams=None, *, every=1, start_ns=-(2**63), end_ns=2**63):
    streams = streams or selection_of(pack).streams
    table = pack.footer.chunks[::every]
    stream = [streams.index(labels_of_canonical(text)) for text in table["labels"]]
    numbers = (table[n].to_numpy() for n in ("from", "through", "row_first", "rows"))
    stream = np.array(stream, np.uint32)
    return PackChunks(pack.footer, streams, start_ns, end_ns, stream, *numbers)


def rollups_of(packs, chunks, query, exclude=None):
    """Return the rollup counts, if any, and the rows left to read in each pack."""
    tables = [
        [table for _, table in decoded_blocks(pack.footer, pack.source, blocks)]
        for pack, blocks in zip(packs, blocks_for(chunks, query), strict=True)
    ]
    if not all(tables):
        return None, [each.selection for each in chunks]
    pairs = zip(chunks, tables, strict=True)
    return counted([PackRollups(*pair, exclude) for pair in pairs], query)


def result_of(pack, query, *, rolled_up, exclude=None, more=(), every=1, **times):
    """Return a query's points over `pack` and `more`, and the number of rows read."""
    times = {"start_ns": START, "end_ns": END, "step_ns": 5 * MINUTE_NS} | times
    plan = plan_of(parse(query), **times)
    [leaf] = plan.leaves
    evaluator, scan, packs = leaf.evaluator, leaf.scan, [pack, *more]
    streams = [*{s: 1 for each in packs for s in selection_of(each).streams}]
    span = {"start_ns": scan.start_ns, "end_ns": scan.end_ns}
    chunks = [chunks_of(each, streams, every=every, **span) for each in packs]
    packs = [p for p, own in zip(packs, chunks, strict=True) if own.selection]
    chunks = [each for each in chunks if each.selection]
    found, left = None, [each.selection for each in chunks]
    if rolled_up and evaluator.shortcuts.from_rollups:
        found, left = rollups_of(packs, chunks, evaluator, exclude)
    if found:
        evaluator.add(evaluator.map_rollups(streams, found))
    for each, rows in zip(packs, left, strict=True):
        if rows:
            evaluator.add(evaluator.map(each.run(row_read(rows, scan.columns))))
    return points_of(plan.finish().data), sum(rows.rows_max for rows in left if rows)


@pytest.mark.parametrize(
    ("query", "step_s", "needs_rows"),
    [
        (HISTOGRAM.format(ALL, "5m"), 300, False),
        (HISTOGRAM.format(ALL, "1m"), 60, False),
        (HISTOGRAM.format(ALL, "1h"), 3600, False),
        (HISTOGRAM.format(ALL, "5m"), 120, False),
        (HISTOGRAM.format(ALL, "90s"), 90, True),
        (HISTOGRAM.format(ALL, "10s"), 10, True),
        (HISTOGRAM.format(ALL, "1m"), 300, True),
        (
            f'sum by (pod) (bytes_rate({ALL} | level="error" [1h] offset 20m))',
            600,
            False,
        ),
        (f'sum(rate({ALL} | detected_level!="info" or pod="3" [5m]))', 300, False),
        (f"sum by (level_extracted) (rate({ALL} | drop level [5m]))", 300, False),
        (f"sum by (app, level) (rate({ALL} | keep level [5m]))", 300, False),
        (f"sum by (pod_extracted) (rate({ALL} [5m]))", 300, True),
        (f"sum by (user) (rate({ALL} [5m]))", 300, True),
        (f'sum(rate({ALL} | user="1" [5m]))', 300, True),
        (f'sum(rate({ALL} |= "1" [5m]))', 300, True),
    ],
)
def test_rollup_results_equal_a_full_scan(data, query, step_s, needs_rows):
    pack = opened(data)
    expected, _ = result_of(pack, query, rolled_up=False, step_ns=step_s * S)

    found, rows = result_of(pack, query, rolled_up=True, step_ns=step_s * S)

    assert found == expected != {}
    assert bool(rows) == needs_rows


def test_excluded_time_ranges_and_damaged_rollups_are_counted_from_rows(data):
    query, pack = HISTOGRAM.format(ALL, "5m"), opened(data)
    damaged = bytearray(data)
    damaged[pack.footer.rollups[0].offset + 9] ^= 1
    expected, _ = result_of(pack, query, rolled_up=False)

    def exclude(runs):
        return (runs.stream == 0) & (runs.max_ns < START + HOUR_NS)

    for found, rows in (
        result_of(pack, query, rolled_up=True, exclude=exclude),
        result_of(opened(bytes(damaged)), query, rolled_up=True),
    ):
        assert found == expected
        assert 0 < rows < pack.footer.rows / 2


def test_hourly_steps_read_the_smaller_rollups(data):
    chunks = [chunks_of(opened(data))]
    [by_hour], [by_minute] = (
        blocks_for(chunks, VolumeCounter(np.arange(START, END, step_ns)))
        for step_ns in (HOUR_NS, MINUTE_NS)
    )

    assert sum(b.length for b in by_hour) < sum(b.length for b in by_minute) / 3


@pytest.mark.parametrize("seed", range(12))
def test_rollups_of_several_packs_equal_a_full_scan(data, seed):
    """The packs differ in streams, levels and times, and so in rollup resolution."""
    rng, more = random.Random(seed), []
    for number in range(4):
        first_ns, span_s = START + number * 40 * MINUTE_NS, rng.choice([50, 3000])
        levels = rng.sample(["info", "warn", "error", "debug"], 2)
        rows = [
            (
                {"app": f"a{rng.randrange(number + 2)}"},
                first_ns + rng.randrange(span_s) * S,
                str(n),
                {"level": rng.choice(levels)},
            )
            for n in range(200)
        ]
        more.append(opened(written(sorted_batch(rows), row_group_bytes=500)[0]))
    step_s = rng.choice([60, 300, 3600])
    query = f"sum by (app, level) (bytes_over_time({ALL} [{step_s}s]))"
    options = {"more": more, "every": rng.choice([1, 2]), "step_ns": step_s * S}
    options["start_ns"] = START + rng.choice([0, HOUR_NS])
    expected, before = result_of(opened(data), query, rolled_up=False, **options)

    found, after = result_of(opened(data), query, rolled_up=True, **options)

    assert found == expected != {}
    assert after == 0 < before


def test_timestamps_at_the_int64_limits_fall_in_the_right_interval():
    times = [-(2**63), -1, 0, 2**63 - 1]
    pack = opened(written(batch_of([({"app": "a"}, ns, "x") for ns in times]))[0])
    volumes = VolumeCounter(np.array([-(2**63), 0]))

    found, [left] = rollups_of([pack], [chunks_of(pack)], volumes)

    assert not left
    assert (found.min_ns >= 0).tolist() == [False, False, True, True]


def test_rollups_of_version_2_packs_are_used():
    query = f"sum by (detected_level) (count_over_time({ALL} [1h]))"
    rows_saved = 0
    for pack in released_packs():
        whole = selection_of(pack)
        times = {"start_ns": whole.min_ns, "end_ns": whole.max_ns, "step_ns": HOUR_NS}
        expected, before = result_of(pack, query, rolled_up=False, **times)

        found, after = result_of(pack, query, rolled_up=True, **times)

        assert found == expected
        rows_saved += before - after
    assert rows_saved


def test_levels_in_the_metadata_map_are_rolled_up():
    rows = [({"app": "a"}, START + n * S, "x", {}, {"level": "info"}) for n in (1, 2)]
    pack = opened(written(sorted_batch(rows))[0])
    query = HISTOGRAM.format(ALL, "5m")

    counted, rows_read = result_of(pack, query, rolled_up=True)

    assert counted == result_of(pack, query, rolled_up=False)[0]
    assert rows_read == 0
