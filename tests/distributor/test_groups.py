"""Push groups: when they start, which pushes they contain, and each push's result."""

import asyncio
import threading

import numpy as np
import pyarrow as pa
import pytest
from fakes.ingesters import batches_of
from prometheus_client import CollectorRegistry

from loki_py.base.runtime.clock import ManualClock
from loki_py.cluster.protocols import Discard, PushResult
from loki_py.config.limits import Limits, StaticOverrides
from loki_py.distributor import preparation
from loki_py.distributor.groups import (
    ENOUGH_BYTES,
    INLINE_BYTES_MAX,
    PushGroups,
)
from loki_py.distributor.metrics import DistributorMetrics
from loki_py.distributor.service import Distributor
from loki_py.distributor.writes import undivided
from loki_py.errors import (
    DurabilityFailed,
    IngestionRateExceeded,
    LimitExceeded,
    QuorumNotReached,
    ValidationFailed,
)
from loki_py.model.batch import EntryBatch
from loki_py.model.labels import LabelSet

NOW_NS = 1_795_210_753_000_000_000  # 2026-11-20T21:39:13Z
A, B = LabelSet.of({"service_name": "a"}), LabelSet.of({"service_name": "b"})


def return_parts(pushes, parts):
    for waiting, part in zip(pushes, parts, strict=True):
        waiting.done.set_result(part)


class Recorder:
    """A `PushGroups` whose worker records its pushes and returns them as results.

    The worker takes at most `taken_max` pushes from each group.
    """

    def __init__(self, taken_max=None, wait_s_max=3_600):
        self.seen, self.threads = [], []
        self.groups = PushGroups(self._run, self._store, wait_s_max=wait_s_max)
        self._taken_max, self._storing = taken_max, None

    def _run(self, pushes):
        self.threads.append(threading.current_thread())
        self.seen.append(list(pushes[: self._taken_max]))
        return [(range(len(self.seen[-1])), self.seen[-1])]

    def _store(self, pushes, parts):
        return_parts(pushes, parts)
        storing, self._storing = self._storing, None
        return storing

    def submit(self, *pushes, size_bytes=1):
        """Submit pushes; the first letter of each is its tenant."""
        return asyncio.gather(
            *(self.groups.submit(p[0], p, size_bytes) for p in pushes)
        )

    async def begin_storing(self, push):
        """Prepare a push; it is being stored until the returned future is done."""
        stored = self._storing = asyncio.Future()
        await self.groups.submit(push[0], push, 1)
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
    recorder.groups.submit("t", "t1", 1).cancel()
    await asyncio.sleep(0)
    recorder.groups.submit("t", "t2", 1).cancel()

    await recorder.submit("t3", "u1")

    assert [*filter(None, recorder.seen)] == [["t3", "u1"]]


async def test_only_a_small_group_is_prepared_on_the_event_loop():
    recorder = Recorder()

    await recorder.submit("t1", size_bytes=INLINE_BYTES_MAX)
    await recorder.submit("t2", "t3", size_bytes=INLINE_BYTES_MAX)

    assert [t is threading.current_thread() for t in recorder.threads] == [True, False]


async def test_tenants_are_served_round_robin_even_if_a_group_ends_early():
    recorder = Recorder(taken_max=2)
    pushes = "t1", "t2", "t3", "u1", "u2", "v1"

    assert await recorder.submit(*pushes) == list(pushes)
    assert recorder.seen == [["t1", "u1"], ["v1", "t2"], ["u2", "t3"]]


@pytest.mark.parametrize("size_bytes", [1, ENOUGH_BYTES])
async def test_error_in_a_group_fails_its_pushes_but_not_later_ones(size_bytes):
    queue = PushGroups(
        lambda pushes: [([0], [1 / pushes[0]])], return_parts, wait_s_max=0
    )

    with pytest.raises(ZeroDivisionError):
        await queue.submit("t", 0, size_bytes)
    assert await queue.submit("t", 2, size_bytes) == 0.5


class Store:
    """A distributor whose ingester records batches and gives a preset response."""

    def __init__(self, response=None, **limits):
        self.batches, self.response = [], response or PushResult()
        self.registry, self.calls_count = CollectorRegistry(), 0
        self.distributor = Distributor(
            undivided(self),
            overrides=StaticOverrides(Limits.from_mapping(limits)),
            metrics=DistributorMetrics(self.registry),
            clock=ManualClock(NOW_NS),
        )

    async def push(self, group):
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
