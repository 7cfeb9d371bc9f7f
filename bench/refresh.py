"""A 24-hour dashboard: the cost of its first load, and of refreshes with new lines.

    refresh.py                  ten panels over 720,000 lines
    refresh.py --rounds 5       number of refreshes
    refresh.py --url URL        against a running server

Prints the milliseconds of each panel, and their total. Between two rounds the time
range advances by one step, and new lines arrive.
"""

import argparse
import contextlib
import time
from collections.abc import Iterator

from client import QueryClient, Target, push_all, report
from generate import NS_PER_S, Body, Workload, bodies_of
from server import Server
from uniform_queries import ALL, QUARTER

HOURS = 24
STEP_S = 300
PANELS = {
    "lines_by_app": f"sum by (app) (count_over_time({ALL}[5m]))",
    "bytes": f"sum(bytes_rate({ALL}[5m]))",
    "errors_by_app": f'sum by (app) (count_over_time({ALL} |= "level=error" [5m]))',
    "slow_paths": f'sum(count_over_time({ALL} |~ "path=/api/v[12]/.* status=5" [5m]))',
    "by_status": f"sum by (status) (count_over_time({QUARTER} | logfmt [5m]))",
    "by_method": f"sum by (method) (rate({QUARTER} | logfmt | status >= 400 [5m]))",
    "duration": f"quantile_over_time(0.99, {QUARTER} | logfmt"
    " | unwrap duration_seconds(duration) [5m]) by (app)",
    "longest": f"max_over_time({QUARTER} | logfmt"
    " | unwrap duration_seconds(duration) [10m]) by (path)",
    "sizes": f"avg_over_time({QUARTER} | logfmt | unwrap bytes [5m]) by (region)",
    "top_paths": f"topk(3, sum by (path) (rate({QUARTER} | logfmt [1h])))",
}


def hours_until(end_ns: int, lines_count: int) -> Iterator[list[Body]]:
    """Yield the push bodies of each hour."""
    for hour in range(HOURS, 0, -1):
        start_ns = end_ns - hour * 3_600 * NS_PER_S
        workload = Workload(
            start_ns, start_ns + 3_600 * NS_PER_S, lines_count // HOURS, seed=hour
        )
        yield list(bodies_of(workload, protobuf=True))


def panel_times_ms(client: QueryClient, end_ns: int) -> dict[str, float]:
    """Query every panel once; return each panel's latency in milliseconds."""
    span = {"start": str(end_ns - HOURS * 3_600 * NS_PER_S), "end": str(end_ns)}
    return {
        name: client.get(
            "/loki/api/v1/query_range", {**span, "query": query, "step": str(STEP_S)}
        )[0]
        * 1000
        for name, query in PANELS.items()
    }


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--lines", type=int, default=720_000)
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--url")
    args = parser.parse_args()
    step_ns = STEP_S * NS_PER_S
    end_ns = (time.time_ns() // step_ns - args.rounds) * step_ns
    with contextlib.ExitStack() as stack:
        if args.url:
            target = Target.of(args.url)
        else:
            server = stack.enter_context(Server())
            server.start()
            target = Target.of(server.url)
        client = QueryClient(target, uses_cache=True)
        for bodies in hours_until(end_ns, args.lines):
            push_all(target, bodies, connections=1)
            client.post("/flush")
        client.get("/loki/api/v1/labels", {})
        first = panel_times_ms(client, end_ns)
        report(bench="refresh", round=0, **_rounded(first))
        for number in range(1, args.rounds + 1):
            start_ns, end_ns = end_ns, end_ns + step_ns
            count = args.lines * STEP_S // (HOURS * 3_600)
            new = Workload(start_ns, end_ns, count, 100, count, seed=HOURS + number)
            push_all(target, list(bodies_of(new, protobuf=True)), connections=1)
            again = panel_times_ms(client, end_ns)
            share = sum(again.values()) / sum(first.values())
            figures = {**_rounded(again), "of_first": round(share, 3), "must": 0.1}
            report(bench="refresh", round=number, **figures)


def _rounded(times_ms: dict[str, float]) -> dict[str, float]:
    total = {"all": sum(times_ms.values())}
    return {name: round(each, 1) for name, each in {**times_ms, **total}.items()}


if __name__ == "__main__":
    main()
