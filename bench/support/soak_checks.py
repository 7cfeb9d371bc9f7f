"""What `soak.py` samples, and what must hold at its end."""

import json
import operator
import re
import statistics
import time
import urllib.parse
from collections import Counter
from collections.abc import Iterator, Sequence
from pathlib import Path

import numpy as np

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

GROWTH_MIB_MAX = 0.1
"""By how much a process may grow in a minute."""

PROCESS_MIB = 200
WORK_MIB = {
    "ingester.memory_ceiling": 96,
    "distributor.max_inflight_size": 64,
    "querier.memory_ceiling": 128,
}
"""With the caches' limits, these give the ceiling of `docs/operate/memory.md`."""

READING_S = 0.5
STEP_S = 10


def sample_of(cluster: LocalCluster, until_s: float) -> dict[str, object]:
    """Return the figures of the members, then of their workers, and of etcd.

    Memory is watched until the monotonic time `until_s`. `anonymous_mib` is its lowest
    reading, because a busy process releases free memory only now and then.
    The figures from `cpu_s` on are by member, and include its workers.
    """
    members = [member.pid for member in cluster.members.values()]
    families = [[pid, *workers_of(pid)] for pid in members]
    pids = members + [pid for family in families for pid in family[1:]]
    readings = [_anonymous_mib_of(pids)]
    while time.monotonic() < until_s:
        time.sleep(READING_S)
        readings.append(_anonymous_mib_of(pids))

    def entries(folder: str) -> list[int]:
        return [len([*Path(f"/proc/{pid}/{folder}").iterdir()]) for pid in pids]

    memories = [memory_of(pid, with_children=False) for pid in pids]
    texts = [request(f"{m.url}/metrics").decode() for m in cluster.members.values()]
    limits = [cache_mib_of("loki_py_cache_limit_bytes", text) for text in texts]
    metrics = request(f"http://{cluster.etcd.endpoint}/metrics").decode()
    etcd_bytes = values_of("etcd_mvcc_db_total_size_in_bytes", metrics)
    return {
        "anonymous_mib": [min(each[pid] for each in readings) for pid in pids],
        "resident_mib": [each["resident_mib"] for each in memories],
        "threads": entries("task"),
        "open_files": entries("fd"),
        "etcd_mb": [round(each / 1e6, 2) for each in etcd_bytes],
        "cpu_s": [round(cpu_s_of(pid)) for pid in members],
        "cache_mib": [cache_mib_of("loki_py_cache_bytes", text) for text in texts],
        "highest_mib": [
            round(max(sum(map(each.get, family)) for each in readings))
            for family in families
        ],
        "ceiling_mib": [*map(_ceiling_mib_of, families, limits, strict=True)],
    }


def _anonymous_mib_of(pids: Sequence[int]) -> dict[int, float]:
    return {pid: memory_of(pid, with_children=False)["anonymous_mib"] for pid in pids}


def cache_mib_of(metric: str, text: str) -> dict[str, float]:
    found = re.findall(rf'(?m)^{metric}{{cache="(\w+)"}} (\S+)', text)
    return {name: round(float(value) / 2**20, 1) for name, value in sorted(found)}


def _ceiling_mib_of(pids: Sequence[int], cache_limits: dict[str, float]) -> int:
    limits = *WORK_MIB.values(), *cache_limits.values()  # with one copy of the heads
    return round(PROCESS_MIB * len(pids) + sum(limits))


def ceiling_check(samples: Sequence[dict]) -> dict:
    """Compare each member's highest memory, with its workers, with its ceiling."""
    highest = [*map(max, zip(*(s["highest_mib"] for s in samples), strict=True))]
    ceilings = samples[-1]["ceiling_mib"]
    is_over = any(map(operator.gt, highest, ceilings, strict=True))
    figures = {"highest_mib": highest, "ceiling_mib": ceilings}
    return {"check": "ceiling", **figures, "problem": "exceeded" if is_over else ""}


def growth_check(samples: Sequence[dict], lag: int) -> dict:
    """Check the mean growth of each process between samples that are `lag` apart.

    Memory rises and falls with flushes and merges, so `lag` must span whole cycles.
    """
    memory = np.array([each["anonymous_mib"] for each in samples])
    minutes = np.array([[each["minute"]] for each in samples])
    rates = (memory[lag:] - memory[:-lag]) / (minutes[lag:] - minutes[:-lag])
    growth = rates.mean(axis=0)
    problem = "" if growth.max() < GROWTH_MIB_MAX else "memory grows"
    figures = {"mib_per_minute": growth.round(3).tolist()}
    return {"check": "growth", **figures, "problem": problem}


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
