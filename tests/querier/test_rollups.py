"""Rollups give the same results as the entries that they count."""

from dataclasses import replace

import numpy as np
import pyarrow as pa
import pytest
from fakes.buckets import Bucket
from fakes.scans import run_leaf
from fakes.sums import points_of

from loki_py.base.runtime.clock import ManualClock
from loki_py.chunks.sorting import sort_and_deduplicate
from loki_py.logql.parser import parse
from loki_py.logql.plan import plan_of
from loki_py.model.batch import EntryBatch
from loki_py.model.labels import LabelSet
from loki_py.model.matchers import Matcher, MatchType
from loki_py.model.tombstones import NO_TOMBSTONES, Tombstone, Tombstones
from loki_py.querier.metadata.volume import VolumeCounter
from loki_py.querier.sources.packs import StoreReader
from loki_py.scan.spec import Scan

S = 1_000_000_000
HOUR = 3600 * S
START = 472_220 * HOUR
HISTOGRAM = '{app=~".+"} | drop __error__'
LEVELS = ("info", "warn", None, "", "error")


class WithoutRollups:
    """Wraps an evaluator so that it gets rows instead of rollups."""

    def __init__(self, evaluator):
        self._evaluator = evaluator
        self.shortcuts = replace(evaluator.shortcuts, from_rollups=None)

    def __getattr__(self, name):
        return getattr(self._evaluator, name)


def entries(rng, *, in_label):
    """Return three hours of five streams, with between 3 and 9,000 entries each."""
    counts = [9000, 1500, 300, 40, 3]
    streams = [LabelSet.of({"app": f"a{i % 2}", "pod": str(i)}) for i in range(5)]
    if in_label:
        streams[0] = LabelSet.of({"app": "a0", "detected_level": "info"})
    total = sum(counts)
    times = START + rng.integers(0, 3 * 3600, total) * S
    times[::3] += rng.integers(0, S, len(times[::3]))
    words = rng.choice(["GET /", "ÄÖÜ", "a longer line"], total)
    level = rng.choice(len(LEVELS), total, p=(0.9, 0.04, 0.03, 0.02, 0.01))
    batch = EntryBatch(
        tuple(streams),
        np.repeat(np.arange(5, dtype=np.uint32), counts),
        times,
        pa.array([f"{word} {i}" for i, word in enumerate(words)], pa.large_string()),
        {
            "detected_level": pa.array([LEVELS[i] for i in level], pa.large_string()),
            "user": pa.array([str(i % 3) for i in range(total)], pa.large_string()),
        },
    )
    return sort_and_deduplicate(batch)[0]


@pytest.fixture(scope="module", params=[False, True])
def reader(request):
    """A reader over one pack with all three hours."""
    bucket = Bucket()
    batch = entries(np.random.default_rng(7), in_label=request.param)
    bucket.flush(batch)
    reader = StoreReader(bucket.store, ManualClock(START + 3 * HOUR))
    yield reader
    reader.close()


async def run_query(
    reader,
    query,
    *,
    rollups,
    start=0,
    end=3 * 3600,
    step=3600,
    tombstones=NO_TOMBSTONES,
):
    """Return the points of a metric query, and how many entries rollups counted."""
    plan = plan_of(
        parse(query),
        start_ns=START + start * S,
        end_ns=START + end * S,
        step_ns=step * S,
    )
    [leaf] = plan.leaves
    packs = (await reader.select("t", leaf.scan)).fragments
    evaluator = leaf.evaluator if rollups else WithoutRollups(leaf.evaluator)
    stats = run_leaf(packs, leaf.scan, evaluator, tombstones=tombstones).stats
    return points_of(plan.finish().data), stats.rows_summed


@pytest.mark.parametrize(
    ("query", "times"),
    [
        ('sum by (app) (count_over_time({app=~".+"}[1h]))', {}),
        ('sum by (app) (count_over_time({app=~".+"}[2h]))', {"step": 1800}),
        ('sum(rate({app=~".+"}[1h] offset 20m))', {"step": 1200}),
        ('sum by (pod) (bytes_rate({app=~".+"}[1m]))', {"step": 60, "start": 90}),
        ('sum(bytes_over_time({app=~".+"}[7m]))', {"step": 420, "end": 9001}),
        (f"sum by (level, detected_level) (count_over_time({HISTOGRAM} [1h]))", {}),
        ('sum by (app, user) (count_over_time({app=~".+"}[1h]))', {}),
        ('sum by (detected_level_extracted) (count_over_time({app="a0"}[1h]))', {}),
        ('sum without (app) (count_over_time({app=~".+"}[1h]))', {}),
        ('sum by (app) (count_over_time({app=~".+"} |= "GET" [1h]))', {}),
    ],
)
async def test_results_from_rollups_equal_results_from_entries(reader, query, times):
    expected, _ = await run_query(reader, query, rollups=False, **times)

    found, _ = await run_query(reader, query, rollups=True, **times)

    assert found == expected
    assert found


async def test_hourly_count_takes_most_entries_from_rollups(reader):
    """For whole hours, only the entries of sparse streams are read."""
    query = 'sum by (app) (count_over_time({app=~".+"}[1h]))'

    _, summed = await run_query(reader, query, rollups=True)

    assert summed > 10_000


async def test_deleted_entries_are_not_counted(reader):
    """Rollups are used only for streams that no tombstone matches."""
    query = 'sum by (app) (count_over_time({app=~".+"}[1h]))'
    one = (Matcher("app", MatchType.EQUAL, "a1"),)
    tombstones = Tombstones((Tombstone(one, START + 1800 * S, START + 5000 * S),))

    everything, _ = await run_query(reader, query, rollups=True)
    expected, _ = await run_query(reader, query, rollups=False, tombstones=tombstones)
    found, summed = await run_query(reader, query, rollups=True, tombstones=tombstones)

    assert found == expected != everything
    assert summed > 0


@pytest.mark.parametrize("edges", [(0,), (0, 3600, 7200), (0, 600, 4000)])
@pytest.mark.parametrize("start", [0, 1800, 3601])
async def test_volumes_from_rollups_equal_volumes_from_entries(reader, edges, start):
    scan = Scan((), START + start * S, START + 10_800 * S)
    found = []
    for rollups in (False, True):
        counter = VolumeCounter(START + np.array(edges) * S)
        evaluator = counter if rollups else WithoutRollups(counter)
        stats = run_leaf(
            (await reader.select("t", scan)).fragments, scan, evaluator
        ).stats
        volumes = counter.volumes()
        found.append(
            {
                (volumes.streams[stream].text, bucket): (size, count)
                for stream, bucket, size, count in zip(
                    volumes.stream.tolist(),
                    volumes.bucket.tolist(),
                    volumes.size_bytes.tolist(),
                    volumes.entries.tolist(),
                    strict=True,
                )
            }
        )
        assert bool(stats.rows_summed) == rollups

    assert found[0] == found[1]


async def test_entries_in_two_packs_count_once_and_most_others_use_rollups():
    bucket = Bucket()
    batch = entries(np.random.default_rng(7), in_label=False)
    bucket.flush(batch.filter(batch.stream == 3))
    bucket.flush(batch)
    reader = StoreReader(bucket.store, ManualClock(START + 3 * HOUR))
    scan = Scan((), START, START + 3 * HOUR)
    counter = VolumeCounter(np.array([START]))

    stats = run_leaf((await reader.select("t", scan)).fragments, scan, counter).stats
    reader.close()

    assert counter.volumes().entries.sum() == len(batch)
    assert stats.rows_summed > 0.9 * len(batch)


async def test_delete_with_a_line_filter_applies_to_a_count_that_needs_no_lines(reader):
    every = (Matcher("app", MatchType.REGEXP, ".+"),)
    span = START + 1800 * S, START + 5000 * S

    def has_get(batch):
        return np.array(["GET" in line for line in batch.line.to_pylist()])

    tombstones = Tombstones((Tombstone(every, *span, '|= "GET"', has_get),))
    query = 'sum by (app) (count_over_time({app=~".+"}[1m]))'

    everything, _ = await run_query(reader, query, rollups=True, step=60)
    expected, _ = await run_query(
        reader, query, rollups=False, step=60, tombstones=tombstones
    )
    found, summed = await run_query(
        reader, query, rollups=True, step=60, tombstones=tombstones
    )

    assert found == expected != everything
    assert summed > 0


@pytest.mark.parametrize("test", ['=~"error|warn"', '!="info"', '!~".+"', '=~"fatal"'])
async def test_rollups_skip_no_entry_that_passes_a_filter_on_levels(reader, test):
    """Rollups are consulted only for a filter that no other stage precedes."""
    query = 'sum by (pod) (count_over_time({{app=~".+"}} {} | detected_level{} [1h]))'

    found, _ = await run_query(reader, query.format("", test), rollups=False)

    hidden = query.format("| drop nothing", test)
    assert found == (await run_query(reader, hidden, rollups=False))[0]


async def test_hours_without_a_level_are_not_read_for_it(reader):
    query = '{app=~".+"} | detected_level=~"fatal|panic"'
    [leaf] = plan_of(parse(query), start_ns=START, end_ns=START + 3 * HOUR).leaves
    packs = (await reader.select("t", leaf.scan)).fragments

    stats = run_leaf(packs, leaf.scan, leaf.evaluator).stats

    assert stats.block_rows < 1_000


async def test_count_of_one_label_makes_no_label_sets_for_the_streams(monkeypatch):
    count, bucket = 3_000, Bucket()
    streams = [LabelSet.of({"app": f"a{n % 2}", "pod": str(n)}) for n in range(count)]
    lines = pa.array(["line"] * count, pa.large_string())
    numbers = np.arange(count, dtype=np.uint32)
    bucket.flush(EntryBatch(tuple(streams), numbers, np.full(count, START + S), lines))
    reader = StoreReader(bucket.store, ManualClock(START + 3 * HOUR))
    made, of_text = [], LabelSet.of_text
    monkeypatch.setattr(LabelSet, "of_text", lambda t: made.append(t) or of_text(t))

    for stages in ("", '|= "line"'):
        query = f'sum by (app) (count_over_time({{app=~".+"}} {stages} [1h]))'
        points, _ = await run_query(reader, query, rollups=True)
        assert len(points) == 2
    reader.close()

    assert len(made) < 10
