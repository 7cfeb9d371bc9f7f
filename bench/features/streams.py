"""Many streams with few lines each: push CPU, memory and startup time.

    streams                        100,000 streams of 20 lines, 5,000 streams a body
    streams --streams 1000000 --lines 2
    streams --streams 1000         the same number of lines, as a baseline

A body holds `--lines-at-once` lines of each of its streams. The default is one line, as
sent by agents that batch for a second. Prints a JSON line for each of three stages: the
pushes, a restart after kill -9 (timed until /ready succeeds), and a flush. After each
stage, all lines are counted and one stream is queried. Queries over all streams run
before and after the flush, without the result cache, and their CPU time and latency are
printed. fsync stays on.
"""

import argparse
import signal
import statistics
import sys
import time
from collections.abc import Iterator
from concurrent.futures import ProcessPoolExecutor
from dataclasses import dataclass

import msgspec
import numpy as np

from bench.support.client import QueryClient, Target, push_all, report
from bench.support.server import (
    Server,
    cpu_ms_of,
    cpu_s_of,
    memory_of,
    settled_cpu_s_of,
)
from bench.workloads.uniform_logs import NS_PER_S, Body, labels_of, logfmt_lines
from bench.workloads.uniform_queries import summary_of

CONNECTIONS = 4
LINES_COUNT = 2_000_000
COUNTABLE = {"limits_config.max_chunks_per_query": "100000000"}
"""Settings that allow one query to count all lines of a million streams."""
HOUR_NS = 3_600 * NS_PER_S
ONE_ROUNDS = 9
"""How many times the query for a single stream is repeated."""
QUERY_ROUNDS = 9
QUERIES = {
    "count_by_app": (
        "query_range",
        {"query": 'sum by (app) (count_over_time({app=~".+"}[1m]))', "step": "60"},
    ),
    "labels": ("labels", {}),
    "pods": ("label/pod/values", {}),
    "volume": ("index/volume", {"query": '{app=~".+"}'}),
    "volume_by_app": (
        "index/volume",
        {"query": '{app=~".+"}', "targetLabels": "app"},
    ),
}


@dataclass(frozen=True)
class Rounds:
    """Generates push bodies in rounds, each of which adds lines to every stream.

    Attributes:
        streams_count: the total number of streams.
        body_streams: the number of streams in one body.
        lines_each: the total number of lines per stream.
        lines_at_once: the number of lines per stream in one body.
        start_ns: the timestamp of the first line; the last is at most an hour later.
    """

    streams_count: int
    body_streams: int
    lines_each: int
    lines_at_once: int
    start_ns: int

    def bodies(self) -> Iterator[Body]:
        """Yield the bodies round by round."""
        with ProcessPoolExecutor() as pool:
            yield from pool.map(self.body, range(self.bodies_count), chunksize=4)

    @property
    def bodies_count(self) -> int:
        rounds_count = self.lines_each // self.lines_at_once
        return rounds_count * self.streams_count // self.body_streams

    @property
    def lines_count(self) -> int:
        return self.bodies_count * self.body_streams * self.lines_at_once

    def body(self, number: int) -> Body:
        """Return one of the bodies."""
        share = self.lines_at_once
        size = self.body_streams * share
        step = HOUR_NS // (self.bodies_count * size)
        times = self.start_ns + (number * size + np.arange(size)) * step
        lines = logfmt_lines(times, seed=(1, number)).to_list()
        pairs = [
            (str(ns), line) for ns, line in zip(times.tolist(), lines, strict=True)
        ]
        first = number * self.body_streams
        streams = [
            {
                "stream": labels_of((first + position) % self.streams_count),
                "values": pairs[position * share : (position + 1) * share],
            }
            for position in range(self.body_streams)
        ]
        data = msgspec.json.encode({"streams": streams})
        return Body(data, "application/json", size, sum(map(len, lines)))


def pushed(server: Server, bodies: list[Body]) -> dict[str, object]:
    """Push the bodies; return what it cost the server."""
    lines = sum(body.lines_count for body in bodies)
    before = settled_cpu_s_of(server.pid)
    wall_s = push_all(Target.of(server.url), bodies, connections=CONNECTIONS)
    cpu_s = cpu_s_of(server.pid) - before
    return {
        "body_mb": round(sum(len(body.data) for body in bodies) / 1e6, 1),
        "wall_s": round(wall_s, 2),
        "cpu_s": round(cpu_s, 2),
        "entries_per_cpu_s": round(lines / cpu_s),
        **memory_of(server.pid),
    }


def checked(server: Server, rounds: Rounds) -> dict[str, float]:
    """Return the time to count all lines, and to read the lines of one stream.

    Raises: RuntimeError if the line counts differ from what was pushed.
    """
    client = QueryClient(Target.of(server.url))
    params = {
        "query": 'sum(count_over_time({app=~".+"}[2h]))',
        "time": str(rounds.start_ns + HOUR_NS),
    }
    count_s, body = client.get("/loki/api/v1/query", params)
    found, pushed = int(summary_of(body).total), rounds.lines_count
    if found != pushed:
        raise RuntimeError(f"{found} lines, {pushed} were pushed")
    number = rounds.streams_count // 2
    params = {
        "query": f'{{pod="{labels_of(number)["pod"]}"}}',
        "start": str(rounds.start_ns),
        "end": str(rounds.start_ns + HOUR_NS),
        "limit": str(rounds.lines_each + 1),
    }
    responses = [
        client.get("/loki/api/v1/query_range", params) for _ in range(ONE_ROUNDS)
    ]
    client.close()
    found = summary_of(responses[-1][1]).lines
    if found != rounds.lines_each:
        raise RuntimeError(f"{found} lines of a stream, not {rounds.lines_each}")
    one_s = [seconds for seconds, _ in responses]
    return {
        "count_ms": round(count_s * 1000),
        "one_stream_first_ms": round(one_s[0] * 1000, 1),
        "one_stream_ms": round(statistics.median(one_s) * 1000, 1),
    }


def query_all(server: Server, rounds: Rounds, state: str) -> None:
    """Report what queries over all streams cost."""
    client = QueryClient(Target.of(server.url))
    span = {
        "start": str(rounds.start_ns),
        "end": str(rounds.start_ns + HOUR_NS),
    }
    for name, (path, params) in QUERIES.items():
        costs, times = [], []
        for _ in range(QUERY_ROUNDS):
            before = cpu_ms_of(server.pid)
            seconds, _body = client.get(f"/loki/api/v1/{path}", span | params)
            costs.append(cpu_ms_of(server.pid) - before)
            times.append(seconds * 1000)
        report(
            bench="streams",
            state=state,
            query=name,
            first_ms=round(times[0], 1),
            median_ms=round(statistics.median(times), 1),
            cpu_ms=round(statistics.median(costs), 1),
        )
    client.close()


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--streams", type=int, default=100_000)
    parser.add_argument("--lines", type=int, help="of each stream")
    parser.add_argument("--lines-at-once", type=int, default=1)
    parser.add_argument("--body-streams", type=int, default=5_000)
    parser.add_argument("--set", action="append", default=[], metavar="KEY=VALUE")
    args = parser.parse_args()
    # Exit through the `with` blocks on SIGTERM, so that the server is stopped too.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))
    rounds = Rounds(
        args.streams,
        min(args.body_streams, args.streams),
        args.lines or LINES_COUNT // args.streams,
        args.lines_at_once,
        time.time_ns() - HOUR_NS,
    )
    bodies = list(rounds.bodies())
    case = {"streams": args.streams, "lines_each": rounds.lines_each}
    settings = COUNTABLE | dict(one.split("=", 1) for one in args.set)
    with Server(settings) as server:
        server.start()
        found = pushed(server, bodies)
        found |= checked(server, rounds)
        report(bench="streams", state="pushed", **case, **found)
        server.kill()
        ready_s = server.start(ready_s_max=600)
        started = {"ready_s": round(ready_s, 2), "cpu_s": cpu_s_of(server.pid)}
        started |= memory_of(server.pid) | checked(server, rounds)
        report(bench="streams", state="started", **started)
        query_all(server, rounds, "started")
        client = QueryClient(Target.of(server.url))
        begin = time.perf_counter()
        client.post("/flush")
        flushed = {"flush_s": round(time.perf_counter() - begin, 2)}
        client.close()
        flushed |= memory_of(server.pid) | checked(server, rounds)
        report(bench="streams", state="flushed", **flushed)
        query_all(server, rounds, "flushed")
