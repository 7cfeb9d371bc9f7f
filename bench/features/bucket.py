"""Bucket space used by log files after their day is compacted.

    bucket FILE ...             a stream for each file
    bucket --repeats 50 FILE ...

Each file is pushed repeatedly, with its digits permuted. Prints one JSON line.
"""

import argparse
import json
import random
from pathlib import Path
from string import digits

from bench.support.client import QueryClient, Target, push_all, report
from bench.support.server import Server, bytes_below
from bench.workloads.uniform_logs import NS_PER_S, Body

START_NS = 1_700_006_400 * NS_PER_S  # midnight UTC
LINE_NS = 1_000_000
BODY_LINES = 10_000


def with_other_numbers(text: str, rng: random.Random) -> str:
    """Permute the digits: equal numbers stay equal, and close ones stay similar."""
    return text.translate(str.maketrans(digits, "".join(rng.sample(digits, 10))))


def body_of(name: str, lines: list[str], first: int) -> Body:
    values = [
        [str(START_NS + (first + row) * LINE_NS), line]
        for row, line in enumerate(lines)
    ]
    streams = [{"stream": {"file": name}, "values": values}]
    data = json.dumps({"streams": streams}).encode()
    line_bytes = sum(len(line.encode()) for line in lines)
    return Body(data, "application/json", len(lines), line_bytes)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("files", type=Path, nargs="+")
    parser.add_argument("--repeats", type=int, default=20)
    args = parser.parse_args()
    rng = random.Random(0)
    line_bytes = lines_count = 0
    with Server({"compactor.retention_delete_delay": "0s"}) as server:
        server.start()
        target = Target.of(server.url)
        for path in args.files:
            text, first = path.read_text(errors="replace"), 0
            for _ in range(args.repeats):
                lines = with_other_numbers(text, rng).splitlines()
                starts = range(0, len(lines), BODY_LINES)
                bodies = [
                    body_of(path.name, lines[at : at + BODY_LINES], first + at)
                    for at in starts
                ]
                push_all(target, bodies, connections=1)
                line_bytes += sum(body.lines_bytes for body in bodies)
                first += len(lines)
            lines_count += first
        client = QueryClient(target)
        client.post("/flush")
        client.post("/compactor/run?closed=true")
        stored = bytes_below(server.data / "chunks")
    report(
        bench="bucket",
        lines=lines_count,
        lines_mb=round(line_bytes / 1e6, 1),
        stored_mb=round(stored / 1e6, 2),
        of_raw=f"1/{line_bytes / stored:.2f}",
    )
