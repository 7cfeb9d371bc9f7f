"""How one tenant's load affects another tenant's small pushes and queries.

    fairness                          every scenario, on a temporary server
    fairness --only heavy_queries     only these, comma-separated
    fairness --seconds 20             the duration of each scenario
    fairness --program PATH/loki-py   another version of the server

The quiet tenant repeatedly pushes 10 lines over one connection, and queries 100 of its
own lines over a second connection. In each scenario it is measured alone first, and
then alongside a noisy tenant whose clients are separate processes. Prints one JSON line
per scenario.
"""

import argparse
import contextlib
import dataclasses
import functools
import gzip
import itertools
import multiprocessing
import signal
import socket
import sys
import tempfile
import threading
import time
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path

import msgspec
import numpy as np

from bench.support.client import Pusher, QueryClient, Target, push_all, report
from bench.support.server import Server, cpu_s_of, memory_of, reset_peak_memory
from bench.workloads.uniform_logs import (
    Body,
    Workload,
    bodies_of,
    body_of,
    labels_of,
    workload_until,
)

PAUSE_S = 0.02
"""The pause between two requests of the quiet tenant."""

NOISY, LIMITED, QUIET = "noisy", "limited", "quiet"
OVERRIDES = f"""overrides:
  {LIMITED}:
    ingestion_rate_mb: 1
    ingestion_burst_size_mb: 1
"""
SETTINGS = {
    "auth_enabled": "true",
    "distributor.max_inflight_size": "256MB",
}

QUIET_LINES, NOISY_LINES = 50_000, 500_000
BODY_LINES = 250_000
"""The number of lines in a large body, which is 61 MB of JSON or 15 MB gzipped."""

SLOW_BODIES_BYTES = (
    *[16 << 20] * 16,
    *(size for n in range(23, 7, -1) for size in [1 << n] * 2),
)
"""The sizes of the stalled bodies that together fill `distributor.max_inflight_size`.

The small bodies fill whatever space the large bodies leave.
"""

ALL = '{env=~"prod|dev"}'
HEAVY = (
    f"sum by (path) (rate({ALL} | logfmt | duration > 10ms [5m]))",
    f"quantile_over_time(0.99, {ALL} | logfmt | unwrap bytes [5m]) by (pod)",
    f'sum by (msg) (count_over_time({ALL} | regexp "(?P<msg>u[0-9]+ )" [5m]))',
    f'sort_desc(sum by (user) (count_over_time({ALL} | logfmt | __error__="" [1h])))',
)


@dataclasses.dataclass(frozen=True)
class Noise:
    """The load that a noisy tenant generates.

    Attributes:
        clients: the number of concurrent client processes.
        run: runs one iteration, given the target, the workload and the iteration
            number.
        tenant: the tenant that generates the load.
        prepare: builds the body that all clients send.
        lead_s: how long the load runs before the quiet tenant is measured.
    """

    clients: int
    run: Callable[[Target, Workload, int], None]
    tenant: str = NOISY
    prepare: Callable[[Workload], object] = lambda _workload: None
    lead_s: float = 1


@functools.cache
def _large_body(workload: Workload) -> Body:
    """Return a large gzipped push body, which all noisy clients share."""
    large = dataclasses.replace(
        workload, lines_count=BODY_LINES, body_lines=BODY_LINES, body_streams=100
    )
    body = body_of(large, 0, protobuf=False)
    data = gzip.compress(body.data, 1)
    return dataclasses.replace(body, data=data, encoding="gzip")


@functools.cache
def _otlp_body(workload: Workload) -> Body:
    """Return a large OTLP export request as gzipped JSON."""
    large = dataclasses.replace(
        workload, lines_count=BODY_LINES, body_lines=BODY_LINES, body_streams=100
    )
    records = [
        {"timeUnixNano": str(ns), "body": {"stringValue": line}}
        for _, pairs in large.streams(0)
        for ns, line in pairs
    ]
    request = {"resourceLogs": [{"scopeLogs": [{"logRecords": records}]}]}
    data = gzip.compress(msgspec.json.encode(request), 1)
    return Body(data, "application/json", BODY_LINES, 0, "gzip")


def _push(
    make: Callable[[Workload], Body], path: str
) -> Callable[[Target, Workload, int], None]:
    def run(target: Target, workload: Workload, _number: int) -> None:
        with contextlib.suppress(RuntimeError), Pusher(target, path) as pusher:
            pusher.push(make(workload))

    return run


def _send_slowly(target: Target, _workload: Workload, _number: int) -> None:
    """Send several bodies except for their last byte, and stall."""
    with contextlib.ExitStack() as stack:
        for size in SLOW_BODIES_BYTES:
            head = (
                f"POST {_PUSH} HTTP/1.1\r\nHost: {target.host}\r\n"
                f"X-Scope-OrgID: {target.tenant}\r\nContent-Type: application/json\r\n"
                f"Content-Length: {size + 1}\r\n\r\n"
            ).encode()
            where = target.host, target.port
            client = stack.enter_context(socket.create_connection(where))
            with contextlib.suppress(OSError):
                client.sendall(head + bytes(size))
        time.sleep(20)


def _query(*queries: tuple[str, Mapping[str, str]]) -> Callable[..., None]:
    def run(target: Target, workload: Workload, number: int) -> None:
        path, params = queries[number % len(queries)]
        span = {"start": str(workload.start_ns), "end": str(workload.end_ns)}
        client = QueryClient(target)
        with contextlib.suppress(RuntimeError):
            client.get(path, {**span, **params})
        client.close()

    return run


_PUSH, _EXPORT = "/loki/api/v1/push", "/otlp/v1/logs"
_RANGE = "/loki/api/v1/query_range"
_INDEX = "/loki/api/v1"

SCENARIOS = {
    "refused_pushes": Noise(4, _push(_large_body, _PUSH), LIMITED, _large_body),
    "large_pushes": Noise(2, _push(_large_body, _PUSH), NOISY, _large_body),
    "large_exports": Noise(2, _push(_otlp_body, _EXPORT), NOISY, _otlp_body),
    "unfinished_pushes": Noise(1, _send_slowly, lead_s=4),
    "heavy_queries": Noise(
        8, _query(*((_RANGE, {"query": query, "step": "10"}) for query in HEAVY))
    ),
    "large_answers": Noise(4, _query((_RANGE, {"query": ALL, "limit": "500000"}))),
    "many_series": Noise(
        4, _query((_RANGE, {"query": f"rate({ALL}[5m])", "step": "60"}))
    ),
    "labels": Noise(
        8,
        _query(
            (f"{_INDEX}/series", {"match[]": ALL}),
            (f"{_INDEX}/labels", {}),
            (f"{_INDEX}/label/pod/values", {"query": ALL}),
            (f"{_INDEX}/index/volume", {"query": ALL, "targetLabels": "pod"}),
            (f"{_INDEX}/index/volume_range", {"query": ALL, "step": "60"}),
            (f"{_INDEX}/index/stats", {"query": ALL}),
            (f"{_INDEX}/patterns", {"query": ALL}),
            (f"{_INDEX}/detected_labels", {"query": ALL}),
        ),
    ),
    "detected_fields": Noise(
        8, _query((f"{_INDEX}/detected_fields", {"query": ALL, "line_limit": "50000"}))
    ),
}


def _make_noise(noise: Noise, target: Target, workload: Workload, first: int) -> None:
    """Generate the load until the process is killed."""
    for number in itertools.count(first):
        noise.run(target, workload, number)


def _small_body(number: int) -> Body:
    ns = time.time_ns()
    lines = [[str(ns + k), f"level=info quiet {number} {k}"] for k in range(10)]
    stream = {"stream": labels_of(7), "values": lines}
    data = msgspec.json.encode({"streams": [stream]})
    return Body(data, "application/json", 10, 0)


def _push_small(target: Target, _workload: Workload) -> Callable[[int], None]:
    """Return a function that pushes a small body."""
    pusher = Pusher(target)
    return lambda number: pusher.push(_small_body(number))


def _query_small(target: Target, workload: Workload) -> Callable[[int], None]:
    """Return a function that sends a small query."""
    client = QueryClient(target)
    span = {"start": str(workload.start_ns), "end": str(workload.end_ns)}
    params = {**span, "query": '{app="app7"} |= "status=200"', "limit": "100"}

    def send(_number: int) -> None:
        client.get(_RANGE, params)

    return send


SMALL = {"push": _push_small, "query": _query_small}


def measure(target: Target, workload: Workload, seconds: float) -> dict[str, float]:
    """Return how long small pushes and queries of a tenant take, and how many fail."""
    until = time.perf_counter() + seconds
    took: dict[str, list[float]] = {name: [] for name in SMALL}
    failed: list[str] = []

    def run(name: str) -> None:
        work = SMALL[name](target, workload)
        while (begin := time.perf_counter()) < until or not took[name]:
            try:
                work(len(took[name]))
            except RuntimeError:
                failed.append(name)
            took[name].append((time.perf_counter() - begin) * 1000)
            time.sleep(PAUSE_S)

    threads = [threading.Thread(target=run, args=(name,)) for name in SMALL]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()
    found = {
        f"{name}_{figure}_ms": round(float(value), 1)
        for name in SMALL
        for figure, value in _figures_of(took[name]).items()
    }
    return {**found, "failed": len(failed)}


def _figures_of(took_ms: Sequence[float]) -> dict[str, float]:
    p50, p95 = np.percentile(took_ms, (50, 95))
    return {"p50": p50, "p95": p95, "max": max(took_ms)}


def measure_with_noise(
    noise: Noise, target: Target, workload: Workload, *, seconds: float
) -> dict[str, float]:
    """Return the result of `measure` while the noisy tenant is active."""
    noise.prepare(workload)
    noisy = dataclasses.replace(target, tenant=noise.tenant)
    forked = multiprocessing.get_context("fork")  # clients share the prepared body
    clients = [
        forked.Process(
            target=_make_noise, args=(noise, noisy, workload, number), daemon=True
        )
        for number in range(noise.clients)
    ]
    previous_handler = signal.signal(signal.SIGTERM, signal.SIG_DFL)
    for client in clients:
        client.start()
    signal.signal(signal.SIGTERM, previous_handler)
    try:
        time.sleep(noise.lead_s)
        return measure(target, workload, seconds)
    finally:
        for client in clients:
            client.kill()
            client.join()


def fill(target: Target, workload: Workload) -> None:
    """Push a workload and flush it."""
    push_all(target, list(bodies_of(workload, protobuf=True)), connections=4)
    client = QueryClient(target)
    client.post("/flush")
    client.close()


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--only", default=",".join(SCENARIOS))
    parser.add_argument("--seconds", type=float, default=10)
    parser.add_argument("--lines", type=int, default=NOISY_LINES)
    parser.add_argument("--streams", type=int, default=2_000)
    parser.add_argument("--program", type=Path, help="the loki-py that is measured")
    parser.add_argument("--set", action="append", default=[], metavar="KEY=VALUE")
    args = parser.parse_args()
    # Exit through the `with` blocks on SIGTERM, so that the server is stopped too.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))
    workload = workload_until(
        time.time_ns(), lines_count=args.lines, streams_count=args.streams
    )
    small = dataclasses.replace(workload, lines_count=QUIET_LINES, streams_count=100)
    with tempfile.NamedTemporaryFile("w", suffix=".yaml") as overrides:
        overrides.write(OVERRIDES)
        overrides.flush()
        settings = {**SETTINGS, "runtime_config.file": overrides.name}
        settings |= dict(one.split("=", 1) for one in args.set)
        with Server(settings, program=args.program) as server:
            server.start()
            target = dataclasses.replace(Target.of(server.url), tenant=QUIET)
            fill(dataclasses.replace(target, tenant=NOISY), workload)
            fill(target, small)
            measure(target, small, 1)
            for name in args.only.split(","):
                alone = measure(target, small, args.seconds / 2)
                reset_peak_memory(server.pid)
                before_s, begin = cpu_s_of(server.pid), time.perf_counter()
                found = measure_with_noise(
                    SCENARIOS[name], target, small, seconds=args.seconds
                )
                cores = (cpu_s_of(server.pid) - before_s) / (
                    time.perf_counter() - begin
                )
                report(
                    bench="fairness",
                    noise=name,
                    **found,
                    **{f"alone_{figure}": value for figure, value in alone.items()},
                    server_cores=round(cores, 2),
                    resident_mib_highest=memory_of(server.pid)["resident_mib_highest"],
                )
                time.sleep(2)
