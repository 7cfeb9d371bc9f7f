"""On three members, one tenant sends the worst queries while others work.

    sharing [--seconds 40] [--lines 400000] [--tenants 1000]

The members have the small memory settings of docs/operate/memory.md. The first JSON
line has their peak memory and the others' statuses and times. The second has the CPU
that is used after `queries --cancel all`, and the third the time of `/tenants`.
"""

import argparse
import itertools
import json
import random
import statistics
import tempfile
import threading
import time
from collections import Counter
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path
from urllib.parse import urlencode

from bench.features.odd_input import ALL, API, KINDS, SMALL_STORE, capped, request
from bench.support.server import UNLIMITED, cpu_ms_of
from bench.workloads.bodies import FORMATS
from launcher.cluster import LocalCluster
from launcher.member import Member

AT_ONCE = 20
CAP_MIB = 2_000
PUSH_LINES = 10_000
FORM = "application/x-www-form-urlencoded"
PANEL = f'sum by (app) (count_over_time({ALL} |= "paid" [1m]))'


def worst_queries(ids: Sequence[str]) -> list[tuple[str, str]]:
    """Return pairs of route and query."""
    listed = "|".join(f".*{each}.*" for each in ids[:500])
    parsed, made = f"{ALL} | logfmt", '"{{ .id | repeat 200 }} {{ . }}"'
    metrics = (
        f'sum(count_over_time({ALL} |~ "{listed}" [1h]))',
        f'sum(count_over_time({ALL} |~ "[a-f].{{0,200}}[0-9].{{0,200}}z$" [1h]))',
        f"topk(5, sum by (id) (count_over_time({parsed} [1h])))",
        f"count(rate({parsed} | json | drop __error__, __error_details__ [1h]))",
        f'quantile_over_time(0.9, {parsed} | unwrap n | __error__="" [1h]) by (id)',
        f"sum(bytes_over_time({parsed} | line_format {made} [1h]))",
    )
    logs = ALL, f"{parsed} | json | line_format {made}"
    others = "patterns", "detected_fields", "insights/fields", "insights/changes"
    return [
        *(("query_range", each) for each in (*metrics, *logs)),
        *((route, ALL) for route in others),
    ]


def push(member: Member, tenant: str, streams: list) -> int:
    encode, kind = FORMATS["protobuf"]
    return request(member, tenant, f"{API}/push", encode(streams), kind)


def ask(member: Member, tenant: str, route: str, query: str) -> int:
    limit = 1_000 if "insights" in route else 5_000
    body = urlencode({"query": query, "limit": limit, "step": 15}).encode()
    return request(member, tenant, f"{API}/{route}", body, FORM)


def fill(member: Member, count: int) -> list[str]:
    """Push the tenant's lines, and flush half of them; return their ids."""
    rng, start_ns = random.Random(1), time.time_ns() - 600 * 10**9
    ids = [f"{rng.getrandbits(128):032x}" for _ in range(count)]
    for number, first in enumerate(range(0, count, PUSH_LINES)):
        lines = [
            (start_ns + n * 10**6, f"level=info msg=paid n={n} id={ids[n]} path=/a/b")
            for n in range(first, min(first + PUSH_LINES, count))
        ]
        assert push(member, "hog", [({"app": f"a{number % 5}"}, lines)]) == 204
        if number == count // PUSH_LINES // 2:
            request(member, "hog", "/flush/all", b"")
    for kind in ("metadata-names", "json-names", "wide-json", "one-byte", "long-pairs"):
        assert push(member, "hog", KINDS[kind](500 << 10, start_ns)) == 204
    return ids


def repeat(work: Callable[[], int], until: threading.Event, rest_s: float) -> list:
    """Return the status and the seconds of each call."""
    found = []
    while not until.wait(rest_s):
        began_s = time.perf_counter()
        found.append((work(), time.perf_counter() - began_s))
    return found


def summary(name: str, calls: list) -> dict:
    times_ms = [1_000 * seconds for _, seconds in calls]
    return {
        f"{name}_statuses": Counter(status for status, _ in calls),
        f"{name}_median_ms": round(statistics.median(times_ms)),
        f"{name}_max_ms": round(max(times_ms)),
    }


def contend(members: list[Member], ids: list[str], seconds: float) -> None:
    queries, turns = itertools.cycle(worst_queries(ids)), itertools.cycle(members)
    is_over = threading.Event()

    def hog() -> int:
        return ask(next(turns), "hog", *next(queries))

    def other_push() -> int:
        return push(next(turns), "other", [({"app": "a"}, [(time.time_ns(), "paid")])])

    def panel() -> int:
        return ask(next(turns), "other", "query_range", PANEL)

    def cpu_ms() -> float:
        return sum(cpu_ms_of(each.pid) for each in members)

    with ExitStack() as stack, ThreadPoolExecutor(AT_ONCE + 2) as pool:
        samples = [stack.enter_context(capped(each, CAP_MIB)) for each in members]
        hogs = [pool.submit(repeat, hog, is_over, 0.01) for _ in range(AT_ONCE)]
        pushes = pool.submit(repeat, other_push, is_over, 0.1)
        panels = pool.submit(repeat, panel, is_over, 0.5)
        time.sleep(seconds)
        is_over.set()
        began_s = time.perf_counter()
        request(members[0], "hog", f"{API}/queries/cancel?all=true", b"")
        calls = [call for each in hogs for call in each.result()]
        stop = {"clients_told_ms": round(1_000 * (time.perf_counter() - began_s))}
        time.sleep(max(began_s + 1 - time.perf_counter(), 0))
        for name in ("cpu_ms_in_next_second", "cpu_ms_in_third_second"):
            before_ms = cpu_ms()
            time.sleep(1)
            stop[name] = round(cpu_ms() - before_ms)
    row = {"peak_mib": [round(max(each)) for each in samples]}
    row |= summary("hog", calls) | summary("push", pushes.result())
    print(json.dumps(row | summary("panel", panels.result())))
    print(json.dumps(stop), flush=True)


def list_tenants(members: list[Member], count: int) -> None:
    def fill_one(number: int) -> int:
        lines = [(time.time_ns() + n, f"line {n}") for n in range(20)]
        streams = [({"app": f"a{n}"}, lines) for n in range(5)]
        return push(members[number % len(members)], f"t{number}", streams)

    def times_s() -> list[float]:
        found = []
        for _ in range(3):
            began_s = time.perf_counter()
            assert request(members[0], "t0", "/tenants") == 200
            found.append(round(time.perf_counter() - began_s, 2))
        return found

    with ThreadPoolExecutor(8) as pool:
        assert set(pool.map(fill_one, range(count))) == {204}
    row = {"tenants": count, "unflushed_s": times_s()}
    request(members[0], "t0", "/flush/all", b"")
    print(json.dumps(row | {"flushed_s": times_s()}))


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--seconds", type=float, default=40, help="0 skips that part")
    parser.add_argument("--lines", type=int, default=400_000)
    parser.add_argument("--tenants", type=int, default=1_000, help="0 skips that part")
    parser.add_argument("--members", type=int, default=3)
    args = parser.parse_args()
    settings = UNLIMITED | SMALL_STORE | {"ingester.hot_tier_size": "1GB"}
    settings["compactor.compaction_interval"] = "0s"  # its CPU would count as a query's
    with (
        tempfile.TemporaryDirectory() as folder,
        LocalCluster(Path(folder), args.members, settings=settings) as cluster,
    ):
        members = [*cluster.members.values()]
        if args.seconds:
            contend(members, fill(members[0], args.lines), args.seconds)
        if args.tenants:
            list_tenants(members, args.tenants)
        for each in members:
            each.kill()  # a clean stop would wait for their compactions
