"""Measure what claims cost pushes, and whose queries work after two members die.

    claims --members 6 --tenants 1000

Prints a JSON line for the first push of all tenants at once, one for later pushes, one
for the check of claims alone, and one for queries after two members are killed.
"""

import argparse
import asyncio
import json
import os
import signal
import time
from collections.abc import Sequence
from urllib.parse import urlencode

import uvloop
from fakes.claims import ClaimWorld
from fakes.ingesters import batch_of, group_of

from bench.live import started
from bench.support.connections import Connection, Request, StatusError
from bench.support.live_costs import METRICS_LAG_S, resources, values_of
from bench.support.live_pushes import Pusher, summary_of
from bench.support.options import add_server_options
from bench.support.stores import Store, request
from bench.workloads.bodies import FORMATS

REPLICAS, LINES, CHECKS = 3, 20, 100_000
VOUCHED_S_MAX = 60


def total_of(nodes: Sequence[Store], metric: str) -> int:
    texts = (request(f"{node.url}/metrics").decode() for node in nodes)
    return int(sum(sum(values_of(metric, text)) for text in texts))


async def pushes(nodes: Sequence[Store], tenants: Sequence[str], clients: int) -> dict:
    """Push once for each tenant."""
    encode, content_type = FORMATS["protobuf"]
    entries = [(time.time_ns() + n, f"order {n} placed") for n in range(LINES)]
    body = encode([({"app": "shop"}, entries)])
    requests = [
        Request.post("/loki/api/v1/push", tenant, body, content_type, lines=LINES)
        for tenant in tenants
    ]
    before = total_of(nodes, "loki_py_claim_writes_total")
    with resources(nodes) as figures:
        sent = await Pusher(nodes).push_all(requests, clients)
    await asyncio.sleep(METRICS_LAG_S)
    return summary_of(sent) | {
        "clients": clients,
        "cpu_us_per_push": round(
            figures["cores"] * figures["seconds"] / len(sent) * 1e6
        ),
        "claim_writes": total_of(nodes, "loki_py_claim_writes_total") - before,
        "vouched": total_of(nodes, "loki_py_claims_vouched"),
    }


async def check_us() -> float:
    """Return the CPU that all replicas of a push spend on a claim that they have."""
    world = ClaimWorld()
    claims = (await world.start("a")).claims
    group = group_of("t", batch_of([({"app": "shop"}, n, "") for n in range(LINES)]))
    await claims.cover(group.oldest_ns())
    began_s = time.process_time()
    for _ in range(CHECKS):
        await claims.cover(group.oldest_ns())
    return round((time.process_time() - began_s) / CHECKS * REPLICAS * 1e6, 1)


async def outage(nodes: Sequence[Store], tenants: Sequence[str], lines: int) -> dict:
    """Kill two members; count each tenant's lines, beginning at once."""
    query = urlencode({"query": 'sum(count_over_time({app="shop"}[1h]))'})
    connection, counts, first_s = Connection(nodes[0].url), [], None
    for node in nodes[-2:]:
        os.kill(node.pid, signal.SIGKILL)
    began_s = time.monotonic()
    for tenant in tenants:
        try:
            body = await connection.send(
                Request.get(f"/loki/api/v1/query?{query}", tenant)
            )
        except StatusError:
            continue
        counts.append(
            sum(int(s["value"][1]) for s in json.loads(body)["data"]["result"])
        )
        first_s = first_s or round(time.monotonic() - began_s, 2)
    seconds = time.monotonic() - began_s
    connection.close()
    affected = json.loads(request(f"{nodes[0].url}/status"))["affected"]
    return {
        "exact": counts.count(lines),
        "wrong": len(counts) - counts.count(lines),
        "failed": len(tenants) - len(counts),
        "affected_by_status": affected["tenants_count"] if affected else 0,
        "first_result_s": first_s,
        "query_ms": round(seconds / len(tenants) * 1e3, 1),
    }


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--members", type=int, default=6, choices=range(4, 13))
    parser.add_argument("--tenants", type=int, default=1_000)
    add_server_options(parser)
    args = parser.parse_args(namespace=argparse.Namespace(replicas=REPLICAS))
    if args.tenants < 1:
        parser.error(f"--tenants is {args.tenants}; minimum is 1")
    tenants = [f"shop-{n}" for n in range(args.tenants)]

    def report(measured: str, figures: dict) -> None:
        print(json.dumps({"measured": measured, **figures}), flush=True)

    with started(args) as (nodes, _):
        for _ in range(VOUCHED_S_MAX):
            if total_of(nodes, "loki_py_claims_vouched") < len(nodes):
                time.sleep(1)
        at_once = min(len(tenants), 1_000)
        report("new_tenants", uvloop.run(pushes(nodes, tenants, at_once)))
        report("known_tenants", uvloop.run(pushes(nodes, tenants, at_once)))
        report("known_tenants", uvloop.run(pushes(nodes, tenants, len(nodes))))
        report("check", {"cpu_us_per_push": uvloop.run(check_us())})
        report("two_down", uvloop.run(outage(nodes, tenants, 3 * LINES)))
