"""Handover sends small chunks to other ingesters, and uploads any that they reject."""

import numpy as np
import pytest
from fakes.ingester_rig import A, B, IngesterRig
from fakes.ingesters import batch_of, following, group_of
from fakes.rigs.away_store import AwayStore
from fakes.rigs.ingester_rows import ALL, THREE, expected, rows_of
from prometheus_client import CollectorRegistry

from loki_py.cluster.protocols import PushResult
from loki_py.config.limits import Limits, StaticOverrides
from loki_py.errors import LimitExceeded, QuorumNotReached, Unavailable
from loki_py.index.files import decode_index_file
from loki_py.ingester.metrics import TransferCounters
from loki_py.model.group_batch import PushKind

MANY = ((1, 1, "other"), *((0, n, "lines") for n in range(4)))


class FakeSuccessors:
    """Fake receivers of a handover that record batches and reject `refused` streams."""

    def __init__(self, *, chunk_bytes_max=1_000, refused=(), refuses_from=0):
        self.sink = self
        self.sent = TransferCounters(CollectorRegistry(), "sent")
        self.chunk_bytes_max = chunk_bytes_max
        self.batches = []
        self.offered = []
        self.refused = refused
        self.refuses_from = refuses_from
        self.error = None

    async def push(self, group):
        [tenant], batch = group.tenants, group.rows.entries()
        assert group.kind is PushKind.HANDOVER
        if self.error is not None:
            raise self.error
        refused = self.refused if len(self.batches) >= self.refuses_from else ()
        positions = [n for n, s in enumerate(batch.streams) if s in refused]
        self.offered.append({batch.streams[n].text for n in batch.stream.tolist()})
        self.batches.append((tenant, batch.filter(~np.isin(batch.stream, positions))))
        return PushResult(dict.fromkeys(positions, LimitExceeded("too many")))

    def rows(self):
        return sorted(
            (batch.streams[s].text, ns, line)
            for _, batch in self.batches
            for s, ns, line in zip(
                batch.stream.tolist(),
                batch.timestamp_ns.tolist(),
                batch.line.to_pylist(),
                strict=True,
            )
        )


def uploaded(rig):
    """Return the labels and the entry count of each uploaded chunk."""
    return sorted(
        (index.labels[series].as_py(), entries)
        for _, _, data in rig.flushed
        for index in [decode_index_file(data)]
        for series, entries in index.chunks.select("series", "entries").iter_rows()
    )


async def test_small_chunks_are_handed_over_instead_of_uploaded(tmp_path):
    rig = IngesterRig(tmp_path)
    successors = FakeSuccessors()
    async with rig.ingester() as ingester:
        await ingester.push(group_of("t", rig.batch(*THREE)))
        await ingester.flush(successors)

        assert successors.rows() == expected(rig, *THREE)
        assert await rows_of(ingester) == expected(rig, *THREE)
    assert rig.flushed == []


async def test_handed_over_entries_are_not_flushed_after_a_restart(tmp_path):
    """The receiving ingesters flush these entries together with their own."""
    rig = IngesterRig(tmp_path)
    async with rig.ingester() as ingester:
        await ingester.push(group_of("t", rig.batch(*THREE)))
        await ingester.flush(FakeSuccessors())
    async with rig.ingester() as ingester:
        await ingester.flush()

        assert await rows_of(ingester) == expected(rig, *THREE)
    assert rig.flushed == []


async def test_large_chunks_are_uploaded_and_small_ones_handed_over(tmp_path):
    """The size limit is per stream; no entry is both uploaded and handed over."""
    rig = IngesterRig(tmp_path)
    successors = FakeSuccessors(chunk_bytes_max=10)
    async with rig.ingester() as ingester:
        await ingester.push(group_of("t", rig.batch(*MANY)))
        await ingester.flush(successors)
        await ingester.flush()

        assert await rows_of(ingester) == expected(rig, *MANY)
    assert successors.rows() == expected(rig, MANY[0])
    assert uploaded(rig) == [(A.text, 4)]


@pytest.mark.parametrize("chunk_bytes_max", [10, 1_000], ids=["some", "all"])
async def test_files_are_still_checked_for_duplicates_after_a_handover(
    tmp_path, chunk_bytes_max
):
    rig = IngesterRig(tmp_path)
    for rows in (MANY, MANY[:1]):  # the small chunk is in two files
        async with rig.ingester() as ingester:
            await ingester.push(group_of("t", rig.batch(*rows)))
    async with rig.ingester() as ingester:
        await ingester.flush(FakeSuccessors(chunk_bytes_max=chunk_bytes_max))

        found = await ingester.select("t", ALL)

        assert len({fragment.origin for fragment in found.fragments}) == 2


async def test_chunk_size_is_summed_over_all_block_files(tmp_path):
    rig = IngesterRig(tmp_path)
    successors = FakeSuccessors(chunk_bytes_max=20)
    for line in ("seven 1", "seven 2"):
        async with rig.ingester() as ingester:
            await ingester.push(
                group_of("t", rig.batch((0, 1, line), (0, 2, line), (1, 1, line)))
            )
    async with rig.ingester() as ingester:
        await ingester.flush(successors)

    assert [text for text, _, _ in successors.rows()] == [B.text, B.text]
    assert uploaded(rig) == [(A.text, 4)]


@pytest.mark.parametrize("refuses_from", [0, 1], ids=["at once", "in the middle"])
async def test_chunks_that_the_receivers_reject_are_uploaded_entirely(
    tmp_path, refuses_from
):
    """The upload includes entries that were accepted before the chunk was rejected.

    The chunk of the other stream is accepted, and so is not uploaded.
    """
    rig = IngesterRig(tmp_path)
    successors = FakeSuccessors(refused=(A,), refuses_from=refuses_from)
    async with rig.ingester() as ingester:
        await ingester.push(group_of("t", rig.batch(*THREE)))
    async with rig.ingester() as ingester:
        await ingester.push(group_of("t", rig.batch((0, 3, "of another file"))))
        await ingester.flush(successors)
        await ingester.flush()

    assert uploaded(rig) == [(A.text, 3)]
    assert expected(rig, THREE[1])[0] in successors.rows()


async def test_rejected_chunk_is_not_offered_again(tmp_path):
    """A rejected chunk is uploaded whole, so sending more of its entries is useless."""
    rig = IngesterRig(tmp_path)
    successors = FakeSuccessors(refused=(A,))
    for line in ("one", "two", "three"):
        async with rig.ingester() as ingester:
            await ingester.push(group_of("t", rig.batch((0, 1, line), (1, 1, line))))
    async with rig.ingester() as ingester:
        await ingester.flush(successors)
        sent = ingester._metrics.chunks_sent._value.get()

    assert successors.offered == [{A.text, B.text}, {B.text}, {B.text}]
    assert uploaded(rig) == [(A.text, 3)]
    assert sent == 1


async def test_chunks_are_counted_as_sent_once_the_rest_is_uploaded(tmp_path):
    """If the upload fails, the small chunks are sent again but counted only once."""
    rig = IngesterRig(tmp_path)
    rig.store = AwayStore()
    async with rig.ingester() as ingester:
        await ingester.push(group_of("t", rig.batch(*MANY)))
        with pytest.raises(Unavailable, match="flush failed: not reached"):
            await ingester.flush(FakeSuccessors(chunk_bytes_max=10))
        rig.store.is_unreachable = False
        await ingester.flush(FakeSuccessors(chunk_bytes_max=10))

        assert ingester._metrics.chunks_sent._value.get() == 1
    assert uploaded(rig) == [(A.text, 4)]


async def test_chunks_are_uploaded_if_no_quorum_accepts_them(tmp_path):
    """The upload includes entries that some of the receiving ingesters have stored."""
    rig = IngesterRig(tmp_path)
    successors = FakeSuccessors()
    successors.error = QuorumNotReached("two are down")
    async with rig.ingester() as ingester:
        await ingester.push(group_of("t", rig.batch(*THREE)))
        await ingester.flush(successors)

    assert uploaded(rig) == [(A.text, 2), (B.text, 1)]


async def test_taken_over_entries_survive_a_kill(tmp_path):
    rig = IngesterRig(tmp_path)
    async with rig.ingester(stop=False) as ingester:
        response = await ingester.push(
            group_of("t", rig.batch(*THREE), PushKind.HANDOVER)
        )
    async with rig.ingester() as ingester:
        assert await rows_of(ingester) == expected(rig, *THREE)
    assert response.rejected == {}


async def test_take_over_skips_the_rate_and_timestamp_checks(tmp_path):
    """The original push was checked; the stream limit still applies."""
    rig = IngesterRig(tmp_path)
    limits = Limits.model_construct(
        stream_rate_bytes=1, stream_burst_bytes=1, streams_global_max=1
    )
    async with rig.ingester() as ingester:
        ingester.rules.overrides = StaticOverrides(limits)
        for rows in ([(0, 9_000, "new")], [(0, 0, "old, and more than a byte")]):
            response = await ingester.push(
                group_of("t", rig.batch(*rows, streams=(A,)), PushKind.HANDOVER)
            )
            assert response.rejected == {}
        response = await ingester.push(
            group_of("t", rig.batch((0, 1, "x"), streams=(B,)), PushKind.HANDOVER)
        )

        assert len(await rows_of(ingester)) == 2
    assert isinstance(response.rejected[0], LimitExceeded)


async def test_tails_do_not_see_taken_over_entries(tmp_path):
    """Tails saw these entries when they were first pushed."""
    rig = IngesterRig(tmp_path)
    async with rig.ingester() as ingester:
        tail = following(ingester)
        await tail.begun()
        await ingester.push(group_of("t", rig.batch((0, 1, "old")), PushKind.HANDOVER))
        await ingester.push(group_of("t", rig.batch((0, 2, "new"))))
        [batch] = (await tail.poll()).batches
        tail.close()

    assert batch.line.to_pylist() == ["new"]


def test_transfers_are_counted_by_streams_bytes_and_reasons():
    registry = CollectorRegistry()
    batch = batch_of(
        [({"a": "1"}, 1, "one"), ({"a": "1"}, 2, "two"), ({"a": "2"}, 3, "three")],
        metadata={"t": ["x", None, "y"]},
    )
    TransferCounters(registry, "sent").note(batch, {1: LimitExceeded("too many")})

    def counted(name, **labels):
        return registry.get_sample_value(f"loki_ingester_sent_{name}_total", labels)

    assert counted("streams") == 1
    assert counted("bytes") == len("one" + "two" + "t" + "x")
    assert counted("refused_streams", reason="stream_limit") == 1
