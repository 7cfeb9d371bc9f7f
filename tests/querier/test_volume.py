"""Volumes: exact bytes by series and interval, from memory and from packs."""

import asyncio

import pytest
from fakes.buckets import Bucket
from fakes.entry_batches import batch_of, selected
from fakes.rigs.stored_entries import NOW, S

from loki_py.base.runtime.clock import ManualClock
from loki_py.cluster.protocols import InstanceLost, Selection, WithWarnings
from loki_py.config.limits import Limits, StaticOverrides
from loki_py.errors import QueryInvalid, RequestRejected
from loki_py.model.matchers import selects
from loki_py.querier.exec.executor import QueryExecutor
from loki_py.querier.limits import QueryLimitExceeded
from loki_py.querier.metadata import volume as volume_module
from loki_py.querier.metadata.service import (
    FieldsRequest,
    IndexQuerier,
    IndexStats,
    VolumeRequest,
    is_listed,
)
from loki_py.querier.metadata.volume import edges_of
from loki_py.querier.requests import MetadataRequest
from loki_py.querier.service import Querier
from loki_py.querier.sources.catalog import Sources
from loki_py.querier.sources.packs import StoreReader
from loki_py.scan.fragments import BatchFragment

API = {"app": "api", "env": "prod"}
WEB = {"app": "web"}
ROWS = [
    (API, NOW, "12345", {"k": "v"}),
    (API, NOW + 30 * S, "123"),
    (API, NOW + 90 * S, "1"),
    (WEB, NOW + 10 * S, "12345678", {"k": "é"}),
    (WEB, NOW + 100 * S, ""),
]


class LostFragment(BatchFragment):
    """A fragment whose instance is lost when it is read."""

    def read(self, columns, stats):
        raise InstanceLost("i-1", "gone")


class LossyHead:
    """Ingesters that lose an instance during the first `losses` reads."""

    def __init__(self, losses):
        self.losses = losses
        self.batch = batch_of(ROWS)

    async def select(self, tenant, scan):
        self.losses -= 1
        kind = LostFragment if self.losses >= 0 else BatchFragment
        return Selection([kind(self.batch)], ingesters_count=2)


class Head:
    """An ingester that holds one batch."""

    def __init__(self, rows):
        self.batch = batch_of(rows)

    async def select(self, tenant, scan):
        batch = self.batch
        mask = selected(batch, scan)
        return Selection([BatchFragment(batch.filter(mask))] if mask.any() else [])

    async def series(self, tenant, matchers, *, start_ns, end_ns):
        return WithWarnings([s for s in self.batch.streams if selects(matchers, s)])


@pytest.fixture(params=["memory", "packs", "both"])
def call(request):
    """Yield a function that calls an IndexQuerier method by name.

    The entries are in memory, in packs, or in both.
    """
    bucket = Bucket()
    if request.param != "memory":
        bucket.flush(batch_of(ROWS[:2] + ROWS[3:4]))
        bucket.flush(batch_of(ROWS[2:3] + ROWS[4:]))
    heads = [] if request.param == "packs" else [Head(ROWS)]
    clock = ManualClock(NOW + 3600 * S)
    executor = QueryExecutor(threads_count=2, concurrent_max=2, outstanding_max=9)
    reader = StoreReader(bucket.store, clock)

    def call(name, *arguments, limits=None):
        overrides = StaticOverrides(Limits.from_mapping(limits or {}))
        sources = Sources(heads, reader)
        querier = Querier(sources, executor, overrides, clock)
        index = IndexQuerier(querier, executor, overrides, clock)
        found = asyncio.run(getattr(index, name)("t", *arguments))
        assert not found.warnings
        return (found.result.data, found.cost) if name == "volume" else found.value

    yield call
    executor.close()
    reader.close()


def volume(call, query, *, start=0, end=200, limit=100, limits=None, **options):
    """Return {series: bytes} or, with a step, {series: {second: bytes}}."""
    request = VolumeRequest(query, NOW + start * S, NOW + end * S, limit, **options)
    data, _ = call("volume", request, limits=limits)
    if request.step_ns is None:
        return {tuple(k): v for k, v in zip(data.labels, data.values, strict=True)}
    seconds = ((data.timestamp_ns - NOW) / S).tolist()
    return {
        labels: {
            second: value
            for second, value, is_present in zip(seconds, row, present, strict=True)
            if is_present
        }
        for labels, row, present in zip(
            data.labels, data.values, data.present, strict=True
        )
    }


def test_volume_is_the_bytes_of_lines_and_metadata(call):
    found = volume(call, '{app=~".+"}')

    assert found == {(("app", "api"),): 11, (("app", "web"),): 11}


def test_volume_counts_only_entries_in_the_time_range(call):
    assert volume(call, '{app=~".+"}', start=10, end=90) == {
        (("app", "web"),): 11,
        (("app", "api"),): 3,
    }
    assert volume(call, '{app="api"}', start=31, end=90) == {}


def test_volume_is_grouped_by_matcher_labels_target_labels_or_all_labels(call):
    prod = (("app", "api"), ("env", "prod"))

    assert volume(call, '{env="prod"}') == {(("env", "prod"),): 11}
    assert volume(call, '{app=~".+"}', targets=("env",)) == {(("env", "prod"),): 11}
    assert volume(call, "{}") == {prod: 11, (("app", "web"),): 11}
    assert volume(call, "") == volume(call, "{}")


def test_volume_by_label_returns_label_names_without_values(call):
    assert volume(call, '{app=~".+"}', by_label=True) == {
        (("app", ""),): 22,
        (("env", ""),): 11,
    }


def test_limit_keeps_the_largest_series(call):
    assert list(volume(call, '{app=~".+"}', end=50, limit=1)) == [(("app", "web"),)]


def test_volume_range_has_a_point_for_each_step_with_entries(call):
    found = volume(call, '{app=~".+"}', end=120, step_ns=60 * S)
    # NOW is 20 s past a whole minute.
    assert found == {
        (("app", "api"),): {39.999: 10, 99.999: 1},
        (("app", "web"),): {39.999: 11},
    }


def test_volume_range_without_entries_returns_an_empty_vector(call):
    request = VolumeRequest('{app="none"}', NOW, NOW + S, 100, step_ns=S)

    data, _ = call("volume", request)

    assert data.labels == []
    assert not hasattr(data, "present")


def test_volume_enforces_tenant_limits_and_accepts_only_selectors(call):
    with pytest.raises(
        QueryLimitExceeded, match=r"max number of series limit \(limit: 1 s"
    ):
        volume(call, "{}", limits={"volume_max_series": 1})
    with pytest.raises(RequestRejected, match="not found") as caught:
        volume(call, "{}", limits={"volume_enabled": False})
    assert caught.value.status == 404
    with pytest.raises(QueryInvalid, match="only label matchers are supported"):
        volume(call, '{app="api"} |= "x"')


def test_stats_count_streams_entries_and_bytes(call):
    request = MetadataRequest(NOW, NOW + 95 * S, ("{}",))

    found = call("stats", request)

    assert isinstance(found, IndexStats)
    assert (found.streams, found.entries, found.bytes) == (2, 4, 22)


def test_detected_labels_omit_labels_whose_values_are_all_ids(call):
    assert call("detected_labels", MetadataRequest(NOW, NOW + 200 * S)) == {
        "app": 2,
        "env": 1,
    }
    assert not is_listed("id", {"1", "2.5", "8a1b3c5e-0d1f-4a52-9b1c-2f6f5f0c9d7e"})
    assert is_listed("id", {"1", "x"})
    assert is_listed("pod", {"1"})


def test_detected_labels_include_booleans_and_values_that_only_resemble_ids():
    for values in {"0", "1"}, {"0"}, {"1_000"}, {" 7"}, {"٣"}, {"-".join("a" * 32)}:
        assert is_listed("label", values), values
    for values in {"0", "1", "2"}, {"1", "2"}, {"0x1p4"}, {"a" * 32}:
        assert not is_listed("label", values), values


def test_detected_fields_come_from_the_newest_lines(call):
    request = FieldsRequest('{app="api"}', NOW, NOW + 20 * S, 10, 1000)

    found = call("detected_fields", request)

    assert {name: list(each.values) for name, each in found.items()} == {"k": ["v"]}
    assert call("detected_field_values", "k", request) == ["v"]


def test_detected_fields_rejects_a_metric_query(call):
    request = FieldsRequest('rate({app="api"}[1m])', NOW, NOW + S, 10, 1000)

    with pytest.raises(QueryInvalid, match="only log selector is supported"):
        call("detected_fields", request)


@pytest.mark.parametrize(
    ("start", "end", "edges"),
    [(0, 60, [0, 30]), (10, 70, [10, 30, 60]), (10, 20, [10]), (5, 30, [5])],
)
def test_volume_buckets_begin_at_the_query_start_and_at_multiples_of_the_step(
    start, end, edges
):
    found = edges_of(start_ns=start * S, end_ns=end * S, step_ns=30 * S)

    assert (found // S).tolist() == edges


def test_volumes_are_the_same_with_sparse_and_dense_storage(call, monkeypatch):
    monkeypatch.setattr(volume_module, "DENSE_MAX", 0)

    test_volume_range_has_a_point_for_each_step_with_entries(call)
    test_stats_count_streams_entries_and_bytes(call)


@pytest.fixture
def lossy_volume():
    """Yield a function that queries a volume while instances are lost.

    The function returns the bytes and the number of ingesters reached.
    """
    executor = QueryExecutor(threads_count=1, concurrent_max=1, outstanding_max=9)
    clock = ManualClock(NOW + 3600 * S)
    overrides = StaticOverrides(Limits.from_mapping({}))
    reader = StoreReader(Bucket().store, clock)

    def run(losses, lost):
        sources = Sources([LossyHead(losses)], reader, on_lost=lost.append)
        querier = Querier(sources, executor, overrides, clock)
        index = IndexQuerier(querier, executor, overrides, clock)
        request = VolumeRequest('{env="prod"}', NOW, NOW + 200 * S, 10)
        found = asyncio.run(index.volume("t", request))
        return found.result.data.values.sum(), found.cost.ingesters_reached

    yield run
    executor.close()
    reader.close()


def test_volume_is_retried_if_an_instance_is_lost(lossy_volume):
    """Nothing that was counted before the loss is counted twice."""
    whole = lossy_volume(0, [])
    lost = []

    assert lossy_volume(2, lost) == whole
    assert lost == ["i-1", "i-1"]
    assert whole[1] == 2


def test_volume_fails_if_instances_are_lost_repeatedly(lossy_volume):
    with pytest.raises(InstanceLost):
        lossy_volume(3, [])
