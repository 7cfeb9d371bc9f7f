"""What `soak.py` samples, and what must hold at its end."""

import json
import re
import statistics
import time
import urllib.parse
from collections import Counter
from collections.abc import Iterator, Sequence
from pathlib import Path

from bench.support.connections import Request
from bench.support.live_costs import values_of
from bench.support.server import cpu_s_of, memory_of, workers_of
from bench.support.soak_load import Load, response_to
from bench.support.stores import request
from bench.workloads.mixed_logs import NS_PER_S
from launcher.cluster import LocalCluster

GROWTH_MAX = 1.1
NOISE = {"anonymous_mib": 0, "threads": 3, "open_files": 10, "etcd_mb": 0.1}
"""For each figure that must be level, the growth that is allowed on top of the
ratio."""

STEP_S = 10


def sample_of(cluster: LocalCluster) -> dict[str, object]:
    """Return the figures of the members, then of their workers, and of etcd.

    Only `cpu_s` includes child processes, and so has no figures for workers.
    """
    members = [member.pid for member in cluster.members.values()]
    pids = members + [worker for pid in members for worker in workers_of(pid)]

    def entries(folder: str) -> list[int]:
        return [len([*Path(f"/proc/{pid}/{folder}").iterdir()]) for pid in pids]

    memories = [memory_of(pid, with_children=False) for pid in pids]
    metrics = request(f"http://{cluster.etcd.endpoint}/metrics").decode()
    etcd_bytes = values_of("etcd_mvcc_db_total_size_in_bytes", metrics)
    return {
        "anonymous_mib": [each["anonymous_mib"] for each in memories],
        "resident_mib": [each["resident_mib"] for each in memories],
        "threads": entries("task"),
        "open_files": entries("fd"),
        "cpu_s": [round(cpu_s_of(pid)) for pid in members],
        "etcd_mb": [round(each / 1e6, 2) for each in etcd_bytes],
    }


def level_checks(samples: Sequence[dict]) -> Iterator[dict]:
    """Compare the medians of the third and the last quarter, for each process."""
    half, quarter = len(samples) // 2, len(samples) // 4
    for name, noise in NOISE.items():
        before, after = (
            [*map(statistics.median, zip(*(s[name] for s in part), strict=True))]
            for part in (samples[half:-quarter], samples[-quarter:])
        )
        pairs = zip(before, after, strict=True)
        grows = any(late > early * GROWTH_MAX + noise for early, late in pairs)
        figures = {"third_quarter": before, "last_quarter": after}
        yield {"check": name, **figures, "problem": "it grows" if grows else ""}


async def count_checks(urls: Sequence[str], load: Load) -> list[dict]:
    """Compare each member's counts with the acknowledged lines, step by step."""
    checks = []
    for number, url in enumerate(urls, 1):
        totals, problem = Counter(), ""
        for tenant in load.acknowledged:
            for end_s, found, expected in await _counts_of(url, load, tenant):
                totals["lines"] += found
                totals["expired_steps"] += not expected
                if found != expected and not problem:
                    problem = f"{tenant} has {found} lines at {end_s}, not {expected}"
        checks.append({"check": f"counts at {number}", **totals, "problem": problem})
    return checks


async def _counts_of(url: str, load: Load, tenant: str) -> list[tuple[int, int, int]]:
    """Return the end of each step that had lines, and the found and expected count."""
    acknowledged: Counter[int] = Counter()
    for second, count in load.acknowledged[tenant].items():
        acknowledged[second + -second % STEP_S] += count
    params = {
        "query": f'sum(count_over_time({{cluster="eu-1"}}[{STEP_S}s]))',
        "start": min(acknowledged) * NS_PER_S,
        "end": max(acknowledged) * NS_PER_S,
        "step": STEP_S,
    }
    target = f"/loki/api/v1/query_range?{urllib.parse.urlencode(params)}"
    age_s = load.retention_s.get(tenant, float("inf"))
    expired_s = time.time() - age_s
    result = json.loads(await response_to(url, Request.get(target, tenant)))
    retained_s = time.time() - age_s + STEP_S
    found = {t: int(n) for each in result["data"]["result"] for t, n in each["values"]}
    return [
        (end_s, found.get(end_s, 0), 0 if end_s < expired_s else acknowledged[end_s])
        for end_s in sorted({*acknowledged, *found})
        if not expired_s <= end_s <= retained_s  # such a step is expiring just now
    ]


def log_check(cluster: LocalCluster) -> dict:
    """Count the members' warnings and errors by message; a traceback is a problem."""
    logs = "".join(member.log.read_text() for member in cluster.members.values())
    found = re.findall(r'level=(?:warn|error) .*?msg=("[^"]*"|\S+)', logs)
    messages = Counter(message.strip('"') for message in found)
    problem = "a log has a traceback" if "Traceback (most recent" in logs else ""
    return {"check": "logs", "messages": messages, "problem": problem}
