"""Outages beyond what replication tolerates: they must reach only whom they touch.

The expectation comes from the pushes that each machine was sent, not from its claims.
"""

import contextlib
import math
import random
from functools import partial

from simulation import administration, faults, operations
from simulation.entries import DAY_NS, MINUTE_NS
from simulation.nodes import Node
from simulation.operations import all_of, check_query
from simulation.platform.scheduler import SCHEDULER
from simulation.queries import (
    EVERYTHING,
    LogQuery,
    MetricQuery,
    SeriesQuery,
    random_filter,
)
from simulation.recovery import end_steps, heal
from simulation.steps import (
    NODES,
    TENANTS,
    NotPossible,
    Violation,
    in_cluster,
    step,
    with_bucket,
)
from simulation.world import World

AGES_HOURS = (0, 0, 2, 30, 54)

VOUCHED_S = 30
"""Within this time after a fault has ended, the claims count again."""

NARROWED_S = 75
"""Within this time after a flush, claims are removed that may be narrowed at all."""

NARROWING = "holders.claims.ledger.NARROWING_NS"

NEW_VOUCHER_S = 13
"""Within this time, no snapshot of etcd that lacks a claim has a voucher any more."""

SPARED_S = 15
"""From this long after an outage began, the queries that it spares must succeed."""


@step(
    0.7,
    fits=in_cluster,
    is_exclusive=True,
    how=("kill", "kill", "power", "pause", "partition"),
    count=(1, 2, 2, 2, 3, 3, 9),
    settled=(0, 1, 1),
    etcd=("up", "up", "up", "cut", "restored", "restored_early", "restored_cold"),
)
def lose_replicas(world, rng, *, how, count, settled=0, etcd="up"):
    """Push, then take `count` ingesters away at once, and query all tenants.

    With `settled`, everything was flushed long before. With `etcd=cut`, the ingesters
    cannot reach etcd during the pushes. Otherwise etcd may go back to its state before
    the pushes: during the outage, before it, or while all processes are down.
    """
    heal(world)
    if settled:
        _settle(world)
    _change_ring(world, rng)
    SCHEDULER.sleep(VOUCHED_S)
    queriers = world.members("querier")
    querier = rng.choice(queriers)
    others = [node for node in world.members("ingester") if node is not querier]
    if not (absent := rng.sample(others, min(count, len(others)))):
        raise NotPossible
    snapshot = world.etcd.kv.snapshot()
    _query_all(world, querier)  # it caches its listings of the index
    if etcd == "cut":
        _cut_from_etcd(world, rng, absent)
    _use(world, rng)
    if etcd == "restored_early":
        _restore(world, snapshot)
        _use(world, rng)
        SCHEDULER.sleep(rng.choice((0, VOUCHED_S)))
    SCHEDULER.sleep(NEW_VOUCHER_S if etcd == "restored_cold" else 0)
    with _away(world, absent, how):
        if etcd == "restored":
            _restore(world, snapshot)
        elif etcd == "restored_cold":
            _restore_while_down(world, snapshot)
        for _ in range(2):
            _query_all(world, querier)
            SCHEDULER.sleep(rng.choice((1, SPARED_S / 2)))
        if etcd == "up":
            SCHEDULER.sleep(rng.choice((SPARED_S, 70)))
            _check_spared(world, rng, querier, absent)
    end_steps(world)


@step(
    0.3,
    fits=in_cluster,
    is_exclusive=True,
    how=("kill", "pause", "partition"),
    after=("push", "flush"),
)
def lose_at_once(world, rng, *, how, after):
    """Take all other ingesters away from a querier just when their claims change.

    That is after a first push that they could not tell etcd, or soon after a flush.
    """
    heal(world)
    _settle(world)
    if after == "flush" and NARROWING not in world.setup.thresholds:
        world.skip(2)  # the claims have just been narrowed
        heal(world)
    SCHEDULER.sleep(VOUCHED_S)
    querier = rng.choice(world.members("querier"))
    absent = [node for node in world.members("ingester") if node is not querier]
    if after == "push":
        _cut_from_etcd(world, rng, absent)
    node = rng.choice(world.members("distributor")).number
    operations.push(world, rng, node=node, tenant=rng.choice(TENANTS), lines=40)
    if after == "flush":
        _query_all(world, querier)  # it caches its listings of the index
        for each in absent:
            world.request(each, "POST", "/flush")
        SCHEDULER.sleep(rng.choice((12, 12, 20, 45)))
    with _away(world, absent, how):
        _query_all(world, querier)
    end_steps(world)


@step(
    0.3,
    fits=in_cluster,
    is_exclusive=True,
    down=("etcd", "etcd_refusing", "etcd_full", "bucket"),
)
def claim_in_outage(world, rng, *, down):
    """Check that pushes which need new claims succeed without etcd, or the bucket."""
    heal(world)
    SCHEDULER.sleep(rng.choice((0, VOUCHED_S)))
    fault = faults.bucket_trouble if down == "bucket" else faults.etcd_trouble
    state = down.partition("_")[2] or "down"
    world.in_background(partial(fault, world, rng, state=state, seconds=150))
    SCHEDULER.sleep(rng.choice((0.1, 20)))
    world.is_calm = True  # so no request may fail
    for age_hours in sorted(rng.sample(range(100), 3)):
        node, tenant = rng.choice(world.members("distributor")), rng.choice(TENANTS)
        operations.push(
            world, rng, node=node.number, tenant=tenant, lines=1, age_hours=age_hours
        )
    world.is_calm = False
    end_steps(world)


@step(1.5, share=0.9, fits=with_bucket, is_exclusive=True, node=NODES, tenant=TENANTS)
def read_hot_tier(world, rng, *, node, tenant):
    """Flush new lines, and query them while the bucket is down.

    Such a query may still fail: if its listing of the index is due, or if the lines
    have left the hot tier.
    """
    if "bucket" in world.network.weather:
        raise NotPossible
    start_ns = (SCHEDULER.true_ns() // MINUTE_NS - 1) * MINUTE_NS
    operations.push(world, rng, node=node, tenant=tenant, lines=20)
    administration.flush(world, rng, node=node, everywhere=1)
    model = world.tenants[tenant]
    chosen = random_filter(rng, [*model.sent.values()][-1])
    span = start_ns, start_ns + 5 * MINUTE_NS
    counts = partial(MetricQuery, by=["detected_level"], step_ns=MINUTE_NS)
    check_query(
        world, world.serving(node, "querier"), model, all_of(world, series=True)
    )

    def take_bucket_down() -> None:
        with contextlib.suppress(NotPossible):  # it is in trouble already
            faults.bucket_trouble(world, rng, state="down", seconds=5)

    world.in_background(take_bucket_down)
    SCHEDULER.sleep(0.01)
    for query in (
        counts(EVERYTHING, *span),
        counts(chosen, *span),
        LogQuery(chosen, *span),
    ):
        response = check_query(world, world.serving(node, "querier"), model, query)
        if (
            response.is_ok
            and world.network.weather.get("bucket") == faults.WEATHER["down"]
        ):
            world.reach("hot tier read while the bucket is down")


def _query_all(world: World, querier: Node) -> None:
    for tenant in world.tenants.values():
        check_query(world, querier, tenant, all_of(world))


def _cut_from_etcd(world: World, rng: random.Random, nodes: list[Node]) -> None:
    for node in nodes:
        cut = partial(faults.partition, node=node.number, of="etcd", seconds=150)
        world.in_background(partial(cut, world, rng))
    SCHEDULER.sleep(0.1)


def _settle(world: World) -> None:
    """Flush everything, and wait until no claim should be left."""
    for node in world.members("ingester"):
        world.request(node, "POST", "/flush")
    if NARROWING not in world.setup.thresholds:
        world.skip(2)
        heal(world)
    SCHEDULER.sleep(NARROWED_S)
    for node in world.members():
        node.received_ns = {}


def _change_ring(world: World, rng: random.Random) -> None:
    """Perhaps let a tenant move, or have an ingester hand its entries over."""
    if rng.random() < 0.3:
        _use(world, rng)
        with contextlib.suppress(NotPossible):
            if rng.random() < 0.5:
                node = rng.choice(world.members("ingester")).number
                administration.remove_node(world, rng, node=node, by="request")
            else:
                size = rng.choice((-1, 0, 1, 4))
                tenant = rng.choice(TENANTS)
                administration.set_shard_size(world, rng, tenant=tenant, size=size)
    heal(world)


def _use(world: World, rng: random.Random) -> None:
    """Push current, late and imported lines; perhaps flush, or with a wrong clock."""
    node = rng.choice(world.members()).number
    if rng.random() < 0.2 and not world.member(node).skew_ns:
        skew_s = rng.choice((-400 * 86_400, -600, 600, 3_600))
        jump = partial(faults.jump_clock, node=node, by_seconds=skew_s, seconds=8)
        world.in_background(partial(jump, world, rng))
    for _ in range(rng.randint(1, 3)):
        send = rng.choice((operations.push, operations.push, operations.backfill))
        tenant, age_hours = rng.choice(TENANTS), rng.choice(AGES_HOURS)
        send(world, rng, node=node, tenant=tenant, lines=3, age_hours=age_hours)
    if rng.random() < 0.3:
        administration.flush(world, rng, node=node, everywhere=1)
        SCHEDULER.sleep(rng.choice((0, 12, 12, 45)))


@contextlib.contextmanager
def _away(world: World, nodes: list[Node], how: str):
    """Make some nodes absent during the block, all at the same moment."""
    world.disturb()
    hosts = [*(node.name for node in world.nodes), "etcd", "bucket"]
    with contextlib.ExitStack() as stack:
        for node in nodes:
            stack.enter_context(node.reserved())
            if how == "pause":
                SCHEDULER.pause(node.server.process)
                stack.callback(_resume, world, node.server.process)
            elif how == "partition":
                for cut in (frozenset((node.name, h)) for h in hosts if h != node.name):
                    world.network.cuts.append(cut)
                    stack.callback(world.network.cuts.remove, cut)
            else:
                node.end(how)
        yield
    world.quiet_s = max(world.quiet_s, SCHEDULER.now_s + SPARED_S)


def _resume(world: World, process) -> None:
    SCHEDULER.resume(process)
    world.resumed_s = SCHEDULER.now_s


def _restore(world: World, snapshot: object) -> None:
    world.disturb()
    world.etcd.restore(snapshot)
    world.reach("etcd restored")


def _restore_while_down(world: World, snapshot: object) -> None:
    """Restore etcd so that no running process can notice it."""
    nodes = [node for node in world.members() if not node.is_reserved]
    with contextlib.ExitStack() as stack:
        for node in nodes:
            stack.enter_context(node.reserved())
            node.end("kill")
        _restore(world, snapshot)
    SCHEDULER.sleep(VOUCHED_S)


def _check_spared(
    world: World, rng: random.Random, querier: Node, absent: list[Node]
) -> None:
    """Require each tenant's queries to succeed as far as the absent cannot matter."""
    status = querier.server.request("GET", "/status").json()
    if status["losses"]:  # queries fail for these too, whoever is absent
        return
    affected = status["affected"]
    named = {each["tenant"] for each in affected["tenants"]} if affected else set()
    for name, tenant in world.tenants.items():
        end_ns = _spared_until_ns(world, name, absent)
        is_spared = end_ns == math.inf
        span = world.first_day_ns, min(end_ns, SCHEDULER.true_ns() + DAY_NS)
        world.is_calm = True  # so no request may fail
        if span[0] < span[1]:
            check_query(world, querier, tenant, LogQuery(EVERYTHING, *span))
            if is_spared:  # the range of a series query includes its end
                check_query(world, querier, tenant, SeriesQuery(*span))
        if is_spared and rng.random() < 0.3:
            _check_tail(querier, name)
        world.is_calm = False
        params = all_of(world).params()
        response = querier.server.request("GET", operations.QUERY_RANGE, name, **params)
        if response.is_ok == (name in named):
            raise Violation(f"the status names other tenants: {affected}; {response}")
        if len(absent) > world.factor // 2:
            world.reach("tenant spared" if response.is_ok else "only old lines served")


def _spared_until_ns(world: World, tenant: str, absent: list[Node]) -> float:
    """Return from when on the absent nodes may claim a quorum of a tenant's copies."""
    now_ns = SCHEDULER.true_ns() + world.skew_span_ns[1]
    claims_ns: dict[str, float] = {}
    for node in absent:
        if (oldest_ns := node.received_ns.get(tenant)) is not None:
            margin_ns = max(10 * MINUTE_NS, (now_ns - oldest_ns) // 4) + 5 * MINUTE_NS
            domain = world.zone_of(node) if world.setup.zones else node.name
            claims_ns[domain] = min(
                oldest_ns - margin_ns, claims_ns.get(domain, math.inf)
            )
    # If no ingester responds, the absence of a single claim's holder is too much.
    tolerated = world.factor // 2 if len(absent) < len(world.members("ingester")) else 0
    return min(sorted(claims_ns.values())[tolerated:], default=math.inf)


def _check_tail(querier: Node, tenant: str) -> None:
    params = {"query": EVERYTHING.text, "start": SCHEDULER.true_ns(), "limit": 1}
    with querier.server.websocket("/loki/api/v1/tail", tenant, **params) as socket:
        SCHEDULER.sleep(SPARED_S)
        if socket.status != 101:
            raise Violation(f"the tail of a spared tenant ends: {tenant}: {socket}")
