"""Count the calls of a healthy cluster of any size, and its traffic with etcd.

Also count the requests of an idle store to its bucket.
docs/internals/scaling.md compares these counts with its model.
"""

import json
import sys
from collections import Counter
from collections.abc import Callable
from functools import partial

from simulation.history import History, Setup
from simulation.platform.scheduler import SCHEDULER
from simulation.steps import Violation
from simulation.world import World

SECONDS = 30
"""The length of a phase; the periods of all frequent work divide it."""

STREAMS = 12
PUSHES_PER_MEMBER, QUERIES = 30, 30
TENANTS_PER_MEMBER = 10

HOUR_S = 3_600
TENANTS_PER_RULE = 10
RULES = b"{name: idle, interval: 10000d, rules: [{record: 'a:b', expr: vector(1)}]}"
"""It is not evaluated, because the queries of rules are work."""


class _AnySize(Setup):
    def __post_init__(self) -> None:
        """Allow more nodes than the steps of histories can name."""

    @property
    def machines_count(self) -> int:
        return self.nodes


def quiet_history(members: int) -> History:
    settings = {"limits_config.retention_period": "0s"}
    setup = _AnySize(seed=0, nodes=members, factor=min(members, 3), settings=settings)
    return History(setup, [])


def measure(world: World) -> None:
    """Print a JSON line for each phase."""
    members = len(world.nodes)
    tenants = [f"tenant-{n}" for n in range(members * TENANTS_PER_MEMBER)]
    world.shard_sizes["large"] = 0
    world.write_overrides()
    SCHEDULER.sleep(SECONDS)
    pushes = members * PUSHES_PER_MEMBER
    _phase(world, "idle", 0, lambda _: None)
    _phase(
        world, "pushes", pushes, lambda n: _push(world, tenants[n % len(tenants)], n)
    )
    _phase(world, "whole_ring_pushes", members, partial(_push, world, "large"))
    _phase(world, "queries", QUERIES, lambda n: _query(world, tenants[n]))


def measure_idle_hour(tenants_count: int, world: World) -> None:
    """Print the requests to the bucket in an hour without pushes and queries."""
    for number in range(tenants_count):
        _push(world, tenant := f"tenant-{number}", 0)
        if number % TENANTS_PER_RULE == 0:
            path = "/loki/api/v1/rules/idle"
            assert world.request(world.nodes[0], "POST", path, tenant, body=RULES).is_ok
    for node in world.nodes:
        world.request(node, "POST", "/flush")
    for _ in range(2):  # merges begin, and end
        world.skip(25)
        SCHEDULER.sleep(SECONDS * 4)
        for node in world.nodes:
            world.request(node, "POST", "/compactor/run")
    SCHEDULER.sleep(HOUR_S / 3)
    before = Counter(world.reached)
    SCHEDULER.sleep(HOUR_S)
    record = {
        "measured": "idle_hour",
        "members": len(world.nodes),
        "tenants": tenants_count,
        "bucket_requests": _counted(world.reached - before, "request to the bucket: "),
    }
    sys.stdout.write(json.dumps(record) + "\n")
    sys.stdout.flush()


def _counted(events: Counter[str], prefix: str) -> dict[str, int]:
    own = sorted(what for what in events if what.startswith(prefix))
    return {what.removeprefix(prefix): events[what] for what in own}


def _phase(world: World, name: str, count: int, send: Callable[[int], None]) -> None:
    calls, traffic = Counter(world.reached), Counter(world.etcd.traffic)
    for number in range(count):
        world.in_background(partial(send, number))
        SCHEDULER.sleep(SECONDS / count)
    SCHEDULER.sleep(0 if count else SECONDS)
    member_s = len(world.nodes) * SECONDS
    record = {
        "measured": name,
        "members": len(world.nodes),
        "seconds": SECONDS,
        "requests": count,
        "calls": _counted(world.reached - calls, "call: "),
        "etcd_per_member_s": {
            what: round(n / member_s, 2)
            for what, n in sorted((world.etcd.traffic - traffic).items())
        },
    }
    sys.stdout.write(json.dumps(record) + "\n")
    sys.stdout.flush()


def _push(world: World, tenant: str, number: int) -> None:
    values = [[str(SCHEDULER.true_ns()), "line"]]
    streams = [
        {"stream": {"app": "a", "pod": f"{number}-{n}"}, "values": values}
        for n in range(STREAMS)
    ]
    node, body = SCHEDULER.rng.choice(world.nodes), json.dumps({"streams": streams})
    found = world.request(node, "POST", "/loki/api/v1/push", tenant, body=body.encode())
    if not found.is_ok:
        raise Violation(f"a valid push is refused: {found}")


def _query(world: World, tenant: str) -> None:
    node, query = (
        SCHEDULER.rng.choice(world.nodes),
        'sum(count_over_time({app="a"}[1h]))',
    )
    found = world.request(node, "GET", "/loki/api/v1/query", tenant, query=query)
    counts = [int(each["value"][1]) for each in found.json()["data"]["result"]]
    if counts != [STREAMS * PUSHES_PER_MEMBER // TENANTS_PER_MEMBER]:
        raise Violation(f"a count is wrong: {tenant} has {counts}")
