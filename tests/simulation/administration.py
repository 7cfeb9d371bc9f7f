"""Routine operator actions: flush, compact, restart, scale."""

from simulation.nodes import Node
from simulation.platform.scheduler import SCHEDULER
from simulation.steps import NODES, TENANTS, NotPossible, in_cluster, step
from simulation.world import World

POLL_S = 1.0


@step(4, share=0.7, node=NODES, everywhere=(0, 1))
def flush(world, _rng, *, node, everywhere=0):
    """Call /flush on one ingester, or on all."""
    first = world.serving(node, "ingester")
    for each in world.members("ingester") if everywhere else [first]:
        if each.is_running:
            world.note(f"  flush of {each}: {world.request(each, 'POST', '/flush')}")


@step(4, share=0.7, node=NODES, closed=("false", "true"))
def compact(world, _rng, *, node, closed):
    """Run compaction on `node` and all higher-numbered nodes.

    With `closed`, today's packs are merged too, as if the day were over.
    """
    first = world.serving(node, "compactor")
    for each in world.members("compactor"):
        if each.is_running and each.number >= first.number:
            response = world.request(each, "POST", "/compactor/run", closed=closed)
            world.note(f"  compaction at {each}: {response}")
            if response.is_ok and response.json()["held"]:
                world.reach("deletion held")


@step(2, share=0.8, is_exclusive=True, seconds=(5, 12, 40))
def wait(_world, _rng, *, seconds):
    """Let the servers run."""
    SCHEDULER.sleep(seconds)


@step(1, is_exclusive=True, hours=(1, 3, 3, 25))
def skip(world, _rng, *, hours):
    """Let hours pass as if all machines were suspended.

    Not possible while a clock is wrong, because the store would then trust that clock.
    """
    if any(node.skew_ns for node in world.nodes):
        raise NotPossible
    world.skip(hours)


@step(1, share=0.4, fits=in_cluster, node=NODES, disk=("empty", "old"))
def add_node(world, _rng, *, node, disk):
    """Start another node; `disk=old` reuses a decommissioned ingester's disk."""
    vacant = [each for each in world.nodes if not (each.is_member or each.is_reserved)]
    if not vacant:
        raise NotPossible
    chosen = vacant[node % len(vacant)]
    world.disturb()
    if disk == "empty":
        chosen.disk.erase()
    chosen.join()


@step(1, share=0.4, fits=in_cluster, node=NODES, by=("request", "signal"))
def remove_node(world, _rng, *, node, by):
    """Decommission an ingester; restart it and retry if that is interrupted."""
    chosen = world.member(node, "ingester")
    if not can_spare(world, chosen):
        raise NotPossible
    with chosen.reserved():
        world.disturb()
        chosen.is_member = False
        while not _leaves(chosen, by):
            world.reach("leaving interrupted")
            SCHEDULER.sleep(POLL_S)


def _leaves(node: Node, by: str) -> bool:
    node.run_until_ready()
    if by == "signal":
        response = node.server.request("POST", "/ingester/prepare_shutdown")
        node.end("stop")
        return response.is_ok and node.server.has_stopped_cleanly
    response = node.server.request("POST", "/ingester/shutdown")
    node.end("stop")
    return response.is_ok


@step(2, share=0.6, fits=in_cluster, factor=(1, 1, 2, 3, 3, 3, 5))
def set_factor(world, _rng, *, factor):
    """Restart all processes with another replication factor, one at a time."""
    zones = {world.zone_of(node) for node in world.members("ingester")}
    if factor == world.factor or factor > len(zones):
        raise NotPossible
    world.reach(f"factor {'raised' if factor > world.factor else 'lowered'}")
    world.factor = factor
    world.weakest_factor = min(world.weakest_factor, factor)
    while stale := [node for node in world.members() if node.factor != world.factor]:
        if stale[0].is_reserved or not stale[0].is_running:
            SCHEDULER.sleep(POLL_S)
            continue
        with stale[0].reserved():
            world.disturb()
            stale[0].end("stop")
        while stale[0].is_member and not stale[0].is_ready:
            SCHEDULER.sleep(POLL_S)


@step(3, share=0.6, fits=in_cluster, tenant=TENANTS, size=(-1, -1, 0, 1, 2, 4, 6))
def set_shard_size(world, _rng, *, tenant, size):
    """Change a tenant's shard size in the overrides; -1 is automatic.

    This is no fault, although each process notices the change at another time.
    """
    world.shard_sizes[tenant] = "auto" if size < 0 else size
    world.write_overrides()


def can_spare(world: World, node: Node) -> bool:
    """Return whether the ingesters other than `node` meet the replication factor."""
    others = (each for each in world.members("ingester") if each is not node)
    factor = max(world.factor, *(each.factor for each in world.members()))
    return len(set(map(world.zone_of, others))) >= factor
