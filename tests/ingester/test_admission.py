"""Admission: which entries of a push are accepted, and why others are rejected."""

import numpy as np
import pyarrow as pa
import pytest
from fakes.rings import joined

from loki_py.config.limits import Limits
from loki_py.errors import LimitExceeded, ValidationFailed
from loki_py.ingester.admission import AdmissionRules, admit
from loki_py.ingester.head import runs_of
from loki_py.ingester.stream_table import TenantStreams
from loki_py.model.batch import EntryBatch
from loki_py.model.labels import LabelSet, token_of
from loki_py.ring.lookup import build_table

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


def rules(**changes):
    defaults = {
        "streams_max": 0,
        "window_ns": 0,
        "stream_idle_ns": 3600 * SECOND,
        "limits": Limits(),
    }
    return AdmissionRules(**{**defaults, **changes})


def push(table, batch, **changes):
    """Admit a push and record its timestamps, as the service does on append."""
    result = admit("t", batch, table, rules(**changes), now_ns=NOW)
    if result.accepted is not None:
        runs = runs_of(result.accepted.stream, result.accepted.timestamp_ns)
        table.note_times(runs.ref, runs.oldest_ns, runs.newest_ns)
    return result


def test_admission_returns_a_ref_for_each_row_and_lists_the_new_streams():
    """The first push creates its streams; the second push reuses an existing ref."""
    table = TenantStreams()

    first = push(table, batch_of((0, 0, "x"), (1, 0, "y"), (0, 1, "z")))
    second = push(table, batch_of((0, 2, "w"), streams=(B,)))

    assert first.new_refs == [0, 1]
    assert first.accepted.stream.tolist() == [0, 1, 0]
    assert second.new_refs == []
    assert second.accepted.stream.tolist() == [1]


def test_only_the_stream_over_the_stream_limit_is_rejected():
    """The second stream exceeds the limit and gets the error; the first is stored."""
    table = TenantStreams()

    result = push(table, batch_of((0, 0, "x"), (1, 0, "yy")), streams_max=1)

    assert result.accepted.line.to_pylist() == ["x"]
    assert list(result.rejected) == [1]
    assert isinstance(result.rejected[1], LimitExceeded)
    assert str(result.rejected[1]) == (
        'maximum active stream limit exceeded when trying to create stream {app="b"}, '
        "reduce the number of active streams (reduce labels or reduce label values), "
        "or contact your Loki administrator to see if the limit can be increased, "
        "user: 't'"
    )
    assert [(d.reason, d.entries_count, d.bytes) for d in result.discards] == [
        ("stream_limit", 1, 2)
    ]


def test_idle_streams_do_not_count_as_active():
    """A stream without appends for the idle time makes room for another."""
    table = TenantStreams()
    table.add_all([A], now_ns=NOW - 7200 * SECOND)

    result = push(table, batch_of((0, 0, "x"), streams=(B,)), streams_max=1)

    assert result.rejected == {}


def test_entry_older_than_the_window_is_rejected_with_both_timestamps():
    """The out-of-order window is measured from the stream's newest entry ever."""
    table = TenantStreams()
    push(table, batch_of((0, 0, "new")))

    late = batch_of((0, -3601, "old"), (0, -3600, "edge"), (1, -9999, "b"))
    result = push(table, late, window_ns=3600 * SECOND)

    assert result.accepted.line.to_pylist() == ["edge", "b"]
    assert isinstance(result.rejected[0], ValidationFailed)
    assert str(result.rejected[0]) == (
        "entry with timestamp 2026-11-18 10:06:39 +0000 UTC ignored, reason: "
        "'entry too far behind, entry timestamp is: 2026-11-18T10:06:39Z, oldest "
        "acceptable timestamp is: 2026-11-18T10:06:40Z',\n"
        "user 't', total ignored: 1 out of 2 for stream: {app=\"a\"}"
    )


def test_newer_entry_in_the_same_push_moves_the_out_of_order_window():
    """Entries are checked in order, so only preceding entries move the window."""
    table = TenantStreams()
    rows = ((0, -4000, "first"), (0, 0, "newest"), (0, -3999, "late"))

    result = push(table, batch_of(*rows), window_ns=3600 * SECOND)

    assert result.accepted.line.to_pylist() == ["first", "newest"]


def test_any_order_is_accepted_without_an_out_of_order_window():
    """With a window of 0 an entry may be of any age."""
    table = TenantStreams()
    push(table, batch_of((0, 0, "new")))

    result = push(table, batch_of((0, -(10**6), "ancient")))

    assert result.rejected == {}


def test_time_sharding_accepts_any_order():
    limits = Limits.from_mapping({"shard_streams": {"time_sharding_enabled": True}})
    batch = batch_of((0, 0, "new"), (0, -9_000, "old"))

    assert push(TenantStreams(), batch, window_ns=SECOND, limits=limits).rejected == {}


def test_idle_stream_accepts_older_entries_and_restarts_its_window():
    table = TenantStreams()
    push(table, batch_of((0, 0, "today")), window_ns=SECOND)
    refused = []

    for idle_s, seconds in ((0, -900), (3601, -900), (0, -899), (0, -950)):
        table.appended_ns[:] = NOW - idle_s * SECOND
        refused += [
            bool(push(table, batch_of((0, seconds, "x")), window_ns=SECOND).rejected)
        ]

    assert refused == [True, False, False, True]
    assert table.newest_ns[0] == NOW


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

    result = push(TenantStreams(), batch_of((0, 0, "x" * 200)), limits=limits)

    assert bool(result.rejected) == is_refused


def test_stream_over_its_rate_limit_is_rejected_entirely_with_429():
    """All entries of the stream are refused, other streams are not touched."""
    table = TenantStreams()
    limits = Limits.from_mapping(
        {"per_stream_rate_limit": "100B", "per_stream_rate_limit_burst": "100B"}
    )
    rows = ((0, 0, "x" * 60), (0, 1, "x" * 41), (1, 0, "y" * 100))

    result = push(table, batch_of(*rows), limits=limits)

    assert result.accepted.line.to_pylist() == ["y" * 100]
    assert result.rejected[0].status == 429
    assert (
        "reason: 'Per stream rate limit exceeded (limit: 100B/sec) while attempting "
        "to ingest for stream '{app=\"a\"}' totaling 60B, consider splitting"
    ) in str(result.rejected[0])
    assert "total ignored: 2 out of 2" in str(result.rejected[0])


def test_rate_bucket_refills_with_time():
    """After one second, the stream may again send one second's worth of bytes."""
    table = TenantStreams()
    limits = Limits.from_mapping(
        {"per_stream_rate_limit": "100B", "per_stream_rate_limit_burst": "100B"}
    )
    line = batch_of((0, 0, "x" * 100), streams=(A,))
    assert admit("t", line, table, rules(limits=limits), now_ns=NOW).accepted

    soon = admit("t", line, table, rules(limits=limits), now_ns=NOW + SECOND // 2)
    later = admit("t", line, table, rules(limits=limits), now_ns=NOW + SECOND)

    assert soon.accepted is None
    assert later.accepted is not None


@pytest.mark.parametrize("size", [1, 65, 1000])
def test_table_grows_without_losing_streams(size):
    """Arrays grow past their first capacity; every stream keeps its ref."""
    table = TenantStreams()
    labels = [LabelSet.of({"n": str(i)}) for i in range(size)]

    refs = [table.add_all([item], now_ns=NOW)[0] for item in labels]

    assert [table.find_all([item.text])[0] for item in labels] == refs
    assert table.active(appended_since_ns=NOW).sum() == size


def test_refs_of_removed_streams_are_used_again():
    """A stream without local entries is removed after its idle time."""
    table = TenantStreams()
    table.add_all([A], now_ns=NOW - 100)
    table.add_all([B], now_ns=NOW)

    assert table.remove_unused(appended_before_ns=NOW - 50) == 1
    assert table.find_all([A.text])[0] is None
    assert table.add_all([A], now_ns=NOW)[0] == 0


def test_streams_with_local_entries_are_never_removed():
    """A stream with entries in a head or block file stays, however idle."""
    table = TenantStreams()
    ref = table.add_all([A], now_ns=NOW - 100)[0]
    table.holders[ref] = 1

    assert table.remove_unused(appended_before_ns=NOW) == 0
    assert table.find_all([A.text])[0] == ref


def test_label_set_repeated_in_a_push_is_one_stream():
    """The stream is created once, and its occurrences share one out-of-order window."""
    table = TenantStreams()
    rows = ((0, -4000, "first"), (1, 0, "newest"), (2, -3999, "late"))

    result = push(table, batch_of(*rows, streams=(A, A, A)), window_ns=3600 * SECOND)

    assert result.new_refs == [0]
    assert result.accepted.stream.tolist() == [0, 0]
    assert result.accepted.line.to_pylist() == ["first", "newest"]
    assert list(result.rejected) == [2]


def test_occurrences_of_one_stream_share_its_rate_limit():
    """Each repetition of a label set gets only the tokens that earlier ones left."""
    table = TenantStreams()
    limits = Limits.from_mapping(
        {"per_stream_rate_limit": 10, "per_stream_rate_limit_burst": 10}
    )
    rows = ((0, 0, "six..."), (1, 0, "five."), (2, 0, "four"))

    result = push(table, batch_of(*rows, streams=(A, A, A)), limits=limits)

    assert result.accepted.line.to_pylist() == ["six...", "four"]
    assert list(result.rejected) == [1]
    assert table.tokens[0] == 0


def test_rejected_stream_does_not_move_the_window_of_another():
    """Entries over the stream limit do not count as any stream's newest entry."""
    table = TenantStreams()
    rows = ((1, 0, "over"), (0, -4000, "old"))

    result = push(
        table,
        batch_of(*rows, streams=(A, B)),
        streams_max=1,
        window_ns=3600 * SECOND,
    )

    assert result.accepted.line.to_pylist() == ["old"]


def test_push_with_only_streams_over_the_limit_gets_the_limit_error():
    """The rate limit check must cope with a push that has no accepted stream."""
    table = TenantStreams()
    push(table, batch_of((0, 0, "x"), streams=(A,)))

    over = batch_of((0, 0, "y"), (0, -9, "z"), streams=(B,))
    result = push(table, over, streams_max=1, window_ns=SECOND)

    assert result.accepted is None
    assert isinstance(result.rejected[0], LimitExceeded)


def test_push_of_only_empty_lines_is_accepted():
    result = push(TenantStreams(), batch_of((0, 0, "")))

    assert result.accepted.line.to_pylist() == [""]


def test_global_stream_limit_counts_only_streams_that_the_ingester_owns_now():
    """The ring grew from three ingesters to six; 700 of 1,000 allowed streams exist."""
    streams = [LabelSet.of_text(f'{{n="{n}"}}') for n in range(1_200)]
    table = TenantStreams()
    table.add_all(streams[:700], now_ns=NOW)
    ring = build_table(joined(6), replication_factor=3, zone_aware=False)
    ownership = ring.ownership_of("ingester-0")
    is_ours = [
        "ingester-0" in {i.instance_id for i in ring.owners_of(token_of("t", labels))}
        for labels in streams
    ]
    new = [each for n, each in enumerate(streams) if n >= 700 and is_ours[n]]
    batch = batch_of(*((n, 0, "x") for n in range(len(new))), streams=new)

    result = push(table, batch, streams_global_max=1_000, ownership=lambda: ownership)

    assert 0.45 < ownership.share < 0.55
    assert result.rejected
    assert sum(is_ours[:700]) + len(result.new_refs) == int(1_000 * ownership.share)
