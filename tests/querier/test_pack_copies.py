"""The hot tier gives the same results from its packs as from its block files."""

import contextlib
import random
from dataclasses import replace
from unittest import mock

import pytest
from fakes.entry_batches import batch_of
from fakes.ingester_rig import IngesterRig
from fakes.ingesters import group_of
from fakes.rigs.shaped_stores import S, outcome_of
from fakes.scans import run_leaf

from loki_py.chunks.pack import shape_writer
from loki_py.errors import Unavailable
from loki_py.ingester.blocks import pack_copies
from loki_py.ingester.flush import flusher
from loki_py.logql.parser import parse
from loki_py.logql.plan import plan_of
from loki_py.querier.exec.executor import QueryExecutor
from loki_py.querier.plan import flush_rows, shapes
from loki_py.querier.plan.pack_caches import PackCaches
from loki_py.querier.requests import RangeRequest
from loki_py.querier.service import Querier
from loki_py.querier.sources.catalog import Sources
from loki_py.querier.sources.copy_reader import CopyReader
from loki_py.querier.sources.packs import StoreReader
from loki_py.scan.spec import ReadStats

ALL = '{service_name=~".+"}'
HISTOGRAM = "sum by (detected_level) (count_over_time(%s [1m]))"
QUERIES = [
    HISTOGRAM,
    "sum by (pod) (bytes_over_time(%s [2m]))",
    "sum by (status) (count_over_time(%s | logfmt [1m]))",
    'sum by (detected_level) (count_over_time(%s |= "refused" [7s]))',
    'sum(count_over_time(%s |= "refused" |= "id=a" [1m]))',
    "last_over_time(%s | logfmt | unwrap status [1m]) by (pod, service_name)",
    '%s |~ "(?i)REFUSED"',
    '%s |= "id=00000000"',
    "%s | logfmt | status > 404",
    '%s | detected_level=~"err.*"',
]


class Hot:
    def __init__(self, rig, ingester, querier):
        self.rig = rig
        self.ingester = ingester
        self.querier = querier
        self.start_ns = rig.clock.now_ns() - 900 * S

    async def fill(self, rng, *, flushes=1, late_s=0, retries=0, repeating=()):
        """Flush three files at a time, with many equal timestamps.

        All files have the same first `retries` rows. The files whose numbers are in
        `repeating` also have the newest rows of the file before.
        """
        rows = []
        for file in range(3 * flushes):
            newest = sorted(rows, key=lambda row: row[1])[-30:] * (file in repeating)
            rows = rows[:retries] + [self._row(rng, file, late_s) for _ in range(300)]
            rows += newest
            await self.ingester.push(group_of("t", batch_of(rows)))
            self.ingester._cutter.seal()
            await self.ingester._cutter.drained()
            if file % 3 == 2:
                await self.ingester.flush()

    def _row(self, rng, file, late_s):
        labels = {"service_name": rng.choice("ab"), "pod": rng.choice("xyz")}
        word, level = rng.choice([("served", "info")] * 9 + [("refused", "error")])
        status = rng.choice([200, 404, 500])
        line = f"msg={word} status={status} id={rng.getrandbits(400):0100x}"
        time_ns = self.start_ns + (file * 100 + rng.randrange(-late_s, 100, 5)) * S
        return labels, time_ns, line, {"detected_level": level}

    async def compare(self, query, **options):
        """Assert that the packs do not change the result; return the cost with them."""
        times = self.start_ns - 60 * S, self.start_ns + 900 * S
        request = replace(RangeRequest(query, *times, 60 * S, 20), **options)
        with mock.patch.object(flush_rows, "ROWS_MIN", 0):
            found, read = await outcome_of(self.querier, request)
        expected, _ = await outcome_of(self.querier, replace(request, afresh=True))
        assert found == expected, request
        return read

    async def rows_summed(self):
        return (await self.compare(HISTOGRAM % ALL, afresh=True)).rows_summed


@pytest.fixture
def rig(tmp_path, monkeypatch):
    monkeypatch.setattr(pack_copies, "LINE_BYTES_MIN", 0)
    monkeypatch.setattr(shape_writer, "ROWS_MIN", 20)
    monkeypatch.setattr(shapes, "FILTERED_BYTES_MIN", 0)
    return IngesterRig(tmp_path, unordered_window_ns=0, block_bytes_target=9_000)


@contextlib.asynccontextmanager
async def started(rig):
    reader = StoreReader(rig.store, rig.clock, refresh_ns=-1)
    executor = QueryExecutor(threads_count=2, concurrent_max=1, outstanding_max=1)
    with contextlib.closing(reader), contextlib.closing(executor):
        async with rig.ingester() as ingester:
            sources = Sources([ingester], reader)
            yield Hot(
                rig, ingester, Querier(sources, executor, rig.overrides, rig.clock)
            )


def copies_of(rig):
    return [*(rig.folder / "flush").iterdir()]


@pytest.mark.parametrize(
    ("late_s", "retries", "pack_bytes"),
    [(0, 0, 1 << 30), (60, 0, 1 << 30), (60, 5, 1 << 30), (30, 0, 30_000)],
)
async def test_results_are_the_same_and_need_no_request(
    rig, monkeypatch, late_s, retries, pack_bytes
):
    monkeypatch.setattr(flusher, "PACK_BYTES_MAX", pack_bytes)
    monkeypatch.setattr(flusher, "SLICE_BYTES", pack_bytes // 3)
    monkeypatch.setattr(flush_rows, "FIRST_ROWS_RATIO", 1)
    rng = random.Random(late_s + retries)
    total = ReadStats()
    async with started(rig) as hot:
        await hot.fill(rng, flushes=2, late_s=late_s, retries=retries)
        monkeypatch.setattr(rig.store, "open_input", mock.Mock(side_effect=Unavailable))
        for query in QUERIES * 4:
            start_ns = hot.start_ns + rng.randrange(-100 * S, 300 * S)
            read = await hot.compare(
                query % rng.choice([ALL, '{pod="x"}', '{service_name="b"}']),
                start_ns=start_ns,
                end_ns=start_ns + rng.choice([90, 333, 900]) * S,
                limit=rng.choice([3, 500]),
                newest_first=rng.random() < 0.5,
                afresh=rng.random() < 0.5,
            )
            total.add(read)

    assert min(total.rows_sifted, total.rows_without) > 0
    assert retries or min(total.rows_summed, total.rows_promoted) > 0


async def test_copies_outlast_a_restart_but_not_their_flush(rig):
    async with started(rig) as hot:
        await hot.fill(random.Random(0))
    (rig.folder / "flush" / "of-an-earlier-release.sidecar").touch()

    async with started(rig) as hot:
        assert (await hot.rows_summed(), len(copies_of(rig))) == (900, 1)
        assert await hot.ingester.evict("t", start_ns=0, end_ns=2**62, token="x")
        assert copies_of(rig) == []


async def test_failed_flush_leaves_no_copy(rig, monkeypatch):
    async with started(rig) as hot:
        with monkeypatch.context() as patched:
            patched.setattr(
                flusher, "encode_index_file", mock.Mock(side_effect=OSError)
            )
            with pytest.raises(Unavailable):
                await hot.fill(random.Random(0))

        assert copies_of(rig) == []


@pytest.mark.parametrize("is_open", [False, True])
async def test_damaged_or_missing_copy_changes_no_result(rig, is_open):
    async with started(rig) as hot:
        await hot.fill(random.Random(0))
        [path] = copies_of(rig)
        data = path.read_bytes()
        places = [
            *range(48, len(data), len(data) // 12),
            *range(len(data) - 9, len(data), 2),
        ]
        flipped = [data[:n] + bytes([data[n] ^ 64]) + data[n + 1 :] for n in places]
        caches = hot.querier._sources.store.caches
        assert await hot.rows_summed() == 900
        for damaged in (*flipped, data[:-1], b"", None):
            path.unlink()
            if damaged is not None:
                path.write_bytes(damaged)
            for cache in [caches.rollups, caches.shapes] + [caches.packs] * (
                not is_open
            ):
                cache.clear()
            for query in QUERIES[0], QUERIES[3], QUERIES[6]:
                await hot.compare(query % ALL, afresh=True)

        assert await hot.rows_summed() == 0


async def test_block_files_are_read_where_packs_cost_more(rig):
    async def reads_packs(stages, step_s=60):
        query = f"sum(count_over_time({ALL} {stages} [{step_s}s]))"
        read = await hot.compare(query, step_ns=step_s * S, afresh=True)
        return read.rows_without + read.rows_promoted + read.rows_summed > 0

    async with started(rig) as hot:
        await hot.fill(random.Random(1))

        assert not await reads_packs("| decolorize | logfmt")
        assert not await reads_packs("", step_s=7)
        assert await reads_packs('|= "nobody has written this"')
        assert await reads_packs("| logfmt | status > 404")


async def test_block_files_are_searched_if_too_few_rows_have_shapes(rig, monkeypatch):
    async def rows_shaped(stages):
        query = f"sum(count_over_time({ALL} {stages} [60s]))"
        read = await hot.compare(query, afresh=True)
        return read.rows_promoted + read.rows_sifted

    async with started(rig) as hot:
        await hot.fill(random.Random(1))
        assert await rows_shaped('|= "refused"')

        monkeypatch.setattr(
            shapes.Shapes, "shaped_rows", lambda _, pack: pack.rows_max // 2
        )

        assert not await rows_shaped('|= "refused"')
        assert await rows_shaped("| logfmt | status > 404")


async def test_part_of_a_flush_is_read_from_its_block_files(rig, monkeypatch):
    """In a cluster, an ingester may be asked for only some of the fragments."""
    monkeypatch.setattr(flush_rows, "ROWS_MIN", 0)
    async with started(rig) as hot:
        await hot.fill(random.Random(1))
        times = {"start_ns": hot.start_ns - 60 * S, "end_ns": hot.start_ns + 900 * S}
        query = parse(f'sum(count_over_time({ALL} |= "msg" [1m]))')
        found = []
        for kept in (slice(None), slice(1, None)):
            [leaf] = plan_of(query, **times, step_ns=60 * S).leaves
            recent = (await hot.ingester.select("t", leaf.scan)).fragments[kept]
            copies = CopyReader(PackCaches())
            run = run_leaf(recent, leaf.scan, leaf.evaluator, copies=copies)
            found.append((leaf.evaluator.rows_matched, run.stats.rows_promoted))

    assert found == [(900, 900), (600, 0)]


async def test_copy_of_another_pack_is_not_taken_for_the_right_one(rig):
    async with started(rig) as hot:
        await hot.fill(random.Random(0), flushes=2)
    first, second = copies_of(rig)
    first.write_bytes(second.read_bytes())

    async with started(rig) as hot:
        await hot.compare(QUERIES[3] % ALL, afresh=True)
        assert 0 < await hot.rows_summed() <= 900


@pytest.mark.parametrize("flush", range(3))
async def test_flushes_are_counted_together_if_one_has_a_repeated_push(rig, flush):
    """That flush's packs are used for a part of the time, and the others' for all."""
    async with started(rig) as hot:
        await hot.fill(random.Random(0), flushes=3, repeating=[3 * flush + 1])

        for query in QUERIES:
            await hot.compare(query % ALL, afresh=True)
        assert await hot.rows_summed() > 1_800
