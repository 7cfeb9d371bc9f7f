"""Measure a tenant's global rate limit, and how soon its shard follows its load.

    tenant_load --members 6 --seconds 20

Prints a JSON line for pushes beyond the limit through one distributor and through all,
and one for a tenant that grows a hundredfold.
"""

import argparse
import asyncio
import json
import time
from collections.abc import Sequence

import numpy as np
import uvloop

from bench.live import started
from bench.support.connections import Request
from bench.support.live_costs import METRICS_LAG_S, counters_of
from bench.support.live_pushes import Pusher, summary_of
from bench.support.options import add_server_options
from bench.support.server import MIB
from bench.support.stores import Store
from bench.workloads.bodies import FORMATS

RATE_BYTES, BURST_BYTES = 4 * MIB, 6 * MIB
"""The default limits."""

DEMAND = 3
"""How many times its limit the limited tenant sends."""

STREAMS, PUSHES_PER_S, AGENTS = 100, 24, 12
WARM_UP_S = 5
"""The time for using up the burst; it is not measured."""

SMALL_RATE_BYTES = 10 << 10
GROWTH_S_MAX = 120


async def accepted_bytes(
    nodes: Sequence[Store], tenant: str, rate_bytes: int, seconds: int
) -> int:
    """Push at a fixed rate, without retries; return the bytes of the accepted lines."""
    encode, content_type = FORMATS["protobuf"]
    line = "x" * (rate_bytes // PUSHES_PER_S // STREAMS)

    def push_of(_number: int) -> Request:
        entries = [(time.time_ns(), line)]
        body = encode([({"pod": str(n)}, entries) for n in range(STREAMS)])
        return Request.post(
            "/loki/api/v1/push", tenant, body, content_type, lines=STREAMS
        )

    sent = await Pusher(nodes).push_paced(
        push_of, count=seconds * PUSHES_PER_S, per_s=PUSHES_PER_S, agents=AGENTS, seed=1
    )
    summary = summary_of(sent, may_refuse=True)
    if summary["problem"]:
        raise RuntimeError(summary["problem"])
    return summary["pushes"] * STREAMS * len(line)


async def limited(nodes: Sequence[Store], seconds: int) -> dict:
    tenant, rate_bytes = f"through-{len(nodes)}", DEMAND * RATE_BYTES
    await accepted_bytes(nodes, tenant, rate_bytes, WARM_UP_S)
    begin_s = time.monotonic()
    size_bytes = await accepted_bytes(nodes, tenant, rate_bytes, seconds)
    share = size_bytes / (time.monotonic() - begin_s) / RATE_BYTES
    return {
        "measured": "limit",
        "distributors": len(nodes),
        "accepted": round(share, 2),
    }


async def growing(nodes: Sequence[Store]) -> dict:
    await asyncio.sleep(METRICS_LAG_S)
    before = counters_of(nodes)["wal_bytes"]

    def ingesters_count() -> int:
        return int(np.count_nonzero(counters_of(nodes)["wal_bytes"] - before))

    await accepted_bytes(nodes, "growing", SMALL_RATE_BYTES, WARM_UP_S)
    record, begin_s = (
        {"measured": "growth", "before": ingesters_count()},
        time.monotonic(),
    )
    for _ in range(GROWTH_S_MAX):
        await accepted_bytes(nodes, "growing", 100 * SMALL_RATE_BYTES, 1)
        if ingesters_count() > record["before"]:
            break
    record["seconds"] = round(time.monotonic() - begin_s, 1)
    await asyncio.sleep(METRICS_LAG_S)
    return record | {"after": ingesters_count()}


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--members", type=int, default=6, choices=range(4, AGENTS + 1))
    parser.add_argument("--seconds", type=int, default=20)
    add_server_options(parser)
    args = parser.parse_args(namespace=argparse.Namespace(replicas=3))
    if args.seconds < 1:
        parser.error(f"--seconds is {args.seconds}; minimum is 1")
    args.set += [
        ("limits_config.ingestion_rate_mb", RATE_BYTES // MIB),
        ("limits_config.ingestion_burst_size_mb", BURST_BYTES // MIB),
    ]
    with started(args) as (nodes, _):
        print(json.dumps(uvloop.run(growing(nodes))), flush=True)
        for through in (nodes[-1:], nodes):
            print(json.dumps(uvloop.run(limited(through, args.seconds))), flush=True)
