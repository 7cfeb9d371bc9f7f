"""What the processes of a store share: objects, quotas, metrics, and the machine."""

import os
import weakref

import numpy as np
import pytest
from fakes.entry_batches import batch_of
from prometheus_client import CollectorRegistry, Counter, Gauge, disable_created_metrics

from loki_py.app.children import worker_settings
from loki_py.base.runtime.loop_lag import Load
from loki_py.base.runtime.metrics import new_registry
from loki_py.base.system.shared_memory import SharedMemory
from loki_py.config.loader import parse_config
from loki_py.errors import ConfigInvalid
from loki_py.ingester.head.rows import HeadSection
from loki_py.workers.metrics import samples_of, total_of, with_ended
from loki_py.workers.quotas import QuotaTable
from loki_py.workers.references import References


def section_of(times, earlier=()):
    batch = batch_of([({"app": "a"}, ns, "line" * 1_000) for ns in times])
    batch = batch.with_streams((), batch.stream)
    return HeadSection([batch], np.zeros(1, np.uint32), earlier, is_closed=True)


def test_closed_section_is_shared_once_and_keeps_its_duplicates_hidden():
    owner, first, second = References(), References(), References()
    section = section_of([2, 3], [section_of([1, 2])])

    received = first.unpack(parcel := owner.pack(section))
    passed_on = second.unpack(first.pack(received))

    assert first.pack(received) == parcel
    assert sum(map(len, parcel)) < 500
    assert first.unpack(owner.pack(section)) is received
    rows, duplicates = passed_on.find(np.zeros(1, np.int32), start_ns=0, end_ns=9)
    assert (passed_on.times_of(rows).tolist(), duplicates) == ([3], 1)


def test_receiver_frees_an_object_when_its_owner_has_dropped_it():
    owner, receiver, section = References(), References(), section_of([1])
    received = weakref.ref(receiver.unpack(owner.pack(section)))
    receiver.sweep()
    assert received() is not None

    del section
    receiver.sweep()

    assert received() is None


def test_reused_descriptor_is_not_taken_for_the_earlier_memory():
    address = SharedMemory([b"one tenant"]).address
    other = SharedMemory([b"another"])

    assert other.address.descriptor == address.descriptor
    with pytest.raises(FileNotFoundError), address.opened():
        pass
    assert os.fstat(address.descriptor).st_mode & 0o077 == 0


def test_quota_holds_for_all_processes_and_a_dead_one_gives_its_share_back():
    table = QuotaTable.new(2)
    first, second = (QuotaTable(table.address).quotas_of(n).pushes(100) for n in (1, 2))

    assert first.take("a", 70)
    assert not second.take("a", 10)  # a tenant leaves a quarter to others
    assert not second.take("b", 31)
    assert second.take("b", 30)
    table.release(1)

    assert (second.taken, table.quotas_of(2).queries(100).taken) == (30, 0)
    assert second.take("a", 70)


def registry_with(value):
    registry = CollectorRegistry()
    Counter("lines", "", registry=registry).inc(value)
    Gauge("limit", "", registry=registry).set(value)
    Gauge("loki_querier_tail_active", "", registry=registry).set(value)
    Gauge("loki_cache_breaker_open", "", registry=registry).set(1)
    return registry


def test_counters_include_ended_workers_and_only_some_gauges_add_up():
    disable_created_metrics()  # as a server does
    main = registry_with(1)
    others = [
        samples_of(registry_with(20)),
        with_ended({}, samples_of(registry_with(300))),
    ]

    totals = [total_of(each, others) for each in main.collect()]

    assert {s.name: s.value for each in totals for s in each.samples} == {
        "lines_total": 321,
        "limit": 1,
        "loki_querier_tail_active": 21,
        "loki_cache_breaker_open": 1,
    }


def test_counter_that_a_worker_raised_by_a_number_of_numpy_adds_up():
    others = [samples_of(registry_with(np.int64(20)))]

    lines = total_of(next(registry_with(1).collect()), others)

    assert lines.samples[0].value == 21


def test_series_that_only_workers_have_adds_up():
    main, first, second = (new_registry("1") for _ in range(3))
    own = Counter("lines", "", ["a"], registry=main)
    for registry in (first, second):
        Counter("lines", "", ["a"], registry=registry).labels("b").inc()

    others = [samples_of(second), with_ended({}, samples_of(first))]
    total = total_of(*own.collect(), others)

    assert [each[:3] for each in total.samples] == [("lines_total", {"a": "b"}, 2)]


@pytest.mark.parametrize(
    ("cores", "gib", "workers", "threads", "queries"),
    [
        (1, 64, 0, 1, 4),
        (2, 4, 2, 2, 4),
        (8, 2, 0, 8, 4),
        (8, 4, 4, 2, 8),
        (64, 256, 16, 4, 32),
    ],
)
def test_auto_follows_cores_and_memory(
    monkeypatch, cores, gib, workers, threads, queries
):
    monkeypatch.setattr(worker_settings, "usable_cores", lambda: cores)

    config = parse_config("server: {workers: auto}")
    config = worker_settings.with_workers_resolved(config, gib << 30)

    assert (config.server.workers, config.querier.concurrent_max) == (workers, queries)
    assert worker_settings.threads_count_of(config) == threads


@pytest.mark.parametrize("value", ["-1", "65", "1.5", "true", "many"])
def test_invalid_number_of_workers_names_the_setting(value):
    with pytest.raises(ConfigInvalid, match=r"server\.workers.*auto or a number"):
        parse_config(f"server: {{workers: {value}}}")


def test_workers_are_suggested_only_for_a_saturated_loop_beside_free_cores():
    busy = Load(late_ratio=0, loop_cores=0.9, process_cores=1.1, free_cores=6)
    waiting_for_the_gil = busy._replace(late_ratio=0.9, loop_cores=0.3)

    assert busy.is_bound_by_loop
    assert waiting_for_the_gil.is_bound_by_loop
    assert not busy._replace(free_cores=0.2).is_bound_by_loop
    assert not busy._replace(loop_cores=0.3).is_bound_by_loop
    assert not waiting_for_the_gil._replace(process_cores=0.3).is_bound_by_loop
