"""Memory use over an hour of stream churn, as caused by short-lived containers.

    turnover.py                  3,000 live streams, a tenth of them new each minute
    turnover.py --minutes 5      a shorter run
    turnover.py --minute-s 5     a "minute" lasts five seconds; `AGES_S` scale with it

Each live stream gets a line a second, while a dashboard's queries run. With `AGES_S`
and `SETTINGS`, unused block files, streams and results are dropped within ten minutes,
so the server's state has a constant size from then on. Prints a JSON line each minute,
and finally the mean memory of minutes 11 to 20 and of the last ten minutes.
"""

import argparse
import itertools
import signal
import statistics
import sys
import time
from dataclasses import dataclass

import msgspec
import numpy as np
from client import Pusher, QueryClient, Target, report
from generate import NS_PER_S, Body, labels_of, logfmt_lines
from server import Server, cpu_s_of, memory_of

NEW_A_MINUTE = 0.1
SETTLED_MINUTES = 10
"""Memory should not grow after this many minutes."""

LIVE = "loki_ingester_memory_streams"
AGES_S = {
    "ingester.head_max_age": 30,
    "ingester.chunk_idle_period": 120,
    "ingester.max_chunk_age": 120,
}
SETTINGS = {
    "ingester.hot_tier_size": "32MB",
    "ingester.pack_target_size": "64MB",
}
QUERIES = (
    ("/loki/api/v1/query_range", 'sum by (app) (rate({env="prod"}[1m]))'),
    ("/loki/api/v1/query_range", 'sum(count_over_time({app=~".+"} |= "error" [1m]))'),
    ("/loki/api/v1/query_range", '{app="app7"}'),
    ("/loki/api/v1/series", '{app="app7"}'),
    ("/loki/api/v1/label/pod/values", ""),
    ("/loki/api/v1/index/volume", '{env="prod"}'),
)


@dataclass(frozen=True)
class Churn:
    """Generates pushes for a set of active streams that shifts over time.

    Attributes:
        streams_count: the number of streams that are active at the same time.
        minute_s: the length of a simulated minute, in seconds.
    """

    streams_count: int
    minute_s: float

    def body(self, second: int) -> Body:
        """Return a push body with one line for each stream active at `second`."""
        count = self.streams_count
        first = int(second / self.minute_s * NEW_A_MINUTE * count)
        times = time.time_ns() + np.arange(count)
        lines = logfmt_lines(times, seed=(1, second)).to_list()
        streams = [
            {"stream": labels_of(first + k), "values": [(str(ns), lines[k])]}
            for k, ns in enumerate(times.tolist())
        ]
        data = msgspec.json.encode({"streams": streams})
        return Body(data, "application/json", count, sum(map(len, lines)))


def send_query(client: QueryClient, number: int, span_s: float) -> None:
    """Send one dashboard query over the last `span_s` seconds."""
    path, query = QUERIES[number % len(QUERIES)]
    now_ns = time.time_ns()
    span = {"start": str(now_ns - int(span_s * NS_PER_S)), "end": str(now_ns)}
    client.get(path, {**span, "query": query} if query else span)


def streams_of(server: Server) -> int:
    """Return the number of streams in the server's memory."""
    client = QueryClient(Target.of(server.url))
    _, text = client.get("/metrics", {})
    client.close()
    lines = [line for line in text.decode().splitlines() if line.startswith(LIVE)]
    return int(sum(float(line.split()[-1]) for line in lines))


def mean_of(samples: list[dict[str, float]]) -> dict[str, float]:
    keys = "resident_mib", "anonymous_mib"
    return {key: round(statistics.mean(s[key] for s in samples), 1) for key in keys}


def run(server: Server, churn: Churn, minutes: int) -> list[dict[str, float]]:
    """Push and query for `minutes`; return the mean memory of each minute."""
    client = QueryClient(Target.of(server.url), uses_cache=True)
    found: list[dict[str, float]] = []
    samples = []
    begin = time.monotonic()
    with Pusher(Target.of(server.url)) as pusher:
        for second in itertools.count():
            pusher.push(churn.body(second))
            if second % 5 == 4:
                send_query(client, second // 5, 10 * churn.minute_s)
            samples.append(memory_of(server.pid))
            passed_s = time.monotonic() - begin
            if passed_s >= (len(found) + 1) * churn.minute_s:
                found.append(mean_of(samples))
                samples = []
                extra = {"streams": streams_of(server), "cpu_s": cpu_s_of(server.pid)}
                report(bench="turnover", minute=len(found), **found[-1], **extra)
            if len(found) == minutes:
                break
            time.sleep(max(0.0, second + 1 - passed_s))
    client.close()
    return found


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--streams", type=int, default=3_000)
    parser.add_argument("--minutes", type=int, default=60)
    parser.add_argument("--minute-s", type=float, default=60)
    parser.add_argument("--set", action="append", default=[], metavar="KEY=VALUE")
    args = parser.parse_args()
    # Exit through the `with` blocks on SIGTERM, so that the server is stopped too.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))
    ages = {
        key: f"{max(1, round(seconds * args.minute_s / 60))}s"
        for key, seconds in AGES_S.items()
    }
    settings = {**ages, **SETTINGS, **dict(one.split("=", 1) for one in args.set)}
    with Server(settings) as server:
        server.start()
        found = run(server, Churn(args.streams, args.minute_s), args.minutes)
    if len(found) <= SETTLED_MINUTES:
        return
    parts = {"settled": found[SETTLED_MINUTES:][:10], "last": found[-10:]}
    for name, part in parts.items():
        report(bench="turnover", part=name, **mean_of(part))


if __name__ == "__main__":
    main()
