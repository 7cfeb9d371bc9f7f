"""Run a cluster for a long time, and check its counts and its use of resources.

    soak.py                    105 minutes: three members, etcd, MinIO and memcached
            --minutes 240 --tenants 500 --agents 1000
            --turnover 1       a tenth of the new pods, tenants, queries and failures
            --folder DIR       keep the data and the logs

Agents push while pods and tenants are replaced; dashboards, users, tails and rules
read. Every fifth tenant has a short retention. The last member has workers; it and one
other are killed together and started again. Prints a JSON line for each minute and for
each check. Exits with status 1 if a check fails.
"""

import argparse
import asyncio
import contextlib
import json
import signal
import sys
import tempfile
import time
from pathlib import Path

import uvloop

from bench.support.client import report
from bench.support.soak_checks import (
    WORK_MIB,
    ceiling_check,
    count_checks,
    growth_check,
    level_checks,
    log_check,
    sample_of,
)
from bench.support.soak_load import Load
from launcher.cluster import LocalCluster
from launcher.ports import free_port

MEMBERS = 3
TURNOVER_MAX = 20
SAMPLES = 105
LEVEL_SAMPLES = 45
"""The last samples, in which memory must not grow. Caches fill before them."""

CYCLE = 30
"""After this many samples, flushes, merges and collections are in the same phase."""

AGES = {
    "ingester.head_max_age": 2,
    "ingester.chunk_idle_period": 5,
    "ingester.max_chunk_age": 10,
    "compactor.compaction_interval": 5,
}
RETENTION = 20
KILL_AT = 15
"""These are in samples, so that a run of any length has many of each cycle."""

SETTINGS = {
    "compactor.retention_delete_delay": "5m",
    "ingester.hot_tier_size": "128MB",
    "ingester.unordered_writes_window": "1h",
    "server.cache_scale": "0.01",  # so that caches fill early
    **{key: f"{mib}MB" for key, mib in WORK_MIB.items()},
}


def settings_of(args: argparse.Namespace, folder: Path, load: Load) -> dict[str, str]:
    overrides = {t: {"retention_period": f"{s}s"} for t, s in load.retention_s.items()}
    (file := folder / "overrides.yaml").write_text(json.dumps({"overrides": overrides}))
    return {
        **{key: f"{max(round(n * load.tick_s), 1)}s" for key, n in AGES.items()},
        **SETTINGS,
        "runtime_config.file": str(file),
        "ruler.webhooks": json.dumps({"soak": {"url": load.webhook_url}}),
        **dict(args.set),
    }


async def crash(cluster: LocalCluster, load: Load) -> None:
    """Kill all members but the first, and start them again."""
    await asyncio.sleep(KILL_AT * load.tick_s)
    _, *members = cluster.members.values()
    with load.outage():
        for member in members:
            member.kill()
        await asyncio.to_thread(cluster.start_stopped)


async def soak(cluster: LocalCluster, load: Load) -> list[dict]:
    """Run the load and sample the cluster; return the checks."""
    samples, urls = [], [member.url for member in cluster.members.values()]
    cancel = asyncio.current_task().cancel  # so that the servers are stopped too
    asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, cancel)
    async with asyncio.TaskGroup() as tasks:
        tasks.create_task(load.run([*urls, urls[-1]]))  # its workers need more load
        tasks.create_task(crash(cluster, load))
        begin_s = time.monotonic()
        for tick in range(1, SAMPLES + 1):
            due_s = begin_s + tick * load.tick_s
            with contextlib.suppress(OSError, AssertionError):  # a member is down
                sample = {"minute": round(tick * load.tick_s / 60, 2)}
                sample |= await asyncio.to_thread(sample_of, cluster, due_s)
                samples.append(sample)
                report(measured="sample", **sample, **load.counts)
            await asyncio.sleep(due_s - time.monotonic())
    return [
        *await load.checks(),
        *await count_checks(urls, load),
        *level_checks(samples),
        growth_check(samples[-LEVEL_SAMPLES:], CYCLE),
        ceiling_check(samples),
        log_check(cluster),
    ]


def arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--minutes", type=float, default=105)
    parser.add_argument("--tenants", type=int, default=50)
    parser.add_argument("--agents", type=int, default=100)
    parser.add_argument("--turnover", type=float, default=10)
    parser.add_argument("--workers", type=int, default=2, help="of the last member")
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument("--folder", type=Path, help="a new directory")
    parser.add_argument(
        "--set", action="append", default=[], metavar="KEY=VALUE",
        type=lambda setting: setting.split("=", 1),
    )  # fmt: skip
    args = parser.parse_args()
    if args.minutes < 3:
        parser.error("--minutes must be at least 3, so that rules are evaluated")
    if not 0 < args.turnover <= TURNOVER_MAX:
        parser.error(f"--turnover must be above 0, and at most {TURNOVER_MAX}")
    if not 1 <= args.tenants <= args.agents:
        parser.error("--tenants must be between 1 and --agents")
    if args.folder and args.folder.exists():
        parser.error(f"{args.folder} exists")
    return args


def main() -> int:
    args = arguments()
    tick_s = args.minutes * 60 / SAMPLES
    load = Load(
        agents=args.agents,
        tenants=args.tenants,
        seed=args.seed,
        tick_s=tick_s,
        ticks=SAMPLES,
        turnover=args.turnover,
        retention_s=round(RETENTION * tick_s),
        webhook_port=free_port(),
    )
    with tempfile.TemporaryDirectory(prefix="soak-") as temporary:
        (folder := args.folder or Path(temporary)).mkdir(parents=True, exist_ok=True)
        settings = settings_of(args, folder.absolute(), load)
        cluster = LocalCluster(folder, MEMBERS, settings=settings)
        *_, last = cluster.members.values()
        last.settings["server.workers"] = str(args.workers)
        with cluster:
            checks = uvloop.run(soak(cluster, load))
    for check in checks:
        report(measured="check", **check)
    return any(check["problem"] for check in checks)


if __name__ == "__main__":
    sys.exit(main())
