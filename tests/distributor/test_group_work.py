"""A push gets the same result in a group as alone, whatever the other pushes are."""

import gzip
import json
import random

import cramjam
import pytest
from fakes.push_bodies import push_body_of
from google.protobuf import json_format
from opentelemetry.proto.collector.logs.v1.logs_service_pb2 import (
    ExportLogsServiceRequest,
)

from bench.workloads.bodies import json_of, otlp_of, protobuf_of
from loki_py.config.limits import Limits
from loki_py.config.otlp import OtlpRules
from loki_py.distributor.group_work import (
    FAILED_BODIES_MAX,
    JOINED_BYTES_MAX,
    GroupWork,
    Push,
)
from loki_py.distributor.preparation import PART_BYTES_MAX, PART_ROWS_MAX, Prepared
from loki_py.distributor.refusals import Refusals
from loki_py.distributor.sender import Sender
from loki_py.model.group_batch import GroupBatch
from loki_py.wire.otlp import batch as otlp_batch
from loki_py.wire.otlp.decoder import OtlpDecoder
from loki_py.wire.push.decoder import PushDecoder

NOW_NS = 1_795_210_753_000_000_000
LOKI, OTLP = PushDecoder(), OtlpDecoder()
PROTO = "application/x-protobuf"
DEFAULTS = Limits.from_mapping({})
LIMITS = [
    Limits.from_mapping(each)
    for each in (
        {"max_line_size": 30},
        {"max_line_size": 30, "ingestion_rate_mb": 1},
        {"max_line_size": 30, "max_line_size_truncate": True},
        {"increment_duplicate_timestamp": True, "max_structured_metadata_size": 20},
        {"block_ingestion_until": "2100-01-01T00:00:00Z"},
    )
]
RULES = [
    OtlpRules(),
    OtlpRules.model_validate(
        {"log_attributes": [{"action": "index_label", "regex": "a.b|user"}]}
    ),
]
LINES = ["", "level=warn x", '{"level":"error"}', "é" * 20, "plain"]
NAMES = ["user", "level", "a.b", "a_b", "trace_id"]


def queued(tenant, *others):
    return Push(Sender(tenant, "loki", 0), *others)


def run(pushes, work=None):
    """Return the outcome of each push that was processed."""
    found = {}
    for positions, outcome in (work or GroupWork()).run(pushes):
        each = [outcome] if isinstance(outcome, Exception) else outcome
        found |= zip(positions, each, strict=True)
    return [found[position] for position in range(len(found))]


def streams_of(rng):
    def entry():
        names = rng.sample(NAMES, rng.choice((0, 0, 1, 3)))
        if rng.random() < 0.02:
            names += [f"n{rng.randrange(300)}" for _ in range(rng.choice((60, 110)))]
        names += [""] * (rng.random() < 0.01)
        values = {name: rng.choice(("", "INFO", "x" * 15)) for name in names}
        time_ns = rng.choices((NOW_NS, NOW_NS + 1, 0), (20, 20, 1))[0]
        return (time_ns, rng.choice(LINES), *([values] if values else []))

    def labels():
        return {"pod": rng.choices(("a", "b", "c" * 3_000), (20, 20, 1))[0]}

    sizes = rng.choices(range(4), (1, 9, 9, 9), k=rng.choices(range(3), (1, 9, 9))[0])
    return [(labels(), [entry() for _ in range(size)]) for size in sizes]


def body_of(rng, form):
    streams = streams_of(rng)
    encode = {"json": json_of, "protobuf": protobuf_of, "otlp": otlp_of}[form]
    data = encode(streams)
    if form == "protobuf":
        data = bytes(cramjam.snappy.decompress_raw(data))
    elif form == "json" and rng.random() < 0.1:
        data = rng.choice((b" %s\n" % data, b'{"other":1,' + data[1:]))
    if rng.random() < 0.1:
        cut = rng.randrange(len(data) + 1)
        data = rng.choice((data[:cut], data[cut:]))
    if form == "otlp":
        options = {"rules": rng.choice(RULES), "now_ns": NOW_NS + rng.randrange(99)}
        return push_body_of(data, OTLP, content_type=PROTO, **options)
    if form == "protobuf":
        data = bytes(cramjam.snappy.compress_raw(data))
        return push_body_of(data, LOKI, content_type=PROTO)
    return push_body_of(data, LOKI)


def described(result):
    """Return the parts of a result that the distributor uses."""
    if isinstance(result, Exception):
        return type(result), str(result)
    batch = result.joined.batch_of(result.position)
    rows = []
    for row in range(len(batch)):
        pairs = [(n, values[row].as_py()) for n, values in batch.metadata.items()]
        pairs += (batch.metadata_rest and batch.metadata_rest[row].as_py()) or ()
        labels, time_ns = batch.streams[batch.stream[row]], batch.timestamp_ns[row]
        metadata = sorted(pair for pair in pairs if pair[1] is not None)
        rows.append((labels.text, time_ns, batch.line[row].as_py(), metadata))
    refusals = result.refusals or Refusals()
    sizes = result.received, result.size_bytes, result.truncated_count
    return rows, [s.text for s in batch.streams] if rows else [], sizes, refusals


@pytest.mark.parametrize("seed", range(30))
def test_each_push_gets_the_result_that_it_gets_alone(seed):
    rng = random.Random(seed)
    forms = rng.sample(("json", "protobuf", "otlp"), rng.choice((1, 1, 3)))
    limits = dict(zip("tuv", rng.choices(LIMITS, (9, 9, 3, 3, 1), k=3), strict=True))
    pushes = [
        queued(tenant, body_of(rng, rng.choice(forms)), limits[tenant], NOW_NS)
        for tenant in rng.choices("tuv", k=20)
    ]
    work = GroupWork()

    together = [described(outcome) for outcome in run(pushes, work)]

    assert together == [described(run([push], work)[0]) for push in pushes]


def json_push(tenant, *entries, limits=DEFAULTS, app="a"):
    data = json_of([({"app": app}, [(NOW_NS, *entry) for entry in entries])])
    return queued(tenant, push_body_of(data, LOKI), limits, NOW_NS)


def test_tenants_whose_limits_differ_only_in_rate_share_a_batch():
    pushes = [
        json_push("u", ("x",), limits=LIMITS[0]),
        json_push("t", ("too long" * 9,), ("y",), limits=LIMITS[1]),
        json_push("u", ("z",), limits=LIMITS[0]),
    ]

    first, second, third = run(pushes)

    assert first.joined is second.joined is third.joined
    assert third.position == first.position + 1
    assert (first.refusals, second.refusals.entries_count) == (None, 1)


def test_batch_of_a_tenant_contains_no_names_or_bytes_of_another():
    pushes = [
        json_push("t", ("own", {"mine": "1"})),
        json_push("u", ("secret", {"theirs": "secret", "mine": "secret"})),
    ]

    first, _ = run(pushes)
    own = GroupBatch.of_pushes(first.joined, first.tenants).batch_of(0)

    assert [*own.metadata] == ["mine", "detected_level"]
    buffers = filter(None, own.line.buffers() + own.metadata["mine"].buffers())
    assert not any(b"secret" in buffer.to_pybytes() for buffer in buffers)


@pytest.mark.parametrize("cut", range(1, 70, 3))
def test_two_pushes_that_each_hold_half_of_a_json_body_are_both_refused(cut):
    data = json.dumps(
        {"streams": [{"stream": {"app": "a"}, "values": [[str(NOW_NS), "line"]]}]}
    ).encode()
    halves = (push_body_of(half, LOKI) for half in (data[:cut], data[cut:]))

    outcomes = run([queued("t", b, DEFAULTS, NOW_NS) for b in halves])

    assert outcomes[0].status == 400
    assert outcomes[1].status in {400, 422}  # an object with stray bytes has no entries


def test_group_ends_once_its_decompressed_bodies_are_large():
    pushes = [json_push("t", *[("x" * (PART_BYTES_MAX // 20),)] * 10)] * 5

    assert len(run(pushes)) == 2


def test_body_that_is_large_once_decompressed_is_not_decoded_in_the_group():
    data = gzip.compress(bytes(2 * PART_BYTES_MAX))
    large = queued("t", push_body_of(data, LOKI, content_encoding="gzip"), DEFAULTS, 0)

    small, apart = run([json_push("u", ("x",)), large, large])

    assert (type(small), apart.batch) == (Prepared, None)


def test_group_ends_after_too_many_corrupt_compressed_bodies():
    broken = push_body_of(b"no gzip", LOKI, content_encoding="gzip")

    outcomes = run([queued("t", broken, DEFAULTS, 0)] * 99)

    assert [outcome.status for outcome in outcomes] == [400] * FAILED_BODIES_MAX


def test_body_with_too_many_rows_is_decoded_but_not_validated_in_the_group():
    pushes = [json_push("t", *[("",)] * (PART_ROWS_MAX + 1)), json_push("t", ("x",))]

    many, few = run(pushes)

    assert (len(many.batch), type(few)) == (PART_ROWS_MAX + 1, Prepared)


def assert_as_alone(pushes):
    """Assert that grouping does not change any push's result; return the results."""
    together = [described(outcome) for outcome in run(pushes)]
    assert together == [described(run([p])[0]) for p in pushes]
    return together


def otlp_push(tenant, *records, rules=RULES[0], attributes=()):
    resource = {"resource": {"attributes": [*attributes]}}
    data = {"resourceLogs": [resource | {"scopeLogs": [{"logRecords": [*records]}]}]}
    message = json_format.ParseDict(data, ExportLogsServiceRequest())
    options = {"content_type": PROTO, "rules": rules, "now_ns": NOW_NS}
    body = push_body_of(message.SerializeToString(), OTLP, **options)
    return queued(tenant, body, DEFAULTS, NOW_NS)


def attribute(name, value="x"):
    return {"key": name, "value": {"stringValue": value}}


def test_otlp_severity_text_attribute_is_kept_if_another_push_has_a_severity():
    labelled = [{"action": "index_label", "attributes": ["severity_text"]}]
    rules = OtlpRules.model_validate(
        {"severity_text_as_label": True, "log_attributes": labelled}
    )
    own = {"attributes": [attribute("severity_text", "WARN")]}
    pushes = [
        otlp_push("t", own, rules=rules),
        otlp_push("u", {"severityText": "INFO"}, rules=rules),
    ]

    (_, [labels], *_), _ = assert_as_alone(pushes)

    assert 'severity_text="WARN"' in labels


def test_empty_metadata_name_in_a_rejected_entry_does_not_fail_the_push():
    refused = json_push("t", ("too long" * 9, {"": "v"}), ("x",), limits=LIMITS[0])
    other = json_push("u", ("y", {"k": ""}), limits=LIMITS[0])

    (rows, *_), _ = assert_as_alone([refused, other])

    assert [line for _, _, line, _ in rows] == ["x"]


def test_otlp_push_with_many_attributes_adds_no_columns_to_other_pushes(monkeypatch):
    wide = otlp_push("t", {}, attributes=[attribute(f"n{n}") for n in range(200)])
    rows_counts, shared_columns = [], otlp_batch._shared_columns

    def counted(groups, index):
        rows_counts.append(len(index))
        return shared_columns(groups, index)

    monkeypatch.setattr(otlp_batch, "_shared_columns", counted)

    run([wide, otlp_push("u", {}, {})])

    assert set(rows_counts) == {1, 2}


def test_large_body_does_not_share_a_batch_with_other_pushes():
    large, small = json_push("t", ("x" * JOINED_BYTES_MAX,)), json_push("t", ("y",))

    results = run([small, large, small])

    assert [len(each.joined) for each in results] == [2, 1, 2]


def test_lines_of_a_blocked_tenant_are_discarded_without_truncation():
    limits = Limits.from_mapping(
        {"max_line_size": 30, "max_line_size_truncate": True}
        | {"block_ingestion_until": "2100-01-01T00:00:00Z"}
    )

    [result] = run([json_push("t", ("x" * 100,), limits=limits)])

    [(discard, _)] = result.refusals.discards
    assert (result.truncated_count, discard.bytes) == (0, 100)
