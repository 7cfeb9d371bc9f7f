"""Count the calls of a healthy cluster of any size, and its traffic with etcd.

docs/operate/scaling.md compares these counts with its model.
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


class _AnySize(Setup):
    def __post_init__(self) -> None:
        """Allow more nodes than the steps of histories can name."""

    @property
    def machines_count(self) -> int:
        return self.nodes


def quiet_history(members: int) -> History:
    return History(_AnySize(seed=0, nodes=members, factor=3), [])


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
        "calls": {
            what.removeprefix("call: "): n
            for what, n in sorted((world.reached - calls).items())
            if what.startswith("call: ")
        },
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
