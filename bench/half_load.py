"""Measure push and query latency at half the maximum throughput of one process.

    half_load.py                  bodies of 5,000 lines; also --body-lines, --load

Pushes 2,000,000 lines as fast as possible and flushes them; the throughput over push
and flush together is the full load. Then pushes 2,000,000 more lines at a fixed rate,
twice: first without queries, then with four queries a second over the initial lines. A
push's latency counts from when it was due. Prints JSON lines with push latency
percentiles and median query latencies. The queries also run without pushes, before and
afterwards, which shows how noisy the machine is.
"""

import argparse
import itertools
import statistics
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor

import numpy as np
from client import Pusher, QueryClient, Target, push_all, report
from generate import NS_PER_S, Body, Workload, bodies_of, workload_until
from server import Server, memory_of, settled_cpu_s_of
from uniform_queries import LOGFMT

CONNECTIONS = 4
PAUSE_S = 0.25
ALONE_S = 12
QUERIES = [
    q
    for q in LOGFMT
    if q.name in {"newest", "rate_by_app", "top_paths", "errors_by_app"}
]


def paced(target: Target, bodies: list[Body], every_s: float) -> dict[str, float]:
    """Push a body every `every_s` seconds; return latency percentiles."""
    began_s = time.perf_counter()

    def run(first: int) -> list[float]:
        times = []
        with Pusher(target) as pusher:
            for number in range(first, len(bodies), CONNECTIONS):
                due_s = began_s + number * every_s
                time.sleep(max(due_s - time.perf_counter(), 0))
                pusher.push(bodies[number])
                times.append((time.perf_counter() - due_s) * 1000)
        return times

    with ThreadPoolExecutor(CONNECTIONS) as pool:
        times = np.concatenate(list(pool.map(run, range(CONNECTIONS))))
    return {f"p{p}_ms": round(np.percentile(times, p), 1) for p in (50, 90, 99)}


def query_latencies(
    target: Target, workload: Workload, is_over: Callable[[], bool]
) -> dict[str, float]:
    """Run the queries round-robin; return the median latency of each."""
    client = QueryClient(target)
    times: dict[str, list[float]] = {query.name: [] for query in QUERIES}
    for query in itertools.takewhile(lambda _: not is_over(), itertools.cycle(QUERIES)):
        seconds, _ = client.get(query.path(), query.params(workload))
        times[query.name].append(seconds * 1000)
        time.sleep(max(PAUSE_S - seconds, 0))
    client.close()
    return {name: round(statistics.median(each), 1) for name, each in times.items()}


def query_alone(target: Target, workload: Workload) -> None:
    end_s = time.perf_counter() + ALONE_S
    found = query_latencies(target, workload, lambda: time.perf_counter() > end_s)
    report(queries="alone", **found)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--body-lines", type=int, default=5_000)
    parser.add_argument("--load", type=float, default=0.5)
    args = parser.parse_args()
    hours = [
        workload_until(
            time.time_ns() - ago * 3_600 * NS_PER_S, body_lines=args.body_lines
        )
        for ago in (2, 1, 0)
    ]
    first, second, third = (list(bodies_of(each, protobuf=False)) for each in hours)
    with Server() as server, ThreadPoolExecutor() as pool:
        server.start()
        settled_cpu_s_of(server.pid)
        target, began_s = Target.of(server.url), time.perf_counter()
        push_all(target, first, connections=CONNECTIONS)
        QueryClient(target).post("/flush")
        every_s = (time.perf_counter() - began_s) / len(first) / args.load
        query_alone(target, hours[0])
        rate = round(len(first[0].data) / every_s / 1e6, 1)
        report(pushes="alone", mb_per_s=rate, **paced(target, second, every_s))
        pushes = pool.submit(paced, target, third, every_s)
        report(
            queries="beside pushes", **query_latencies(target, hours[0], pushes.done)
        )
        report(pushes="beside queries", **pushes.result(), **memory_of(server.pid))
        QueryClient(target).post("/flush")
        query_alone(target, hours[0])


if __name__ == "__main__":
    main()
