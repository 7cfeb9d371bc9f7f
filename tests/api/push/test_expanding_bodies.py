"""Memory is reserved before a body expands, and a refusal does not take that memory."""

import tracemalloc

import pyarrow as pa
import pytest

from bench.features.oversized import (
    BODIES,
    LINE,
    LINES,
    LONG,
    OTLP,
    PUSH,
    RESOURCE,
    attribute,
    export,
    loki_json,
    loki_proto,
    many_streams,
    names_of,
    repeated,
    sender,
)
from bench.support.server import MIB, Server, memory_of, reset_peak_memory
from loki_py.api.http.bodies import BodyReservation, BytesInFlight
from loki_py.base.encoding.compression import decompress
from loki_py.errors import ClientGone, Overloaded
from loki_py.importing.formats import otlp_files
from loki_py.importing.notes import Notes
from loki_py.wire.label_cache import LabelCache
from loki_py.wire.push.arrow import decode_batch
from loki_py.wire.push.proto import ProtoDecoder

DECOMPRESSED = "limit: 33554432 bytes; see distributor.max_decompressed_size"
IN_FLIGHT = "limit: 67108864 bytes; see distributor.max_inflight_size"
REFUSED = {
    "resource": (BODIES["otlp-resource"], 413, f"1800210000 bytes, {DECOMPRESSED}"),
    "resource in JSON": (BODIES["otlp-json-resource"], 413, DECOMPRESSED),
    "scope": (BODIES["otlp-scope"], 413, DECOMPRESSED),
    "prefix in a record": (BODIES["otlp-prefix"], 413, DECOMPRESSED),
    "prefix in a resource": (
        lambda: sender(OTLP, export(1, attribute(1, LONG, 9_000))),
        413,
        DECOMPRESSED,
    ),
    "prefix in a scope": (
        lambda: sender(OTLP, export(1, scope=attribute(3, LONG, 9_000))),
        413,
        DECOMPRESSED,
    ),
    "names": (lambda: sender(OTLP, export(4_000, names_of(1, 1_000))), 413, IN_FLIGHT),
    "maps": (
        lambda: sender(OTLP, export(500, record=attribute(6, b"m", 1_000))),
        413,
        IN_FLIGHT,
    ),
    "streams": (lambda: sender(PUSH, many_streams(50_000)), 413, IN_FLIGHT),
    "unusual JSON": (
        lambda: sender(
            PUSH, b'{"streams":[null,{"values":[%s[]]}]}' % (b'["",""],' * 600_000)
        ),
        413,
        IN_FLIGHT,
    ),
    "JSON": (
        lambda: sender(PUSH, loki_json(40_000)),
        429,
        "'40000' lines totaling '8400000' bytes",
    ),
    "lines": (
        lambda: sender(LINES, (LINE + b"\n") * 150_000),
        429,
        "'150000' lines totaling '31500000' bytes",
    ),
    "empty lines": (lambda: sender(LINES, b"\n" * 2_000_001), 413, "2000001 lines"),
}


@pytest.fixture(scope="module")
def server(tmp_path_factory):
    overrides = tmp_path_factory.mktemp("limits") / "overrides.yaml"
    overrides.write_text("overrides: {large: {ingestion_burst_size_mb: 50}}")
    settings = {
        "auth_enabled": "true",
        "runtime_config.file": str(overrides),
        "limits_config.ingestion_burst_size_mb": "1",
        "distributor.max_decompressed_size": "32MB",
        "distributor.max_inflight_size": "64MB",
    }
    with Server(settings) as server:
        server.start()
        # Start the worker process and load the decoders, which takes memory too.
        assert sender(PUSH, loki_json(10_000))(server, "large")[0] == 204
        assert sender(LINES, LINE)(server, "large")[0] == 204
        yield server


@pytest.mark.slow
@pytest.mark.parametrize("name", REFUSED)
def test_oversized_body_is_refused_with_little_memory(server, name):
    sender_of, status, text = REFUSED[name]
    reset_peak_memory(server.pid)
    before_mib = memory_of(server.pid)["resident_mib"]

    response = sender_of()(server, "small")

    assert response[0] == status
    assert text in response[1]
    assert memory_of(server.pid)["resident_mib_highest"] - before_mib < 80
    assert sender(PUSH, loki_json(1))(server, "small")[0] == 204


@pytest.mark.slow
def test_resource_may_be_repeated_as_often_as_the_burst_allows(server):
    send = sender(OTLP, export(600, RESOURCE))

    assert [send(server, tenant)[0] for tenant in ("small", "large")] == [413, 204]


@pytest.mark.parametrize("encoding", ["gzip", "deflate", "zstd", "lz4", "snappy"])
def test_decompression_takes_little_more_than_it_has_reserved(encoding):
    body = sender(PUSH, bytes(24 * MIB), encoding).args[1]

    def decompress_within(bytes_max):
        reserve = BodyReservation(BytesInFlight(bytes_max)).add
        decompress(body, encoding=encoding, decoded_bytes_max=1 << 30, reserve=reserve)

    tracemalloc.start()
    try:
        with pytest.raises(Overloaded):
            decompress_within(2 * MIB)
        assert tracemalloc.get_traced_memory()[1] < 10 * MIB
        decompress_within(24 * MIB)
        assert tracemalloc.get_traced_memory()[1] < 36 * MIB
    finally:
        tracemalloc.stop()


def test_names_of_one_entry_take_no_memory_in_all_other_entries():
    body = loki_proto(200_000, b"x", names=100)
    batch = ProtoDecoder(LabelCache()).decode_all([body]).batch

    assert batch.held_bytes < 24 * MIB
    names = [*batch.metadata, *dict(batch.metadata_rest[0].as_py())]
    assert names == [f"n{n}" for n in range(100)]


def test_lines_that_stay_in_the_kernels_memory_survive_its_next_call():
    decoder = ProtoDecoder(LabelCache())
    batch = decoder.decode_all([loki_proto(600, LONG)]).batch
    decoder.decode_all([loki_proto(600, LONG.upper())])

    assert batch.line.unique().to_pylist() == [LONG.decode()]


def test_arrow_dictionary_is_reserved_at_its_expanded_size():
    batch = pa.record_batch({"timestamp": range(100), "line": repeated(100)})
    reserve = BodyReservation(BytesInFlight(MIB)).add

    with pytest.raises(Overloaded):
        decode_batch(batch, [], decoded_bytes_max=1 << 30, reserve=reserve)


def test_import_reports_a_request_that_expands_too_far_and_reads_the_next():
    requests, notes = [export(30_000, RESOURCE), export(3, RESOURCE)], Notes()
    chunks = (len(each).to_bytes(4) + each for each in requests)

    assert [*map(len, otlp_files.batches_of(chunks, {}, lambda: 1, notes))] == [3]
    assert "too large: 1800210000 bytes" in notes.problems[0]


def test_thread_cannot_reserve_for_a_request_that_has_ended():
    with BodyReservation(BytesInFlight(100)) as reservation:
        reservation.add(10)

    with pytest.raises(ClientGone):
        reservation.add(10)
    assert reservation.inflight.taken == 0
