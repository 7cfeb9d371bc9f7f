"""Push groups: when they start, which pushes they contain, and each push's result."""

import asyncio
import threading
from contextlib import ExitStack

import numpy as np
import pyarrow as pa
import pytest
from prometheus_client import CollectorRegistry

from loki_py.base.runtime.clock import ManualClock
from loki_py.cluster.protocols import Discard, PushResult
from loki_py.config.limits import Limits, StaticOverrides
from loki_py.distributor import groups, preparation
from loki_py.distributor.groups import (
    ENOUGH_BYTES,
    ENOUGH_PUSHES,
    FEW_PUSHES,
    PushGroups,
)
from loki_py.distributor.metrics import DistributorMetrics
from loki_py.distributor.service import Distributor
from loki_py.errors import (
    DurabilityFailed,
    IngestionRateExceeded,
    LimitExceeded,
    ValidationFailed,
)
from loki_py.model.batch import EntryBatch
from loki_py.model.labels import LabelSet

NOW_NS = 1_795_210_753_000_000_000  # 2026-11-20T21:39:13Z
A, B = LabelSet.of({"service_name": "a"}), LabelSet.of({"service_name": "b"})


class Recorder:
    """A `PushGroups` whose worker records its pushes and returns them as results.

    The worker takes at most `taken_max` pushes from each group.
    """

    def __init__(self, taken_max=None, **options):
        self.seen, self.may_run = [], threading.Event()
        self.may_run.set()
        self.groups = PushGroups(self._run, **options)
        self._taken_max = taken_max

    def _run(self, pushes):
        assert self.may_run.wait(10)
        self.seen.append(list(pushes[: self._taken_max]))
        return self.seen[-1]

    def submit(self, *pushes, size_bytes=1, idle_s=0):
        """Submit pushes; the first letter of each is its tenant."""
        waiting = (
            self.groups.submit(p[0], p, size_bytes, idle_s=idle_s) for p in pushes
        )
        return asyncio.wait_for(asyncio.gather(*waiting), 10)

    def with_clients(self, clients):
        stack = ExitStack()
        for _ in range(clients):
            stack.enter_context(self.groups.in_progress())
        return stack


@pytest.fixture
def long_wait(monkeypatch):
    monkeypatch.setattr(groups, "WAIT_S_MAX", 3_600)


@pytest.mark.usefixtures("long_wait")
@pytest.mark.parametrize(
    ("clients", "count", "size_bytes"),
    [(1, 1, 1), (2, 1, 1), (6, 3, 1), (500, ENOUGH_PUSHES, 1), (500, 1, ENOUGH_BYTES)],
)
async def test_push_group_is_processed_once_it_has_enough_pushes_or_bytes(
    clients, count, size_bytes
):
    """A group also has enough pushes once half of the concurrent clients are in it.

    So a lone client never waits.
    """
    recorder, pushes = Recorder(), [f"t{n}" for n in range(count)]

    with recorder.with_clients(clients):
        assert await recorder.submit(*pushes, size_bytes=size_bytes) == pushes

    assert recorder.seen == [pushes]


async def test_push_of_a_previously_idle_client_waits_longer_for_its_group_to_fill():
    recorder, pushes = Recorder(), [f"t{n}" for n in range(FEW_PUSHES)]

    with recorder.with_clients(2):
        first = asyncio.ensure_future(recorder.submit(pushes[0], idle_s=1e6))
        await asyncio.sleep(3 * groups.WAIT_S_MAX)
        await recorder.submit(*pushes[1:], idle_s=1e6)
        await first

    assert recorder.seen == [pushes]


async def test_push_of_a_busy_client_ends_the_wait_of_idle_clients():
    recorder = Recorder()

    with recorder.with_clients(2):
        await asyncio.gather(recorder.submit("t1", idle_s=1e6), recorder.submit("u1"))

    assert recorder.seen == [["t1", "u1"]]


@pytest.mark.parametrize(
    ("clients", "idle_s", "options"),
    [(1, 1e6, {}), (2, 0.05, {}), (2, 1e6, {"wait_s_max": 0.01})],
    ids=["alone", "share of the idle time", "setting"],
)
async def test_push_of_a_previously_idle_client_waits_a_bounded_time_for_its_group(
    clients, idle_s, options
):
    recorder = Recorder(**options)

    with recorder.with_clients(clients):
        assert await recorder.submit("t1", idle_s=idle_s) == ["t1"]


@pytest.mark.usefixtures("long_wait")
async def test_pushes_do_not_wait_for_a_group_if_the_maximum_wait_is_zero():
    recorder = Recorder(wait_s_max=0)

    with recorder.with_clients(100):
        await recorder.submit("t1", "t2", idle_s=1e6)

    assert recorder.seen == [["t1"], ["t2"]]


async def test_cancelled_pushes_leave_their_queue():
    recorder = Recorder()
    recorder.may_run.clear()
    running, *queued = (recorder.groups.submit(p[0], p, 1) for p in ("t1", "t2", "u1"))
    last = recorder.groups.submit("t", "t3", 1)

    for each in (running, *queued):
        each.cancel()
    await asyncio.sleep(0)
    recorder.may_run.set()

    assert await last == "t3"
    assert recorder.seen == [["t1"], ["t3"]]


async def test_later_push_is_processed_after_the_only_waiting_push_was_cancelled():
    recorder = Recorder()
    with recorder.with_clients(10):
        recorder.groups.submit("t", "t1", 1).cancel()
        await asyncio.sleep(2 * groups.WAIT_S_MAX)

        await recorder.submit("t2")

    assert recorder.seen == [["t2"]]


async def test_incomplete_group_is_processed_after_the_maximum_wait():
    recorder = Recorder()

    with recorder.with_clients(10):
        await recorder.submit("t1", "u1")

    assert recorder.seen == [["t1", "u1"]]


@pytest.mark.usefixtures("long_wait")
async def test_clients_that_have_left_are_not_waited_for(monkeypatch):
    monkeypatch.setattr(groups, "PEAK_S", 0.01)
    recorder = Recorder()
    with recorder.with_clients(4):
        await recorder.submit("t1", "t2")
    await asyncio.sleep(0.03)

    assert await recorder.submit("t3") == ["t3"]


async def test_tenants_are_served_round_robin_even_if_a_group_ends_early():
    recorder = Recorder(taken_max=2)
    recorder.may_run.clear()
    pushes = "t0", "t1", "t2", "t3", "u1", "u2", "v1"
    waiting = recorder.submit(*pushes)
    recorder.may_run.set()

    assert await waiting == list(pushes)
    assert recorder.seen == [["t0"], ["u1", "v1"], ["t1", "u2"], ["t2", "t3"]]


async def test_error_in_a_group_fails_its_pushes_but_not_later_ones():
    queue = PushGroups(lambda pushes: [1 / push for push in pushes])

    with pytest.raises(ZeroDivisionError):
        await queue.submit("t", 0, 1)
    assert await queue.submit("t", 2, 1) == 0.5


class Store:
    """A distributor whose ingester records batches and gives a preset response."""

    def __init__(self, response=None, **limits):
        self.batches, self.response = [], response or PushResult()
        self.registry = CollectorRegistry()
        self.distributor = Distributor(
            self,
            overrides=StaticOverrides(Limits.from_mapping(limits)),
            metrics=DistributorMetrics(self.registry),
            clock=ManualClock(NOW_NS),
        )

    async def push(self, tenant, batch):
        self.batches.append((tenant, batch))
        if isinstance(self.response, Exception):
            raise self.response
        return self.response

    async def together(self, *pushes, cancelled=None):
        """Send (tenant, batch) pairs as one group; return their errors or None."""
        with ExitStack() as stack:
            for _ in range(2 * ENOUGH_PUSHES):
                stack.enter_context(self.distributor._groups.in_progress())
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


async def test_ingester_gets_one_batch_for_each_tenant_of_a_group():
    store = Store()

    errors = await store.together(
        push_of((A, "x"), (B, "y")),
        push_of((A, "w"), tenant="u"),
        push_of((A, "z"), trace_id="1"),
    )

    assert errors == [None] * 3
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
    assert store.lines() == [("t", ["x"]), ("t", ["y"])]


async def test_refusals_of_the_ingester_reach_the_push_they_concern():
    store = Store(PushResult({1: LimitExceeded("too fast")}, [Discard("r", 1, 1, 1)]))

    good, error = await store.together(push_of((A, "x")), push_of((B, "y"), (A, "z")))

    assert good is None
    assert (type(error), str(error)) == (ValidationFailed, "too fast")
    assert (error.entries_refused, error.entries_stored) == (1, 1)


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
