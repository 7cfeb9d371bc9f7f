"""Count what merges rewrite, and what the lake lacks, in a day of flushes that overlap.

A compactor runs in this process, on a simulated clock, with a round after each flush.
Prints a JSON line for each kind of overlap.
"""

import argparse
import asyncio
import random
import tempfile
from pathlib import Path

from fakes.compactors import DAY, HOUR, NOON, S, World
from fakes.flushes import flush
from fakes.lakes import table_rows

from bench.support.client import report
from loki_py.base.runtime.logs import configure_logs

MIDNIGHT = NOON - DAY // 2
KINDS = ("none", "whole seconds", "replicas", "an hour late", "a day late")
SERVICES = 4

Row = tuple[dict[str, str], int, str]


def rows_of(kind: str, start_ns: int, end_ns: int, count: int) -> list[Row]:
    """Return the lines that arrive in a time range."""
    rng, step_ns = random.Random(start_ns), (end_ns - start_ns) // count
    times = [start_ns + n * step_ns for n in range(count)]
    if kind == "whole seconds":
        times[-SERVICES:] = [end_ns] * SERVICES
    elif kind.endswith("late"):
        oldest_ns = max(end_ns - (HOUR if "hour" in kind else DAY), MIDNIGHT)
        times[-10:] = [rng.randrange(oldest_ns, end_ns) for _ in range(10)]
    return [
        ({"service_name": f"s{n % SERVICES}"}, at_ns, rng.randbytes(1_000).hex())
        for n, at_ns in enumerate(times)
    ]


async def measure(world: World, kind: str, flushes: int, count: int) -> None:
    sizes: dict[str, int] = {}
    lacking: list[float] = []
    step_ns, recent = (DAY - S) // flushes // S * S, list[Row]()
    for number in range(1, flushes + 1):
        now_ns = world.clock.time_ns = MIDNIGHT + number * step_ns
        rows, writer = rows_of(kind, now_ns - step_ns, now_ns, count), "i-0"
        if kind == "replicas":  # three, which flush in turn
            rows = recent = [*recent[-2 * count :], *rows]
            writer = f"i-{number % 3}"
        flush(world.store, rows, now_ns=now_ns, writer=writer)
        await world.run(closed=False)
        sizes |= {key: world.store.size(key) for key in world.objects("packs")}
        found = table_rows(world)
        lacking.append(1 - found / (number * count))
    await world.run(after=2 * HOUR, closed=False)
    sizes |= {key: world.store.size(key) for key in world.objects("packs")}
    report(
        overlap=kind,
        day_mb=round(sum(file.size_bytes for file in world.live()) / 1e6),
        rewritten_mb=round(sum(n for key, n in sizes.items() if "-c-0" in key) / 1e6),
        rounds_lacking=sum(share > 0 for share in lacking),
        lacking_max=round(max(lacking), 2),
    )


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--flushes", type=int, default=72)
    parser.add_argument("--lines", type=int, default=400, help="new ones in a flush")
    parser.add_argument("--overlap", choices=KINDS, action="append")
    args = parser.parse_args()
    configure_logs("warn")
    for kind in args.overlap or KINDS:
        with tempfile.TemporaryDirectory() as folder:
            world = World(Path(folder))
            asyncio.run(measure(world, kind, args.flushes, args.lines))
