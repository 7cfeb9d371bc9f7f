"""Measure what it costs to refuse small bodies that expand; prints JSON lines.

    oversized [--bodies lines,json-gzip] [--at-once 4]

Each body goes to a new server with the default burst, while another tenant pushes.
`peak_mib` is the highest sampled anonymous memory of the server and its children.
"""

import argparse
import http.client
import json
import time
import zlib
from collections import Counter
from concurrent.futures import ThreadPoolExecutor, wait
from contextlib import closing
from functools import partial

import grpc
import pyarrow as pa
from pyarrow import flight

from bench.support.options import add_server_options, some_of
from bench.support.server import Server, memory_of, settled_cpu_s_of
from bench.workloads.bodies import field, json_of, varint
from launcher.ports import free_port

PUSH, OTLP, LINES = "/loki/api/v1/push", "/v1/logs", "/loki/api/v1/lines?label=a=b"
GRPC_PUSH = "/logproto.Pusher/Push"
GRPC_OTLP = "/opentelemetry.proto.collector.logs.v1.LogsService/Export"
GRPC_PORT, FLIGHT_PORT = "otlp.grpc_listen_port", "lake.flight_listen_port"
LINE = b"INFO request handled path=/api/v1/orders status=200".ljust(210, b".")
MILLION = 1_000_000


def post(path, body, encoding, kind, server, tenant):
    headers = {"Content-Type": f"application/{kind}", "Content-Encoding": encoding}
    with closing(http.client.HTTPConnection("127.0.0.1", server.port)) as connection:
        connection.request("POST", path, body, headers | {"X-Scope-OrgID": tenant})
        response = connection.getresponse()
        return response.status, response.read().decode(errors="ignore")


def call(path, body, server, tenant):
    with grpc.insecure_channel(f"127.0.0.1:{server.settings[GRPC_PORT]}") as channel:
        done = channel.unary_unary(path).future(
            body, metadata=[("x-scope-orgid", tenant)]
        )
        return done.code().name, done.details()


def put(lines, server, tenant):
    batch = pa.record_batch({"timestamp": [time.time_ns()] * len(lines), "line": lines})
    options = flight.FlightCallOptions(
        headers=[(b"x-scope-orgid", tenant.encode())],
        write_options=pa.ipc.IpcWriteOptions(compression="zstd"),
    )
    command = flight.FlightDescriptor.for_command(b'{"labels":[]}')
    with flight.connect(f"grpc://127.0.0.1:{server.settings[FLIGHT_PORT]}") as client:
        try:
            with client.do_put(command, batch.schema, options)[0] as writer:
                writer.write_batch(batch)
        except flight.FlightError as error:
            return int(error.extra_info), str(error)
    return 200, ""


def sender(path, data, encoding="gzip"):
    """Return a function of a server and a tenant that sends the compressed data."""
    if encoding == "deflate":
        body = zlib.compress(data, 1)
    else:
        body = pa.compress(data, encoding, asbytes=True)
    if path in {GRPC_PUSH, GRPC_OTLP}:
        return partial(call, path, body)
    kind = "json" if data.startswith(b"{") else "x-protobuf"
    return partial(post, path, body, encoding, kind)


def loki_json(count):
    return json_of([({"a": "b"}, [(time.time_ns(), LINE.decode())] * count)])


def many_streams(count):
    entries = [(time.time_ns(), "x" * 99)]
    return json_of([({"pod": str(number)}, entries) for number in range(count)])


def loki_proto(count, line=LINE, names=0):
    """Return `count` equal entries, after one with `names` metadata names."""
    entry = field(1, b"\x08" + varint(int(time.time()))) + field(2, line)
    pairs = (field(3, field(1, b"n%d" % n) + field(2, b"v")) for n in range(names))
    first = field(2, entry + b"".join(pairs))
    return field(1, field(1, b'{a="b"}') + first + field(2, entry) * count)


def attribute(number, name, value):
    """Return a field with an OTLP attribute; a count as `value` gives a map."""
    if isinstance(value, int):
        encoded = field(6, names_of(1, value))
    else:
        encoded = field(1, value)
    return field(number, field(1, name) + field(2, encoded))


def names_of(number, count):
    return b"".join(attribute(number, b"n%d" % n, b"v") for n in range(count))


def export(count, resource=b"", scope=b"", record=b""):
    records = field(1, scope) + field(2, record) * count
    return field(1, field(1, resource) + field(2, records))


def export_json(count, resource="", line=""):
    pair = {"key": "command", "value": {"stringValue": resource}}
    scope = {"logRecords": [{"body": {"stringValue": line}}] * count}
    logs = {"resource": {"attributes": [pair]}, "scopeLogs": [scope]}
    return json.dumps({"resourceLogs": [logs]}).encode()


def repeated(count):
    return pa.DictionaryArray.from_arrays([0] * count, [LONG.decode()])


LONG = b"x" * 60_000
RESOURCE = attribute(1, b"command", LONG)
BODIES = {
    **{
        f"json-{each}": lambda each=each: sender(PUSH, loki_json(MILLION), each)
        for each in ("gzip", "deflate", "zstd", "lz4")
    },
    "json-truncated": lambda: sender(PUSH, loki_json(MILLION)[:-9]),
    "protobuf": lambda: sender(PUSH, loki_proto(MILLION), "snappy"),
    "protobuf-grpc": lambda: sender(GRPC_PUSH, loki_proto(MILLION)),
    "protobuf-names": lambda: sender(PUSH, loki_proto(MILLION, b"8 bytes.", 100)),
    "protobuf-95mb": lambda: sender(PUSH, loki_proto(420_000), "snappy"),
    "json-95mb": lambda: sender(PUSH, loki_json(400_000)),
    "json-streams": lambda: sender(PUSH, many_streams(600_000)),
    "json-100k-streams": lambda: sender(PUSH, many_streams(100_000)),
    "backfill": lambda: sender("/loki/api/v1/backfill", loki_json(2 * MILLION)),
    "lines": lambda: sender(LINES, (LINE + b"\n") * MILLION),
    "lines-tiny": lambda: sender(LINES, b"tiny\n" * 2 * MILLION),
    "lines-long": lambda: sender(LINES, (LONG * 5 + b"\n") * 800),
    "otlp": lambda: sender(OTLP, export(MILLION, record=field(5, field(1, LINE)))),
    "otlp-resource": lambda: sender(OTLP, export(30_000, RESOURCE)),
    "otlp-resource-240mb": lambda: sender(OTLP, export(4_000, RESOURCE)),
    "otlp-resource-grpc": lambda: sender(GRPC_OTLP, export(30_000, RESOURCE)),
    "otlp-scope": lambda: sender(OTLP, export(30_000, scope=field(1, LONG))),
    "otlp-prefix": lambda: sender(OTLP, export(1, record=attribute(6, LONG, 10_000))),
    "otlp-names": lambda: sender(OTLP, export(10_000, names_of(1, 1_500))),
    "otlp-maps": lambda: sender(OTLP, export(200_000, record=attribute(6, b"m", 30))),
    "otlp-empty": lambda: sender(OTLP, export(100 * MILLION)),
    "otlp-json": lambda: sender(OTLP, export_json(900_000, line=LINE.decode())),
    "otlp-json-resource": lambda: sender(OTLP, export_json(30_000, LONG.decode())),
    "flight-dictionary": lambda: partial(put, repeated(4_000)),
    "flight-zstd": lambda: partial(put, repeated(20_000).dictionary_decode()),
}


def measured(send, server, at_once):
    """Send a body as `at_once` tenants; return the figures."""
    others, slowest_s, peak_mib = Counter(), 0.0, 0.0

    def push_meanwhile():
        nonlocal slowest_s
        while wait(sent, 0.05).not_done:
            pushed_s = time.perf_counter()
            others[post(PUSH, loki_json(1), "", "json", server, "other")[0]] += 1
            slowest_s = max(slowest_s, time.perf_counter() - pushed_s)

    with ThreadPoolExecutor(at_once + 1) as pool:
        began_s = time.perf_counter()
        sent = [pool.submit(send, server, f"t{n}") for n in range(at_once)]
        meanwhile = pool.submit(push_meanwhile)
        while wait(sent, 0.01).not_done:
            peak_mib = max(peak_mib, memory_of(server.pid)["anonymous_mib"])
        took_s = time.perf_counter() - began_s
        meanwhile.result()
    return {
        "statuses": Counter(each.result()[0] for each in sent),
        "seconds": round(took_s, 2),
        "peak_mib": round(peak_mib),
        "other_statuses": others,
        "other_s_max": round(slowest_s, 2),
        "message": sent[0].result()[1][:400],
    }


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    add_server_options(parser)
    parser.add_argument("--bodies", **some_of(*BODIES))
    parser.add_argument("--at-once", type=int, default=1)
    args = parser.parse_args()
    for name in args.bodies:
        settings = {
            "auth_enabled": "true",
            "limits_config.ingestion_rate_mb": "4",
            "limits_config.ingestion_burst_size_mb": "6",
            **{key: str(free_port()) for key in (GRPC_PORT, FLIGHT_PORT)},
        }
        with Server(settings | dict(args.set), program=args.program) as server:
            server.start()
            send = BODIES[name]()
            settled_cpu_s_of(server.pid)
            figures = measured(send, server, args.at_once)
        print(json.dumps({"body": name, **figures}), flush=True)
