"""What access by label costs: a restricted query against the selector written out.

    restricted                      20,000 streams of 1,000 teams, 50 lines each

One process has the lines in its memory and on its disk, and then only in packs. Each
query runs alternately with a token that has selectors, and with one that has none and
names the teams in the query. Prints the medians of the server's CPU time for each
state, number of teams and query. The result cache is bypassed.
"""

import argparse
import json
import shutil
import statistics
import time
from hashlib import sha256

import httpx

from bench.support.client import report
from bench.support.server import Server, cpu_ms_of
from bench.workloads.uniform_logs import NS_PER_S

TEAMS = 1_000
VISIBLE_TEAMS = (1, 200)
HOUR_NS = 3_600 * NS_PER_S
QUERIES = {
    "newest": ("query_range", "{%s}"),
    "search": ("query_range", '{%s} |= "took=777 "'),
    "count": ("query_range", "sum by (app) (count_over_time({%s} [1m]))"),
    "parse": ("query_range", "sum by (status) (count_over_time({%s} | logfmt [1m]))"),
    "values": ("label/pod/values", "{%s}"),
    "volume": ("index/volume", "{%s}"),
}


def token_of(name, **more):
    digest = sha256(name.encode()).hexdigest()
    rights = {"tenants": ["*"], "scopes": ["read", "write", "admin"]}
    return {"name": name, "sha256": digest, **rights, **more}


def push(client, streams_count, lines, start_ns):
    for first in range(0, streams_count, 1_000):
        streams = [
            {
                "stream": {"team": f"t{n % TEAMS}", "app": f"a{n % 7}", "pod": f"p{n}"},
                "values": [
                    [
                        str(start_ns + row * HOUR_NS // lines + n),
                        f"status={200 + row % 3} took={n * row % 997} msg=served",
                    ]
                    for row in range(lines)
                ],
            }
            for n in range(first, min(first + 1_000, streams_count))
        ]
        client.post("push", json={"streams": streams}).raise_for_status()


def measure(server, client, span, *, state, rounds):
    for teams in VISIBLE_TEAMS:
        names = "|".join(f"t{n}" for n in range(teams))
        matchers = {f"teams-{teams}": "", "root": f', team=~"{names}"'}
        for name, (path, query) in QUERIES.items():
            spent_ms, results = {token: [] for token in matchers}, set()
            for number in range(rounds):
                for token, more in sorted(matchers.items(), reverse=number % 2 == 1):
                    params = span | {"query": query % f'app=~".+"{more}'}
                    if name == "volume":
                        params["targetLabels"] = "app"
                    headers = {"Authorization": f"Bearer {token}"}
                    before_ms = cpu_ms_of(server.pid)
                    response = client.get(path, params=params, headers=headers)
                    spent_ms[token].append(cpu_ms_of(server.pid) - before_ms)
                    data = response.raise_for_status().json()["data"]
                    results.add(str(data if name == "values" else data["result"]))
            restricted, by_hand = map(statistics.median, spent_ms.values())
            report(
                state=state,
                teams=teams,
                query=name,
                restricted_cpu_ms=round(restricted, 2),
                by_hand_cpu_ms=round(by_hand, 2),
                ratio=round(restricted / by_hand, 3),
                are_equal=len(results) == 1,
            )


def main():
    parser = argparse.ArgumentParser(description=__doc__.partition("\n")[0])
    parser.add_argument("--streams", type=int, default=20_000)
    parser.add_argument("--lines", type=int, default=50)
    parser.add_argument("--rounds", type=int, default=40)
    options = parser.parse_args()
    tokens = [token_of("root")] + [
        token_of(f"teams-{n}", selectors=[f'{{team="t{t}"}}' for t in range(n)])
        for n in VISIBLE_TEAMS
    ]
    settings = {"security.enabled": "true", "security.tokens": json.dumps(tokens)}
    start_ns = time.time_ns() - HOUR_NS
    span = {"start": start_ns, "end": start_ns + HOUR_NS, "step": 60}
    headers = {"Authorization": "Bearer root", "Cache-Control": "no-cache"}
    with Server(settings) as server:
        server.start()
        url = f"{server.url}/loki/api/v1/"
        with httpx.Client(base_url=url, headers=headers, timeout=300) as client:
            push(client, options.streams, options.lines, start_ns)
            measure(server, client, span, state="ingester", rounds=options.rounds)
            client.post(f"{server.url}/flush").raise_for_status()
            server.stop()
            for folder in ("blocks", "wal"):
                shutil.rmtree(server.data / folder)
            server.start()
            measure(server, client, span, state="packs", rounds=options.rounds)
