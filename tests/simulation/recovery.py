"""Once faults stop, the store must recover in bounded time, with all its lines."""

from collections.abc import Callable

from simulation.deletions import compare_requests, wait_for_overrides, was_processed
from simulation.model import DeleteRequest, Retention, TenantModel
from simulation.operations import all_of, check_query, push
from simulation.platform.scheduler import SCHEDULER
from simulation.queries import some_of
from simulation.steps import NODES, Violation, step
from simulation.world import World

RECOVERY_S_MAX = 600
"""The timeout for running steps to end, and then for the store to become healthy."""

POLL_S, LOOK_S = 2.0, 5.0
NEWS_S = 45.0
"""The time within which all members have heard of an accepted loss, and report it."""

INDEX_S = 31.0
"""The time within which every process relists the bucket; see
docs/operate/backup.md."""

LASTING = {
    "retention_shortened",
    "expiry_waits",
    "possible_loss",
    "local_data_missing",
    "objects_vanished",
    "objects_set_aside",
    "deletion_held",
    "compaction_fails",
    "clocks_differ",
    "worker_ended",
    "flush_lost",
}
"""Problems that outlast their fault, until an operator acts or a round succeeds."""


@step(3, share=1, is_exclusive=True)
def recover(world, rng):
    """End all faults, wait until the store is healthy, and test pushes and queries."""
    heal(world)
    for tenant in world.tenants.values():
        _check_processed(world, tenant, compare_requests(world, tenant))
    _forget_ended_rules(world)
    if world.lost_s is not None:
        SCHEDULER.sleep(max(world.lost_s + INDEX_S - SCHEDULER.now_s, 0))
        for tenant in world.tenants.values():
            tenant.at_risk &= tenant.unflushed_at_loss
    for node in world.members("distributor"):
        push(world, rng, node=node.number, tenant="large", lines=1)
    for tenant in world.tenants.values():
        node = world.serving(rng.choice(NODES), "querier")
        check_query(world, node, tenant, all_of(world))
    accept_losses(world)


def end_steps(world: World) -> None:
    """End the faults, and wait for the steps that still run."""
    world.is_healing = True
    world.changed.notify()
    end_s = SCHEDULER.now_s + RECOVERY_S_MAX
    while running := [fiber for fiber in world.background if not fiber.is_done]:
        fiber = running[0]
        if not fiber.ended.wait_for(lambda f=fiber: f.is_done, end_s - SCHEDULER.now_s):
            raise Violation(f"a step does not end: {fiber.work}")
    world.is_healing = False


def heal(world: World) -> None:
    end_steps(world)
    if not world.is_calm:
        _wait_for("the store does not recover", lambda: _problem_of(world))
        _note_healthy(world)


def note_calm(world: World) -> None:
    """Detect that the store has recovered unaided; requests must then succeed again."""
    world.disturbers = [fiber for fiber in world.disturbers if not fiber.is_done]
    if world.is_calm or world.disturbers or SCHEDULER.now_s < world.quiet_s:
        return
    disturbances = world.disturbances
    if _problem_of(world) or world.disturbances != disturbances:
        world.quiet_s = max(world.quiet_s, SCHEDULER.now_s + LOOK_S)
    else:
        _note_healthy(world)


def _note_healthy(world: World) -> None:
    world.is_calm, world.weakest_factor = True, world.factor
    world.lost_disks.clear()


def run_compactors(world: World, *, may_set_aside: bool = False) -> None:
    """Run compaction on every compactor, confirming deletions that it holds back."""
    _wait_for("the compactors do not agree", lambda: _problem_of_compactors(world))
    for node in world.members("compactor"):
        done = world.request(node, "POST", "/compactor/run").json()
        if done["held"]:
            world.reach("held deletion confirmed")
            world.request(node, "POST", "/compactor/confirm")
            done = world.request(node, "POST", "/compactor/run").json()
        if done["set_aside"] and not may_set_aside:
            raise Violation(f"an object is damaged: {done['set_aside']}")


def wait_for_index(world: World) -> None:
    """Wait until every process has seen the changes that others made to the bucket."""
    SCHEDULER.sleep(INDEX_S)
    for tenant in world.tenants.values():
        with tenant.changing():
            for rule in (*tenant.active(DeleteRequest), *tenant.active(Retention)):
                rule.is_certain = True


def _wait_for(failure: str, problem_of: Callable[[], str]) -> None:
    end_s = SCHEDULER.now_s + RECOVERY_S_MAX
    while problem := problem_of():
        if SCHEDULER.now_s > end_s:
            raise Violation(f"{failure}: {problem}")
        SCHEDULER.sleep(POLL_S)


def _problem_of(world: World) -> str:
    """Return the reason why the store is unhealthy; "" if it is healthy."""
    if SCHEDULER.now_s < world.quiet_s:
        return "the last fault may still have effects"
    members = world.members()
    for node in members:
        if not node.is_ready:
            return f"{node} is not ready (reserved: {node.is_reserved}; {node.server})"
        if problem := _reported_by(node):
            return problem
    if not world.setup.is_cluster:
        return ""
    ingesters = {(node.instance_id, "ACTIVE") for node in world.members("ingester")}
    for node in members:
        if not (response := node.server.request("GET", "/ring")).is_ok:
            return f"{node} does not respond"
        ring = response.json()
        shown = {(each["id"], each["state"]) for each in ring["shards"]}
        if shown != ingesters:
            return f"{node} shows {sorted(shown)}"
    return ""


def _reported_by(node) -> str:
    if not (response := node.server.request("GET", "/status")).is_ok:
        return f"{node} does not respond"
    found = [
        p["message"] for p in response.json()["problems"] if p["kind"] not in LASTING
    ]
    return f"{node} shows {found}" if found else ""


def _problem_of_compactors(world: World) -> str:
    nodes = world.members("compactor")
    for node in nodes if world.setup.is_cluster else ():
        ring = world.request(node, "GET", "/compactor/ring").json()
        active = {each["id"] for each in ring["shards"] if each["state"] == "ACTIVE"}
        if active != {each.instance_id for each in nodes}:
            return f"{node} shows {sorted(active)}"
    return ""


def _forget_ended_rules(world: World) -> None:
    """Have compactors undo the merges of lifted rules, and drop those rules.

    Entries that the rules hid but did not destroy must then be visible again.
    """
    tenants = world.tenants.values()
    ended = [(each, rule) for each in tenants for rule in each.rules if rule.has_ended]
    if not ended:
        return
    wait_for_overrides(world)
    run_compactors(world)
    ripe_s = SCHEDULER.now_s - world.config.compactor.grace_ns / 1e9
    if world.setup.is_cluster:
        wait_for_index(world)
    for tenant, rule in ended:
        is_ripe = rule.since_s <= ripe_s
        # A processed delete request may have destroyed entries before the delete delay.
        if isinstance(rule, DeleteRequest):
            is_ripe = bool(rule.id) and (is_ripe or was_processed(world, tenant, rule))
        elif rule.destroys:
            tenant.hand_over(rule, ripe_s=ripe_s)
        tenant.forget(rule, has_destroyed=rule.destroys and is_ripe)
        # A backup may lack the destroyed entries too, even if they come back later.
        for backup in filter(None, (node.backup for node in world.nodes)):
            backup.safe[tenant.name] &= tenant.safe


def losses_of(world: World) -> list[dict]:
    return world.request(world.serving(0), "GET", "/status").json()["losses"]


def accept_losses(world: World) -> None:
    """Accept what the status lists; without a cause, it must list nothing."""
    losses = losses_of(world)
    if not world.may_report_loss:
        return
    for loss_id in dict.fromkeys(each["id"] for each in losses):
        world.reach("loss accepted")
        world.request(world.serving(0), "POST", "/accept_loss", id=loss_id)
    for tenant in world.tenants.values():
        tenant.safe -= tenant.unflushed_at_loss if losses else set()
        tenant.at_risk, tenant.unflushed_at_loss = set(), set()
    SCHEDULER.sleep(NEWS_S if losses else POLL_S)
    world.lost_s, world.has_vanished = None, False


def _check_processed(world: World, tenant: TenantModel, processed: list) -> None:
    """Check that no live file still has the lines of a processed delete request."""
    earlier = set().union(*(request.earlier for request in processed))
    if earlier:
        world.reach("processed delete request checked")
        if found := earlier & (world.flushed(tenant) | world.on_disks(earlier)):
            raise Violation(f"a processed request has left lines: {some_of(found)}")
