"""Push groups: when they start, which pushes they contain, and each push's result."""

import asyncio
import threading
import weakref
from types import SimpleNamespace
from unittest.mock import patch

import numpy as np
import pyarrow as pa
import pytest
from fakes.ingesters import batches_of
from fakes.waiting import eventually
from prometheus_client import CollectorRegistry

from loki_py.base.runtime.clock import ManualClock
from loki_py.cluster.protocols import Discard, PushResult
from loki_py.config.limits import Limits, StaticOverrides
from loki_py.distributor import preparation
from loki_py.distributor.group_work import GroupWork, Push
from loki_py.distributor.groups import (
    ENOUGH_BYTES,
    PushGroups,
)
from loki_py.distributor.metrics import DistributorMetrics
from loki_py.distributor.pending import PendingPush
from loki_py.distributor.preparer import INLINE_BYTES_MAX
from loki_py.distributor.rate_limits import Charge
from loki_py.distributor.sender import Sender
from loki_py.distributor.service import Distributor
from loki_py.errors import (
    DurabilityFailed,
    IngestionRateExceeded,
    LimitExceeded,
    Overloaded,
    QuorumNotReached,
    ValidationFailed,
)
from loki_py.model.batch import EntryBatch
from loki_py.model.labels import LabelSet

NOW_NS = 1_795_210_753_000_000_000  # 2026-11-20T21:39:13Z
A, B = LabelSet.of({"service_name": "a"}), LabelSet.of({"service_name": "b"})


class Recorder:
    """Records the groups of a `PushGroups`, and returns each push as its result.

    It keeps at most `taken_max` pushes of each group.
    """

    def __init__(self, taken_max=None, wait_s_max=3_600, push_bytes=1):
        self.seen = []
        self._groups = PushGroups(self._ingest, wait_s_max=wait_s_max)
        self._taken_max, self._push_bytes, self._storing = taken_max, push_bytes, None

    async def _ingest(self, group):
        count = len(group.pushes[: self._taken_max])
        group.close(count, push_bytes_max=self._push_bytes)
        self.seen.append([pending.push.source for pending in group.pushes])
        for pending in group.pushes:
            pending.done.set_result(pending.push.source)
        storing, self._storing = self._storing, None
        if storing:
            await storing

    def submit_one(self, text, size_bytes=1):
        """Submit a push; its first letter is its tenant."""
        push = Push(Sender(text[0], "loki", 0), text, None, NOW_NS)
        return self._groups.submit(PendingPush(push), size_bytes)

    def submit(self, *pushes, size_bytes=1):
        return asyncio.gather(*(self.submit_one(p, size_bytes) for p in pushes))

    async def begin_storing(self, push):
        """Prepare a push; it is being stored until the returned future is done."""
        stored = self._storing = asyncio.Future()
        await self.submit_one(push)
        return stored


async def test_push_to_an_idle_distributor_is_prepared_without_any_wait():
    recorder = Recorder()

    recorder.submit("t1", "u1")
    await asyncio.sleep(0)

    assert recorder.seen == [["t1", "u1"]]


async def test_pushes_that_arrive_while_a_group_is_stored_form_the_next_group():
    recorder = Recorder()
    stored = await recorder.begin_storing("t1")

    for push in ("u1", "v1", "t2"):
        last = recorder.submit(push)
        await asyncio.sleep(0.001)
    stored.set_result(None)
    await last

    assert recorder.seen == [["t1"], ["u1", "v1", "t2"]]


@pytest.mark.parametrize(
    ("wait_s_max", "size_bytes"), [(0, 1), (0.01, 1), (3_600, ENOUGH_BYTES)]
)
async def test_hanging_group_holds_up_only_a_small_next_group_for_a_limited_time(
    wait_s_max, size_bytes
):
    recorder = Recorder(wait_s_max=wait_s_max)
    await recorder.begin_storing("t1")

    await asyncio.wait_for(recorder.submit("u1", size_bytes=size_bytes), 10)
    recorder.submit("u2")
    await asyncio.sleep(0)

    assert recorder.seen == [["t1"], ["u1"], ["u2"]]


async def test_cancelled_pushes_are_not_prepared():
    recorder = Recorder()
    recorder.submit_one("t1").cancel()
    await asyncio.sleep(0)
    recorder.submit_one("t2").cancel()

    await recorder.submit("t3", "u1")

    assert [*filter(None, recorder.seen)] == [["t3", "u1"]]


async def test_group_with_a_large_push_does_not_hold_up_the_next():
    recorder = Recorder(push_bytes=ENOUGH_BYTES)
    await recorder.begin_storing("t1")

    assert await asyncio.wait_for(recorder.submit_one("u1"), 10) == "u1"


async def test_tenants_are_served_round_robin_even_if_a_group_ends_early():
    recorder = Recorder(taken_max=2)
    pushes = "t1", "t2", "t3", "u1", "u2", "v1"

    assert await recorder.submit(*pushes) == list(pushes)
    assert recorder.seen == [["t1", "u1"], ["v1", "t2"], ["u2", "t3"]]


class Store:
    """A distributor whose ingester records batches and gives a preset response."""

    def __init__(self, response=None, **limits):
        self.batches, self.response = [], response or PushResult()
        self.registry, self.calls_count = CollectorRegistry(), 0
        self.distributor = Distributor(
            self,
            overrides=StaticOverrides(Limits.from_mapping(limits)),
            metrics=DistributorMetrics(self.registry),
            clock=ManualClock(NOW_NS),
        )

    async def push(self, group, _=None):
        self.batches += batches_of(group)
        self.calls_count += 1
        if isinstance(self.response, Exception):
            raise self.response
        return self.response

    async def together(self, *pushes, cancelled=None):
        """Send (tenant, batch) pairs as one group; return their errors or None."""
        tasks = [asyncio.create_task(self.distributor.push(*p)) for p in pushes]
        await asyncio.sleep(0)
        if cancelled is not None:
            tasks[cancelled].cancel()
        return await asyncio.gather(*tasks, return_exceptions=True)

    def lines(self):
        return [(tenant, batch.line.to_pylist()) for tenant, batch in self.batches]

    def received(self):
        return self.registry.get_sample_value(
            "loki_distributor_lines_received_total",
            {"tenant": "t", "retention_hours": "0", "format": "loki"},
        )


def push_of(*rows, tenant="t", **metadata):
    """Return a push of (labels, line) rows."""
    return tenant, EntryBatch(
        [labels for labels, _ in rows],
        np.arange(len(rows), dtype=np.uint32),
        np.full(len(rows), NOW_NS),
        pa.array([line for _, line in rows], pa.large_string()),
        {
            name: pa.array([value] * len(rows), pa.large_string())
            for name, value in metadata.items()
        },
    )


async def test_ingester_gets_one_group_with_a_part_for_each_tenant():
    store = Store()

    errors = await store.together(
        push_of((A, "x"), (B, "y")),
        push_of((A, "w"), tenant="u"),
        push_of((A, "z"), trace_id="1"),
    )

    assert (errors, store.calls_count) == ([None] * 3, 1)
    assert store.lines() == [("t", ["x", "y", "z"]), ("u", ["w"])]
    (_, own), (_, other) = store.batches
    assert [own.streams[s] for s in own.stream] == [A, B, A]
    assert own.metadata["trace_id"].to_pylist() == [None, None, "1"]
    assert "trace_id" not in other.metadata
    assert store.received() == 3


async def test_only_the_invalid_push_is_rejected_and_the_others_share_a_batch():
    store = Store(max_line_size=3)

    before, error, after = await store.together(
        push_of((A, "x")), push_of((B, "long")), push_of((A, "y"))
    )

    assert (before, after) == (None, None)
    assert "max entry size '3' bytes exceeded" in str(error)
    assert store.lines() == [("t", ["x", "y"])]
    assert store.received() == 3


async def test_only_the_push_over_the_rate_limit_is_rejected_in_a_group():
    store = Store(ingestion_burst_size_mb=1, max_line_size=0)

    errors = await store.together(
        push_of((A, "x")), push_of((A, "l" * 2**20)), push_of((A, "y"))
    )

    assert [type(e) for e in errors] == [type(None), IngestionRateExceeded, type(None)]
    assert store.lines() == [("t", ["x", "y"])]


async def test_refusals_of_the_ingester_reach_the_push_they_concern():
    store = Store(PushResult({1: LimitExceeded("too fast")}, [Discard("r", 1, 1, 1)]))

    good, error = await store.together(push_of((A, "x")), push_of((B, "y"), (A, "z")))

    assert good is None
    assert (type(error), str(error)) == (ValidationFailed, "too fast")
    assert (error.entries_refused, error.entries_stored) == (1, 1)


async def test_ingesters_error_reaches_its_push_if_an_earlier_push_was_left_out():
    result = PushResult({1: QuorumNotReached("down")})
    store = Store(result, ingestion_burst_size_mb=1, max_line_size=0)
    lines = {"a": "l" * (2**20 + 1), "b": "x", "c": "y", "d": "z"}

    errors = await store.together(
        *(push_of((A, v), tenant=t) for t, v in lines.items())
    )

    assert [error and error.status for error in errors] == [429, None, 500, None]


async def test_failure_of_the_disk_reaches_every_push():
    store = Store(DurabilityFailed("no"))

    errors = await store.together(push_of((A, "x")), push_of((B, "y")))

    assert [type(error) for error in errors] == [DurabilityFailed] * 2


async def test_cancelled_push_does_not_affect_the_rest_of_its_group():
    store = Store()

    _, error = await store.together(push_of((A, "x")), push_of((B, "y")), cancelled=0)

    assert (error, store.lines()) == (None, [("t", ["y"])])


async def test_large_push_that_cannot_be_split_does_not_hold_up_others(monkeypatch):
    store, may_go_on = Store(increment_duplicate_timestamp=True), threading.Event()
    monkeypatch.setattr(preparation, "PART_ROWS_MAX", 1)

    def slow(batch):
        assert len(batch) == 1 or may_go_on.wait(10)
        return batch

    monkeypatch.setattr(preparation, "with_distinct_timestamps", slow)
    large = asyncio.create_task(store.distributor.push(*push_of((A, "x"), (A, "y"))))
    await asyncio.sleep(0)

    await store.distributor.push(*push_of((A, "z"), tenant="u"))
    may_go_on.set()
    await large

    assert store.lines() == [("u", ["z"]), ("t", ["x", "y"])]


async def test_only_a_small_group_is_prepared_on_the_event_loop(monkeypatch):
    store, threads, run = Store(), [], GroupWork.run

    def recording(work, pushes):
        threads.append(threading.current_thread())
        return run(work, pushes)

    monkeypatch.setattr(GroupWork, "run", recording)
    push = push_of((A, "x" * (INLINE_BYTES_MAX - 1_000)))
    await store.together(push)
    await store.together(push, push)

    assert [each is threading.current_thread() for each in threads] == [True, False]


@pytest.mark.parametrize("size_bytes", [1, ENOUGH_BYTES])
async def test_error_in_a_group_fails_its_pushes_but_not_later_ones(size_bytes):
    store, push = Store(), push_of((A, "x" * size_bytes))

    with patch.object(GroupWork, "run", side_effect=ZeroDivisionError):
        errors = await store.together(push, push)

    assert [type(error) for error in errors] == [ZeroDivisionError] * 2
    assert await store.together(push) == [None]


async def test_failure_of_one_batch_does_not_reach_the_other_batches_of_its_group():
    store, push = Store(), Store.push
    store.distributor._overrides = SimpleNamespace(
        limits_of=lambda tenant: Limits.from_mapping({"max_line_size": ord(tenant)})
    )

    async def failing(self, group, _):
        if "t" in group.tenants:
            raise DurabilityFailed("no")
        await asyncio.sleep(0.01)
        return await push(self, group)

    with patch.object(Store, "push", failing):
        errors = await store.together(push_of((A, "x")), push_of((A, "y"), tenant="u"))

    assert [type(error) for error in errors] == [DurabilityFailed, type(None)]
    assert store.lines() == [("u", ["y"])]


@pytest.mark.parametrize(
    ("error", "written"), [(LimitExceeded("no"), "xy"), (QuorumNotReached("no"), "x")]
)
async def test_large_push_goes_on_after_a_refusal_but_not_after_a_failure(
    monkeypatch, error, written
):
    monkeypatch.setattr(preparation, "PART_ROWS_MAX", 1)
    store = Store(PushResult({0: error}), max_line_size=3)
    lines = "long", "x", "long", "y", "long"

    [raised] = await store.together(push_of(*((A, line) for line in lines)))

    assert raised.status == error.status
    assert store.lines() == [("t", [line]) for line in written]


async def test_large_push_completes_only_the_running_write_if_its_client_leaves(
    monkeypatch,
):
    monkeypatch.setattr(preparation, "PART_ROWS_MAX", 1)
    store, push = Store(), Store.push

    async def leaving(self, group, _):
        client.cancel()
        await asyncio.sleep(0.01)
        return await push(self, group)

    monkeypatch.setattr(Store, "push", leaving)
    client = asyncio.create_task(store.distributor.push(*push_of((A, "x"), (A, "y"))))
    await asyncio.wait([client])
    await asyncio.gather(*store.distributor._large_pushes)

    assert store.lines() == [("t", ["x"])]


@pytest.mark.parametrize(
    ("burst_mb", "kind"), [(1, IngestionRateExceeded), (3, Overloaded)]
)
async def test_undecoded_push_is_refused_even_if_the_burst_was_raised(burst_mb, kind):
    distributor = Store(ingestion_burst_size_mb=burst_mb).distributor

    with pytest.raises(kind):
        await distributor.refuse_above_burst(
            Sender("t", "lines", 0), Charge("t", entries_count=1, size_bytes=2 << 20)
        )


async def test_unchecked_parts_are_not_written_even_if_the_burst_was_raised(
    monkeypatch,
):
    monkeypatch.setattr(preparation, "PART_ROWS_MAX", 1)
    store = Store(ingestion_burst_size_mb=1, max_line_size=0)
    store.distributor._rates.overrides = StaticOverrides(Limits.from_mapping({}))

    [error] = await store.together(push_of((A, "x" * (2**20 + 1)), (A, "y")))

    assert (type(error), len(store.batches)) == (Overloaded, 1)


async def test_hanging_write_does_not_keep_the_answered_pushes_of_its_group(
    monkeypatch,
):
    store, may_end = Store(), asyncio.Event()
    store.distributor._overrides = SimpleNamespace(
        limits_of=lambda tenant: Limits.from_mapping({"max_line_size": ord(tenant)})
    )

    async def push(group, _):
        if "t" in group.tenants:
            await may_end.wait()
        return PushResult()

    monkeypatch.setattr(store, "push", push)
    other = push_of((A, "y"), tenant="u")
    times = weakref.ref(other[1].timestamp_ns)
    hanging = asyncio.create_task(store.distributor.push(*push_of((A, "x"))))
    assert await store.together(other) == [None]
    del other

    await eventually(lambda: times() is None)
    may_end.set()
    await hanging


async def test_large_push_does_not_wait_for_its_thread_if_its_client_leaves(
    monkeypatch,
):
    monkeypatch.setattr(preparation, "PART_ROWS_MAX", 1)
    store, may_end = Store(), threading.Event()
    store.distributor._preparer._large_threads.of("t").submit(may_end.wait, 120)

    await store.together(push_of((A, "x"), (A, "y")), cancelled=0)
    await eventually(lambda: not store.distributor._large_pushes)
    may_end.set()

    assert store.lines() == []
