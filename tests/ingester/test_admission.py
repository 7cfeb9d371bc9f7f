"""Admission: which entries of a push are accepted, and why others are rejected."""

import random
from dataclasses import replace
from itertools import chain

import numpy as np
import pyarrow as pa
import pytest
from fakes.ingesters import batches_of, group_of, group_of_all, rows_of
from fakes.rings import joined

from loki_py.config.limits import Limits, StaticOverrides
from loki_py.errors import LimitExceeded, ValidationFailed
from loki_py.ingester.admission import AdmissionRules, admit
from loki_py.ingester.head.generation import IngesterState
from loki_py.ingester.head.stream_slots import NO_SLOT
from loki_py.model.batch import EntryBatch
from loki_py.model.labels import LabelSet, token_of
from loki_py.ring.lookup import EVERYTHING, build_table

SECOND = 10**9
NOW = 1_795_000_000 * SECOND
A, B = LabelSet.of({"app": "a"}), LabelSet.of({"app": "b"})


def batch_of(*rows, streams=(A, B)):
    """Return a batch of rows given as (stream index, seconds from NOW, line)."""
    stream, seconds, lines = zip(*rows, strict=True)
    return EntryBatch(
        streams,
        np.array(stream, np.uint32),
        np.array([NOW + s * SECOND for s in seconds], np.int64),
        pa.array(lines, pa.large_string()),
    )


def admitted(state, group, overrides, *, window_ns=0, now_ns=NOW, **more):
    rules = AdmissionRules(overrides, window_ns, 3600 * SECOND, **more)
    return admit(group, state, rules, now_ns=now_ns)


def push(state, batch, *, limits=None, streams_max=0, **options):
    limits = limits or Limits.from_mapping({"max_streams_per_user": streams_max})
    return admitted(state, group_of("t", batch), StaticOverrides(limits), **options)


def test_admission_returns_a_ref_for_each_row_and_lists_the_new_streams():
    """The first push creates its streams; the second push reuses an existing ref."""
    state = IngesterState()

    first = push(state, batch_of((0, 0, "x"), (1, 0, "y"), (0, 1, "z")))
    second = push(state, batch_of((0, 2, "w"), streams=(B,)))

    assert first.created == {"t": 2}
    assert first.refs.tolist() == [0, 1, 0]
    assert second.created == {}
    assert second.refs.tolist() == [1]


def test_only_the_stream_over_the_stream_limit_is_rejected():
    """The second stream exceeds the limit and gets the error; the first is stored."""
    state = IngesterState()

    found = push(state, batch_of((0, 0, "x"), (1, 0, "yy")), streams_max=1)

    assert found.group.rows.entries().line.to_pylist() == ["x"]
    assert list(found.result.rejected) == [1]
    assert isinstance(found.result.rejected[1], LimitExceeded)
    assert str(found.result.rejected[1]) == (
        'maximum active stream limit exceeded when trying to create stream {app="b"}, '
        "reduce the number of active streams (reduce labels or reduce label values), "
        "or contact your Loki administrator to see if the limit can be increased, "
        "user: 't'"
    )
    assert [(d.reason, d.entries_count, d.bytes) for d in found.result.discards] == [
        ("stream_limit", 1, 2)
    ]


def test_idle_streams_do_not_count_as_active():
    """A stream without appends for the idle time makes room for another."""
    state = IngesterState()
    table = state.table_of("t")
    table.add_all([A], now_ns=NOW - 7200 * SECOND)

    found = push(state, batch_of((0, 0, "x"), streams=(B,)), streams_max=1)

    assert found.result.rejected == {}


def test_entry_older_than_the_window_is_rejected_with_both_timestamps():
    """The out-of-order window is measured from the stream's newest entry ever."""
    state = IngesterState()
    push(state, batch_of((0, 0, "new")), window_ns=3600 * SECOND)

    late = batch_of((0, -3601, "old"), (0, -3600, "edge"), (1, -9999, "b"))
    found = push(state, late, window_ns=3600 * SECOND)

    assert found.group.rows.entries().line.to_pylist() == ["edge", "b"]
    assert isinstance(found.result.rejected[0], ValidationFailed)
    assert str(found.result.rejected[0]) == (
        "entry with timestamp 2026-11-18 10:06:39 +0000 UTC ignored, reason: "
        "'entry too far behind, entry timestamp is: 2026-11-18T10:06:39Z, oldest "
        "acceptable timestamp is: 2026-11-18T10:06:40Z',\n"
        "user 't', total ignored: 1 out of 2 for stream: {app=\"a\"}"
    )


def test_newer_entry_in_the_same_push_moves_the_out_of_order_window():
    """Entries are checked in order, so only preceding entries move the window."""
    state = IngesterState()
    rows = ((0, -4000, "first"), (0, 0, "newest"), (0, -3999, "late"))

    found = push(state, batch_of(*rows), window_ns=3600 * SECOND)

    assert found.group.rows.entries().line.to_pylist() == ["first", "newest"]


def test_any_order_is_accepted_without_an_out_of_order_window():
    """With a window of 0 an entry may be of any age."""
    state = IngesterState()
    push(state, batch_of((0, 0, "new")))

    found = push(state, batch_of((0, -(10**6), "ancient")))

    assert found.result.rejected == {}


def test_time_sharding_accepts_any_order():
    limits = Limits.from_mapping({"shard_streams": {"time_sharding_enabled": True}})
    batch = batch_of((0, 0, "new"), (0, -9_000, "old"))

    assert (
        push(IngesterState(), batch, window_ns=SECOND, limits=limits).result.rejected
        == {}
    )


def test_idle_stream_accepts_older_entries_and_restarts_its_window():
    state = IngesterState()
    push(state, batch_of((0, 0, "today")), window_ns=SECOND)
    refused = []

    for idle_s, seconds in ((0, -900), (3601, -900), (0, -899), (0, -950)):
        state.slots.appended_ns[:] = NOW - idle_s * SECOND
        refused += [
            bool(
                push(
                    state, batch_of((0, seconds, "x")), window_ns=SECOND
                ).result.rejected
            )
        ]

    assert refused == [True, False, False, True]


@pytest.mark.parametrize(
    ("sharding", "is_refused"),
    [
        ({"desired_rate": "50B"}, False),
        ({"desired_rate": "50B", "enabled": False}, True),
        ({"desired_rate": "101B"}, True),
    ],
)
def test_stream_that_loki_would_shard_has_no_rate_limit(sharding, is_refused):
    rates = {"per_stream_rate_limit": "100B", "per_stream_rate_limit_burst": "100B"}
    limits = Limits.from_mapping({**rates, "shard_streams": sharding})

    found = push(IngesterState(), batch_of((0, 0, "x" * 200)), limits=limits)

    assert bool(found.result.rejected) == is_refused


def test_stream_over_its_rate_limit_is_rejected_entirely_with_429():
    """All entries of the stream are refused, other streams are not touched."""
    state = IngesterState()
    limits = Limits.from_mapping(
        {"per_stream_rate_limit": "100B", "per_stream_rate_limit_burst": "100B"}
    )
    rows = ((0, 0, "x" * 60), (0, 1, "x" * 41), (1, 0, "y" * 100))

    found = push(state, batch_of(*rows), limits=limits)

    assert found.group.rows.entries().line.to_pylist() == ["y" * 100]
    assert found.result.rejected[0].status == 429
    assert (
        "reason: 'Per stream rate limit exceeded (limit: 100B/sec) while attempting "
        "to ingest for stream '{app=\"a\"}' totaling 60B, consider splitting"
    ) in str(found.result.rejected[0])
    assert "total ignored: 2 out of 2" in str(found.result.rejected[0])


def test_rate_bucket_refills_with_time():
    """After one second, the stream may again send one second's worth of bytes."""
    state = IngesterState()
    limits = Limits.from_mapping(
        {"per_stream_rate_limit": "100B", "per_stream_rate_limit_burst": "100B"}
    )
    line = batch_of((0, 0, "x" * 100), streams=(A,))
    assert push(state, line, limits=limits, now_ns=NOW).refs.size

    soon = push(state, line, limits=limits, now_ns=NOW + SECOND // 2)
    later = push(state, line, limits=limits, now_ns=NOW + SECOND)

    assert not len(soon.refs)
    assert len(later.refs)


@pytest.mark.parametrize("size", [1, 65, 1000])
def test_table_grows_without_losing_streams(size):
    """Arrays grow past their first capacity; every stream keeps its ref."""
    state = IngesterState()
    table = state.table_of("t")
    labels = [LabelSet.of({"n": str(i)}) for i in range(size)]

    refs = [table.add_all([item], now_ns=NOW)[0] for item in labels]

    assert [table.refs_of([item.text], now_ns=NOW)[0] for item in labels] == refs
    assert table.active(appended_since_ns=NOW).sum() == size


def test_refs_of_removed_streams_are_used_again():
    """A stream without local entries is removed after its idle time."""
    state = IngesterState()
    table = state.table_of("t")
    table.add_all([A], now_ns=NOW - 100)
    table.add_all([B], now_ns=NOW)

    assert state.remove_unused_streams("t", appended_before_ns=NOW - 50) == 1
    assert table.find_slots([A.text]) == [NO_SLOT]
    assert table.add_all([A], now_ns=NOW)[0] == 0


def test_streams_with_local_entries_are_never_removed():
    """A stream with entries in a head or block file stays, however idle."""
    state = IngesterState()
    table = state.table_of("t")
    ref = table.add_all([A], now_ns=NOW - 100)[0]
    table.use_counts[ref] = 1

    assert state.remove_unused_streams("t", appended_before_ns=NOW) == 0
    assert table.refs_of([A.text], now_ns=NOW)[0] == ref


def test_label_set_repeated_in_a_push_is_one_stream():
    """The stream is created once, and its occurrences share one out-of-order window."""
    state = IngesterState()
    rows = ((0, -4000, "first"), (1, 0, "newest"), (2, -3999, "late"))

    found = push(state, batch_of(*rows, streams=(A, A, A)), window_ns=3600 * SECOND)

    assert found.created == {"t": 1}
    assert found.refs.tolist() == [0, 0]
    assert found.group.rows.entries().line.to_pylist() == ["first", "newest"]
    assert list(found.result.rejected) == [2]


def test_occurrences_of_one_stream_share_its_rate_limit():
    """Each repetition of a label set gets only the tokens that earlier ones left."""
    state = IngesterState()
    limits = Limits.from_mapping(
        {"per_stream_rate_limit": 10, "per_stream_rate_limit_burst": 10}
    )
    rows = ((0, 0, "six..."), (1, 0, "five."), (2, 0, "four"))

    found = push(state, batch_of(*rows, streams=(A, A, A)), limits=limits)

    assert found.group.rows.entries().line.to_pylist() == ["six...", "four"]
    assert list(found.result.rejected) == [1]
    assert state.slots.tokens[1] == 0


def test_rejected_stream_does_not_move_the_window_of_another():
    """Entries over the stream limit do not count as any stream's newest entry."""
    state = IngesterState()
    rows = ((1, 0, "over"), (0, -4000, "old"))

    found = push(
        state,
        batch_of(*rows, streams=(A, B)),
        streams_max=1,
        window_ns=3600 * SECOND,
    )

    assert found.group.rows.entries().line.to_pylist() == ["old"]


def test_push_with_only_streams_over_the_limit_gets_the_limit_error():
    """The rate limit check must cope with a push that has no accepted stream."""
    state = IngesterState()
    push(state, batch_of((0, 0, "x"), streams=(A,)))

    over = batch_of((0, 0, "y"), (0, -9, "z"), streams=(B,))
    found = push(state, over, streams_max=1, window_ns=SECOND)

    assert not len(found.refs)
    assert isinstance(found.result.rejected[0], LimitExceeded)


def test_push_of_only_empty_lines_is_accepted():
    found = push(IngesterState(), batch_of((0, 0, "")))

    assert found.group.rows.entries().line.to_pylist() == [""]


def test_global_stream_limit_counts_only_streams_that_the_ingester_owns_now():
    """The ring grew from three ingesters to six; 700 of 1,000 allowed streams exist."""
    streams = [LabelSet.of_text(f'{{n="{n}"}}') for n in range(1_200)]
    state = IngesterState()
    table = state.table_of("t")
    table.add_all(streams[:700], now_ns=NOW)
    ring = build_table(joined(6), replication_factor=3, zone_aware=False)
    ownership = ring.ownership_of("ingester-0")
    is_ours = [
        "ingester-0" in {i.instance_id for i in ring.owners_of(token_of("t", labels))}
        for labels in streams
    ]
    new = [each for n, each in enumerate(streams) if n >= 700 and is_ours[n]]
    batch = batch_of(*((n, 0, "x") for n in range(len(new))), streams=new)

    found = push(
        state,
        batch,
        limits=Limits.from_mapping({"max_global_streams_per_user": 1_000}),
        ownership=lambda *_: ownership,
    )

    assert 0.45 < ownership.share < 0.55
    assert found.result.rejected
    allowed = 1_000 * ownership.share + 47  # three standard deviations
    assert sum(is_ours[:700]) + found.created["t"] == pytest.approx(allowed, abs=1)


@pytest.mark.parametrize("count", [4, 6, 12])
def test_tenant_at_its_stream_limit_loses_no_stream_when_its_shard_grows(count):
    streams = [LabelSet.of_text(f'{{n="{n}"}}') for n in range(5_000)]
    ring = build_table(joined(count), replication_factor=3, zone_aware=False)
    tokens = np.array([token_of("t", each) for each in streams], np.uint32)
    limits = Limits.from_mapping({"max_global_streams_per_user": len(streams)})

    for number, instance in enumerate(ring.instances):
        own = np.flatnonzero((ring.replicas_of(tokens) == number).any(axis=1))
        batch = batch_of(
            *((n, 0, "x") for n in range(len(own))), streams=[streams[n] for n in own]
        )
        ownership = ring.ownership_of(instance.instance_id)
        found = push(
            IngesterState(), batch, limits=limits, ownership=lambda *_, o=ownership: o
        )

        assert not found.result.rejected


def test_small_stream_limit_is_exceeded_by_at_most_a_tenth():
    streams = [LabelSet.of_text(f'{{n="{n}"}}') for n in range(100)]
    batch = batch_of(*((n, 0, "x") for n in range(100)), streams=streams)
    limits = Limits.from_mapping({"max_global_streams_per_user": 40})
    half = replace(EVERYTHING, share=0.5)

    found = push(IngesterState(), batch, limits=limits, ownership=lambda *_: half)

    assert found.created == {"t": 22}


LIMITS = [
    Limits.from_mapping(each)
    for each in (
        {},
        {"max_streams_per_user": 1},
        {"per_stream_rate_limit": 10, "per_stream_rate_limit_burst": 20},
        {"per_stream_rate_limit": 2, "per_stream_rate_limit_burst": 9},
        {"shard_streams": {"time_sharding_enabled": True}},
    )
]


@pytest.mark.parametrize("seed", range(10))
def test_each_tenant_of_a_group_is_admitted_as_if_it_were_alone(seed):
    """The tenants have equal label sets, but different limits."""
    rng = random.Random(seed)
    overrides = StaticOverrides(tenants=dict(zip("abcde", LIMITS, strict=True)))
    together, alone = IngesterState(), IngesterState()

    def outcome(state, now_ns, **batches):
        group = group_of_all(**batches)
        found = admitted(state, group, overrides, window_ns=5 * SECOND, now_ns=now_ns)
        errors = found.result.rejected.items()
        return (
            [(t, rows_of(batch)) for t, batch in batches_of(found.group)],
            sorted((group.tenant_of(n), str(error)) for n, error in errors),
            found.refs.tolist(),
        )

    for now_ns in range(NOW, NOW + 8 * SECOND, SECOND):
        batches = {
            tenant: batch_of(*((n % 2, rng.randrange(9), "x" * n) for n in range(6)))
            for tenant in sorted(rng.sample("abcde", 4))
        }
        each = [outcome(alone, now_ns, **{t: batch}) for t, batch in batches.items()]

        assert [*outcome(together, now_ns, **batches)] == [
            [*chain(*column)] for column in zip(*each, strict=True)
        ]


def test_head_has_no_bytes_or_metadata_names_of_the_other_tenants_of_a_group():
    secret = pa.array(["secret"], pa.large_string())
    theirs = batch_of((0, 0, "secret")).with_metadata("theirs", secret)
    state, group = IngesterState(), group_of_all(t=batch_of((0, 0, "own")), u=theirs)
    state.append(group, admitted(state, group, StaticOverrides()).refs, now_ns=NOW)

    state.indexed_table_of("t")

    [own] = state.open.heads["t"].held().after(0)
    assert (own.line.buffers()[2].to_pybytes(), own.metadata) == (b"own", {})


def test_idle_stream_stays_while_its_only_entries_are_not_indexed_yet():
    state, group = IngesterState(), group_of("t", batch_of((0, 0, "x")))
    state.append(group, admitted(state, group, StaticOverrides()).refs, now_ns=NOW)

    state.remove_unused_streams("t", appended_before_ns=NOW + 1)

    assert state.tables["t"].labels == [A, None]
