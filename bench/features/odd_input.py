"""Send uniform odd input through push and reading routes, at two sizes.

    odd_input [--kinds digits,names] [--kib 200] [--routes lines,range]

Each kind gets a new server with the small memory settings of docs/operate/memory.md.
A JSON line for each kind and route has the CPU time at one size and at ten times it.
`growth` is their ratio; more than 10 means that the cost grows faster than the input.
A server that passes `--cap-mib` is killed.
"""

import argparse
import http.client
import itertools
import json
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager, suppress
from functools import partial
from urllib.parse import urlencode

from bench.support.options import add_server_options, some_of
from bench.support.server import Server, cpu_ms_of, memory_of
from bench.workloads.bodies import FORMATS

API = "/loki/api/v1"
FACTOR = 10
SAMPLE_S = 0.01
RESPONSE_S_MAX = 120
CPU_MS_MIN = 20
"""Shorter times count as this in `growth`, since they are mostly noise."""

SMALL_STORE = {
    "server.cache_scale": "0.1",
    "distributor.max_inflight_size": "64MB",
    "querier.memory_ceiling": "256MB",
    "limits_config.max_line_size": "0",
    "limits_config.max_entries_limit_per_query": "5000",
    "limits_config.max_query_series": "500",
    "limits_config.max_global_streams_per_user": "5000",
    "ingester.hot_tier_size": "0",
}


def repeated(line_of: Callable[[int], str], metadata_of=None, labels_of=None):
    """Return a kind whose size is a number of lines."""

    def streams_of(size_bytes: int, start_ns: int) -> list:
        rows = [
            (start_ns + n, line_of(n), *([metadata_of(n)] if metadata_of else []))
            for n in range(size_bytes // (len(line_of(0)) + 1))
        ]
        if labels_of is None:
            return [({"app": "odd"}, rows)]
        return [({"app": "odd", **labels_of(n)}, [row]) for n, row in enumerate(rows)]

    return streams_of


def one_line(part_of: Callable[[int], str], before: str = "", after: str = ""):
    """Return a kind whose size is the length of its only line."""

    def streams_of(size_bytes: int, start_ns: int) -> list:
        parts = map(part_of, range(size_bytes // len(part_of(10_000))))
        return [({"app": "odd"}, [(start_ns, before + "".join(parts) + after)])]

    return streams_of


KINDS = {
    "digits": repeated(lambda n: str(10**17 + n * 7919)),
    "one-byte": repeated(lambda _: "x"),
    "spaces": repeated(lambda _: " " * 9),
    "quotes": repeated(lambda _: '{\\"}'),
    "brackets": repeated(lambda _: "[{(" * 5),
    "json-names": repeated(lambda n: f'{{"name_{n:06}":1,"padding":"{"x" * 20}"}}'),
    "logfmt-names": repeated(lambda n: f"name_{n:06}=1 padding={'x' * 20}"),
    "metadata-names": repeated(
        lambda n: f'{{"name_{n:06}":1,"padding":"{"x" * 20}"}}',
        metadata_of=lambda n: {f"name_{n:06}": "1"},
    ),
    "label-names": repeated(
        lambda _: "x" * 440, labels_of=lambda n: {f"name_{n}": "1"}
    ),
    "wide-json": repeated(
        lambda n: json.dumps({f"k{k}": n * k % 97 for k in range(2_000)})
    ),
    "long-digits": one_line(lambda _: "1"),
    "long-quotes": one_line(lambda _: '"'),
    "long-brackets": one_line(lambda _: '{"a":['),
    "long-cells": one_line(lambda _: "{},", "[", "{}]"),
    "long-names": one_line(lambda n: f'"k{n}":1,', "{", '"end":1}'),
    "long-pairs": one_line(lambda n: f"k{n}=1 "),
}

ALL = '{service_name=~".+"}'
READS = {
    "range": ("query_range", {"query": ALL, "limit": 5_000}),
    "search": ("query_range", {"query": ALL + ' |~ "(?i)err.*or"'}),
    "json": ("query_range", {"query": ALL + " | json", "limit": 5_000}),
    "parsers": ("query_range", {"query": ALL + " | json | logfmt | json"}),
    "count": ("query", {"query": f"sum(count_over_time({ALL} [1h]))"}),
    "by-field": ("query", {"query": f"sum by (k1) (rate({ALL} | logfmt [1h]))"}),
    "all-series": ("query", {"query": f"count(rate({ALL} | logfmt [1h]))"}),
    "labels": ("labels", {}),
    "series": ("series", {"match[]": ALL}),
    **{
        route.replace("/", "-"): (route, {"query": ALL})
        for route in (
            *("index/stats", "index/volume", "detected_labels", "detected_fields"),
            *("patterns", "insights/fields", "insights/patterns", "insights/changes"),
        )
    },
    "tenant": ("tenant", {}),
}


def request(server: Server, tenant: str, path: str, body=None, kind="") -> int:
    headers = {"X-Scope-OrgID": tenant, "Content-Type": kind}
    connection = http.client.HTTPConnection("127.0.0.1", server.port, RESPONSE_S_MAX)
    with closing(connection):
        connection.request("GET" if body is None else "POST", path, body, headers)
        response = connection.getresponse()
        response.read()
        return response.status


def pushes_of(streams: list) -> Iterator[tuple[str, str, bytes, str]]:
    """Yield the name, path, body and content type for each push route."""
    for name, (encode, kind) in FORMATS.items():
        path = "/otlp/v1/logs" if name == "otlp" else f"{API}/push"
        yield f"push-{name}", path, encode(streams), kind
    yield "backfill", f"{API}/backfill", FORMATS["json"][0](streams), "application/json"
    text = "\n".join(row[1] for _, rows in streams for row in rows)
    yield "lines", f"{API}/lines?label=app=odd", text.encode(), "text/plain"


def steps_of(
    server: Server, kind: str, size_bytes: int
) -> Iterator[tuple[str, Callable]]:
    """Yield each request by its name: pushes, reads, a flush, and the reads again."""
    streams = KINDS[kind](size_bytes, time.time_ns() - 600 * 10**9)
    for name, *push in pushes_of(streams):
        yield name, partial(request, server, f"{name}-{size_bytes}", *push)
    get = partial(request, server, f"push-protobuf-{size_bytes}")
    for place in ("head", "pack"):
        for name, (route, params) in READS.items():
            yield f"{name} {place}", partial(get, f"{API}/{route}?{urlencode(params)}")
        if place == "head":
            yield "flush", partial(get, "/flush", b"")


@contextmanager
def capped(server: Server, cap_mib: int) -> Iterator[list[float]]:
    """Sample the server's anonymous memory into a list; kill it above the cap."""
    samples, is_done = [0.0], threading.Event()

    def sample() -> None:
        with suppress(OSError):  # the process has ended
            while samples[-1] <= cap_mib:
                samples.append(memory_of(server.pid)["anonymous_mib"])
                if is_done.wait(SAMPLE_S):
                    return
            server.process.kill()

    thread = threading.Thread(target=sample)
    thread.start()
    try:
        yield samples
    finally:
        is_done.set()
        thread.join()


def measured(server: Server, send: Callable[[], int], cap_mib: int) -> dict:
    before_ms = cpu_ms_of(server.pid)
    with capped(server, cap_mib) as samples:
        status = send()
    cpu_ms = round(cpu_ms_of(server.pid) - before_ms)
    peak_mib, added_mib = round(max(samples)), round(max(samples) - samples[1])
    return {
        "status": status,
        "cpu_ms": cpu_ms,
        "peak_mib": peak_mib,
        "added_mib": added_mib,
    }


def rows_of(server: Server, kind: str, args: argparse.Namespace) -> Iterator[dict]:
    small = {}
    sizes = args.kib << 10, FACTOR * args.kib << 10
    for size, (name, send) in itertools.chain.from_iterable(
        zip(itertools.repeat(size), steps_of(server, kind, size)) for size in sizes
    ):
        is_needed = name in {"push-protobuf", "flush"}
        if args.routes and name.split()[0] not in args.routes and not is_needed:
            continue
        row = {"kind": kind, "route": name}
        try:
            figures = measured(server, send, args.cap_mib)
        except OSError as error:
            yield row | {"kib": size >> 10, "problem": f"no response: {error}"}
            return
        if size == sizes[0]:
            small[name] = figures["cpu_ms"]
        else:
            growth = round(figures["cpu_ms"] / max(small[name], CPU_MS_MIN), 1)
            yield row | {"small_cpu_ms": small[name], **figures, "growth": growth}


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    add_server_options(parser)
    parser.add_argument("--kinds", **some_of(*KINDS))
    parser.add_argument("--routes", type=lambda text: text.split(","), default=[])
    parser.add_argument("--kib", type=int, default=200, help="the smaller size")
    parser.add_argument("--cap-mib", type=int, default=1_500)
    args = parser.parse_args()
    for kind in args.kinds:
        with Server(SMALL_STORE | dict(args.set), program=args.program) as server:
            server.start()
            for row in rows_of(server, kind, args):
                print(json.dumps(row), flush=True)
