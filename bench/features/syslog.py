"""Syslog over TCP: how many messages a store stores per second of CPU.

    syslog --megabytes 200 --connections 4

The messages are the lines of the mixed workload, from 200 pairs of host and program.
Prints one JSON line for each RFC. The CPU time includes the flush to packs.
"""

import argparse
import json
import socket
import time
from concurrent.futures import ThreadPoolExecutor
from datetime import UTC, datetime

from bench.support.client import QueryClient, Target, report
from bench.support.options import add_server_options
from bench.support.server import Server, cpu_s_of, memory_of, settled_cpu_s_of
from bench.workloads.mixed_logs import Workload
from launcher.ports import free_port

WAIT_S_MAX, POLL_S = 600, 0.25
PER_S = 10_000
"""How many messages have their times in one second."""


def frame_of(rfc: int, number: int, line: str, start_s: float) -> bytes:
    at = datetime.fromtimestamp(start_s + number / PER_S, UTC)
    source = f"host-{number % 25} program-{number % 8}"
    if rfc == 3164:
        line = line.replace("\n", "#012")
        return f"<14>{at:%b %e %T} {source}[42]: {line}\n".encode()
    data = f'[meta sequenceId="{number}"]'
    message = f"<14>1 {at.isoformat()} {source} 42 - {data} {line}".encode()
    return b"%d %b" % (len(message), message)


def wait_until_stored(client: QueryClient, count: int) -> None:
    query = {"query": 'sum(count_over_time({host=~".+"}[1d]))'}
    for _ in range(int(WAIT_S_MAX / POLL_S)):
        result = json.loads(client.get("/loki/api/v1/query", query)[1])["data"][
            "result"
        ]
        if result and float(result[0]["value"][1]) == count:
            return
        time.sleep(POLL_S)
    raise RuntimeError(f"{count} messages were sent, but a query finds {result}")


def measure(args: argparse.Namespace, rfc: int, lines: list[str]) -> None:
    port, start_s = free_port(), time.time() - len(lines) / PER_S - 1
    frames = [frame_of(rfc, *each, start_s) for each in enumerate(lines)]
    parts = [b"".join(frames[at :: args.connections]) for at in range(args.connections)]

    def send(data: bytes) -> None:
        with socket.create_connection(("127.0.0.1", port), WAIT_S_MAX) as connection:
            connection.sendall(data)

    settings = {"syslog.tcp_listen_port": port, "syslog.timezone": "UTC"}
    with Server(settings | dict(args.set), program=args.program) as server:
        server.start()
        client, before_s = (
            QueryClient(Target.of(server.url)),
            settled_cpu_s_of(server.pid),
        )
        began_s = time.monotonic()
        with ThreadPoolExecutor(len(parts)) as pool:
            list(pool.map(send, parts))
        wait_until_stored(client, len(lines))
        seconds, durable_s = time.monotonic() - began_s, cpu_s_of(server.pid) - before_s
        client.post("/flush")
        report(
            bench="syslog",
            rfc=rfc,
            messages=len(lines),
            message_bytes=sum(map(len, parts)) // len(lines),
            per_s=round(len(lines) / seconds),
            per_cpu_s_before_flush=round(len(lines) / durable_s),
            per_cpu_s=round(len(lines) / (cpu_s_of(server.pid) - before_s)),
            **memory_of(server.pid),
        )


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--megabytes", type=float, default=200)
    parser.add_argument("--connections", type=int, default=4)
    parser.add_argument("--seed", type=int, default=1)
    add_server_options(parser)
    args = parser.parse_args()
    frames = Workload(seed=args.seed, megabytes=args.megabytes).frames()
    lines = [line for frame in frames for line in frame["line"]]
    for rfc in (5424, 3164):
        measure(args, rfc, lines)
