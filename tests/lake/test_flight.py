"""Arrow Flight has the same results and access control as the HTTP API."""

import contextlib
import json
from collections import Counter

import httpx
import polars as pl
import pyarrow as pa
import pytest
from fakes.certificates import Authority
from fakes.compactors import DAY, HOUR
from fakes.lakes import (
    ALL,
    DELETED,
    MIDNIGHT,
    call,
    client_of,
    entries_of,
    secret_of,
    settings_of,
)
from fakes.waiting import WAIT_S_MAX, until
from pyarrow import flight

from bench.support.server import Server
from launcher.ports import free_port
from loki_py.client import FlightClient, RequestFailed
from loki_py.errors import BodyTooLarge, ValidationFailed
from loki_py.wire.push.arrow import decode_batch

SPAN = {"start": MIDNIGHT - DAY, "end": MIDNIGHT + DAY}
ENTRIES = list(entries_of())


@pytest.fixture(scope="module")
def server():
    """A server with overlapping flushed and unflushed lines, and a pending delete."""
    more = {
        "lake.enabled": "false",
        "lake.flight_listen_port": str(free_port()),
        "limits_config.max_entries_limit_per_query": "1500",
        "limits_config.max_query_length": "100h",
        "limits_config.max_line_size": "1KB",
        "querier.max_concurrent": "1",
    }
    with Server(settings_of(**more)) as server:
        server.start()
        with client_of(server) as client:
            client.push(ENTRIES[:2_000])
            call(server, "POST", "/flush").raise_for_status()
            client.push(ENTRIES[1_500:])
        span = {"start": (MIDNIGHT - HOUR) // 10**9, "end": MIDNIGHT // 10**9}
        deleted = call(server, "POST", "/loki/api/v1/delete", query=DELETED, **span)
        deleted.raise_for_status()
        yield server


class TlsServer(Server):
    def wait_ready(self, seconds):
        def is_ready():
            with contextlib.suppress(httpx.TransportError):
                url = f"https://127.0.0.1:{self.port}/ready"
                return httpx.get(url, verify=False, timeout=WAIT_S_MAX).is_success

        until(is_ready, seconds=seconds)


def flight_of(server, token="shop", tenant=None):
    url = f"grpc://127.0.0.1:{server.settings['lake.flight_listen_port']}"
    return FlightClient(url, tenant=tenant, token=token and secret_of(token))


def status_of(work):
    with pytest.raises(RequestFailed) as failure:
        work()
    return failure.value.status


@pytest.mark.slow
@pytest.mark.parametrize(
    "stages",
    [
        "",
        '|= "card=3"',
        '| logfmt | status="500" | line_format "{{.card}}" | drop pod',
        "| json",
        '| trace_id="0000000000000000000000000000000f"',
        '|= "in no line"',
    ],
)
def test_entries_match_the_http_api(server, stages):
    with client_of(server) as http, flight_of(server) as client:
        wanted = http.query(ALL + stages, limit=None, **SPAN)
        found = client.query(ALL + stages, **SPAN)
        named = client.query(ALL + stages, columns=["pod", "status", "line"], **SPAN)

    times = found["timestamp"].cast(pa.int64()).to_pylist()
    rows = zip(times, *(each.to_pylist() for each in found.columns[1:]), strict=True)
    assert sorted((t, line, dict(a), dict(b)) for t, line, a, b in rows) == sorted(
        (each.timestamp_ns, each.line, each.labels, each.metadata) for each in wanted
    )
    assert Counter(pl.from_arrow(named).drop("timestamp").rows()) == Counter(
        (each.line, each.labels.get("pod"), each.metadata.get("status"), None)
        for each in wanted
    )


@pytest.mark.slow
def test_samples_match_the_http_api(server):
    query = f"sum by (pod) (count_over_time({ALL}[1h]))"
    with client_of(server) as http, flight_of(server) as client:
        wanted = http.query_samples(query, step=3_600, **SPAN).to_polars()
        found = client.query(query, step=3_600, columns=["pod"], **SPAN)

    assert len(wanted) > 20
    assert pl.from_arrow(found).rows() == wanted.rows()


@pytest.mark.slow
def test_pushed_data_frame_is_validated_and_stored(server):
    count = 200_000
    frame = pl.select(n=pl.int_range(count)).with_columns(
        timestamp=pl.col("n") + MIDNIGHT,
        line=pl.format("level=warn n={}", "n"),
        app=pl.format("app{}", pl.col("n") % 3).cast(pl.Categorical),
    )
    too_long = frame.head(1).with_columns(line=pl.lit("x" * 2_000))
    with flight_of(server, "admin", "bank") as client:
        assert client.push_table(frame, labels=["app"]) == count
        assert status_of(lambda: client.push_table(too_long, labels=["app"])) == 400
        # An abandoned export must release the only query slot.
        for _ in range(2):
            client.query_batches(ALL, **SPAN).read_next_batch()
        names = ["n", "service_name", "detected_level"]
        found = pl.from_arrow(client.query(ALL, columns=names, **SPAN))

    assert found.sort("timestamp").drop("timestamp").rows() == [
        (line, str(n), app, "warn") for n, _, line, app in frame.rows()
    ]


@pytest.mark.slow
def test_tokens_and_limits_apply_as_in_the_http_api(server):
    frame = pa.table({"timestamp": [MIDNIGHT], "line": ["x"], "app": ["a"]})

    def query(*identity, text=ALL, **options):
        with flight_of(server, *identity) as client:
            return status_of(lambda: client.query(text, **SPAN | options))

    with flight_of(server) as reader:
        assert status_of(lambda: reader.push_table(frame, labels=["app"])) == 403
    assert [query(None), query("agent"), query("shop", "bank")] == [401, 403, 403]
    assert query(text="{") == query(start=MIDNIGHT - 9 * DAY) == query(end=0) == 400


@pytest.mark.slow
def test_compressed_batch_is_stored_unless_it_would_expand_too_far(server):
    url = f"grpc://127.0.0.1:{server.settings['lake.flight_listen_port']}"
    token = f"Bearer {secret_of('admin')}".encode()
    options = flight.FlightCallOptions(
        headers=[(b"authorization", token), (b"x-scope-orgid", b"zipped")],
        write_options=pa.ipc.IpcWriteOptions(compression="lz4"),
    )

    def put(line):
        table = pa.table({"timestamp": [MIDNIGHT], "line": [line], "app": ["a"]})
        command = flight.FlightDescriptor.for_command('{"labels": ["app"]}')
        with (
            flight.connect(url) as raw,
            raw.do_put(command, table.schema, options)[0] as writer,
        ):
            writer.write_table(table)

    put("x" * 900)
    with pytest.raises(
        flight.FlightServerError, match="max_decompressed_size"
    ) as failure:
        put("x" * (257 << 20))

    assert failure.value.extra_info == b"413"
    with flight_of(server, "admin", "zipped") as client:
        assert client.query(ALL, **SPAN)["line"].to_pylist() == ["x" * 900]


@pytest.mark.slow
def test_http_tls_config_applies_and_idle_client_does_not_block_stop(tmp_path):
    authority, port = Authority(tmp_path), free_port()
    settings = {"lake.flight_listen_port": str(port)}
    files = zip(("cert_file", "key_file"), authority.issue("own"), strict=True)
    settings |= {f"server.http_tls_config.{key}": str(path) for key, path in files}
    with TlsServer(settings) as server:
        server.start()
        url = f"grpc+tls://localhost:{port}"
        with FlightClient(url, ca_file=str(authority.file)) as client:
            assert len(client.query(ALL)) == 0
        with FlightClient(f"grpc://localhost:{port}") as plain:
            assert status_of(lambda: plain.query(ALL)) == 0
        idle = flight.FlightClient(url, tls_root_certs=authority.file.read_bytes())
        command = flight.FlightDescriptor.for_command(json.dumps({"labels": []}))
        _call = idle.do_put(command, pa.schema([]))

        assert server.stop() == 0


@pytest.mark.parametrize(
    ("columns", "labels", "reason"),
    [
        ({"line": ["x"]}, [], "no column 'timestamp'"),
        ({"timestamp": ["1"], "line": ["x"]}, [], "not a timestamp"),
        ({"timestamp": [1, None], "line": ["x", "y"]}, [], "no timestamp"),
        ({"timestamp": [1], "line": [["x"]]}, [], "not text"),
        ({"timestamp": [1], "line": ["x"], "a b": ["c"]}, ["a b"], "parse error"),
        ({"timestamp": [1], "line": pa.array([b"\xff"]).view(pa.string())}, [], "UTF8"),
    ],
)
def test_invalid_batch_is_refused(columns, labels, reason):
    with pytest.raises(ValidationFailed, match=reason):
        decode_batch(pa.record_batch(columns), labels, decoded_bytes_max=1 << 20)


def test_size_limit_applies_to_the_decoded_size_of_dictionary_columns():
    line = pa.DictionaryArray.from_arrays([0] * 100_000, ["x" * 1_000_000])
    batch = pa.record_batch({"timestamp": range(100_000), "line": line})

    with pytest.raises(BodyTooLarge):
        decode_batch(batch, [], decoded_bytes_max=1 << 20)


def test_column_of_nulls_is_no_metadata():
    batch = pa.record_batch({"timestamp": [1], "line": ["x"], "pod": [None]})

    assert decode_batch(batch, [], decoded_bytes_max=1 << 20).batch.metadata == {}
