"""What a flush and a merge cost for each of many tenants with few lines.

    tiny_tenants                 2,000 tenants, two flushes of 20 lines each, a merge
    tiny_tenants --tenants 200 --program /opt/released/bin/loki-py

Prints a JSON line for each flush and for the merge. The CPU includes child processes.
"""

import argparse
import asyncio
import time
from collections.abc import Callable

from bench.support.client import report
from bench.support.live_costs import resources
from bench.support.live_pushes import Pusher
from bench.support.options import add_server_options
from bench.support.server import Server, settled_cpu_s_of
from bench.support.stores import Store
from bench.workloads.agents import Agents, tenants_of

CLIENTS = 8


def measure(store: Store, name: str, work: Callable[[], None], tenants: int) -> None:
    settled_cpu_s_of(store.pid)
    with resources([store]) as figures:
        work()
    cpu_s = figures["cores"] * figures["seconds"]
    report(
        bench="tiny_tenants",
        measured=name,
        tenants=tenants,
        seconds=round(figures["seconds"], 2),
        cpu_ms_per_tenant=round(cpu_s / tenants * 1e3, 2),
        pause_ms=figures.get("pause_ms"),
    )


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--tenants", type=int, default=2_000)
    parser.add_argument("--lines", type=int, default=20, help="of a tenant in a flush")
    parser.add_argument("--flushes", type=int, default=2)
    parser.add_argument("--seed", type=int, default=1)
    add_server_options(parser)
    args = parser.parse_args()
    agents = Agents(
        seed=args.seed,
        tenants=tenants_of(
            args.tenants, args.tenants, is_unequal=False, seed=args.seed
        ),
        lines=args.lines,
        period_s=1,
        form="json",
        start_ns=time.time_ns(),
    )
    settings = {"auth_enabled": "true", **dict(args.set)}
    with Server(settings, program=args.program) as server:
        server.start()
        store = Store(server.url, server.pid)
        for _ in range(args.flushes):
            pushes = [agents.push(agent, time.time_ns()) for agent in agents.all]
            sent = asyncio.run(Pusher([store]).push_all(pushes, CLIENTS))
            if errors := [each.error for each in sent if each.error]:
                raise errors[0]
            measure(store, "flush", store.flush, args.tenants)
        measure(store, "merge", store.compact, args.tenants)
