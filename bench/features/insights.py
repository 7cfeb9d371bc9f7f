"""How long insights take, and whether "What changed?" finds the injected cause.

    insights --lines 2000000 --incident pod

"What changed?" compares the last fifth of the workload with the rest, so like the other
routes it reads all lines. Prints a JSON object for each route, before and after a
flush.
"""

import argparse
import json
import statistics

from bench.support.client import Pusher, QueryClient, Target, report
from bench.support.server import Server, cpu_s_of, settled_cpu_s_of
from bench.workloads.bodies import bodies_of
from bench.workloads.incidents import KINDS, Scenario, rank_of, scenario_of
from bench.workloads.mixed_logs import Workload

QUERY = '{service_name=~".+"}'
ABSENT_ID = "4bf92f3577b34da6a3ce929d0e0e4736"
SETTINGS = {"compactor.compaction_interval": "0s"}


def measure(server: Server, scenario: Scenario, state: str, repeats: int) -> None:
    workload, client = scenario.workload, QueryClient(Target.of(server.url))
    settled_cpu_s_of(server.pid)
    for route in ("changes", "fields", "patterns", "trace"):
        start_ns = (scenario.incident if route == "changes" else workload).start_ns
        params = {"query": QUERY, "start": str(start_ns), "end": str(workload.end_ns)}
        params |= {"id": ABSENT_ID} if route == "trace" else {}
        before_s = cpu_s_of(server.pid)
        path = f"/loki/api/v1/insights/{route}"
        times_s, bodies = zip(
            *(client.get(path, params) for _ in range(repeats)), strict=True
        )
        data = json.loads(bodies[0])["data"]
        sides = [data["selection"], data["baseline"]] if route == "changes" else [data]
        report(
            state=state,
            route=route,
            lines=sum(side.get("lines", 0) for side in sides),
            median_s=round(statistics.median(times_s), 3),
            cpu_s=round((cpu_s_of(server.pid) - before_s) / repeats, 3),
            rank=rank_of(scenario.cause, data.get("changes", ())),
        )
    client.close()


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--lines", type=int, default=2_000_000)
    parser.add_argument("--incident", choices=KINDS, default=KINDS[0])
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument("--repeats", type=int, default=5)
    args = parser.parse_args()
    megabytes = args.lines / Workload(seed=args.seed, megabytes=1).lines_count
    scenario = scenario_of(args.incident, seed=args.seed, megabytes=megabytes)
    with Server(SETTINGS) as server:
        server.start()
        with Pusher(Target.of(server.url)) as pusher:
            for body in bodies_of(scenario.workload):
                pusher.push(body)
        measure(server, scenario, "hot", args.repeats)
        QueryClient(Target.of(server.url)).post("/flush")
        server.settings["ingester.hot_tier_size"] = "0"
        server.restart()
        measure(server, scenario, "flushed", args.repeats)
