"""An operator's mistakes. Responses must stay complete, fail or warn."""

import contextlib

from fakes.memory_store import MemoryStore
from simulation.administration import compact
from simulation.deletions import wait_for_overrides
from simulation.faults import restart_all
from simulation.nodes import ENDINGS, Node
from simulation.operations import QUERY_RANGE, all_of, check_query, push, use_all_nodes
from simulation.platform.scheduler import SCHEDULER
from simulation.recovery import heal, recover, run_compactors
from simulation.steps import NODES, TENANTS, NotPossible, Violation, in_cluster, step
from simulation.world import World

from loki_py.datadir.store_record import read_record
from loki_py.holders.own import REFRESH_NS
from loki_py.ring.mirror import GRACE_HEARTBEATS

BUCKET = "common.storage.s3.bucketnames"
NOTICE_S = 15
"""The time in which a healthy cluster must report a mistake, once it has stopped
waiting for the heartbeats of killed processes."""

ALONE = {
    "target": "write,read",
    "common.ring.kvstore.store": "inmemory",
    "common.replication_factor": 1,
    "server.grpc_listen_port": 0,
}


@step(1, share=0.4, node=NODES, how=ENDINGS, seconds=(8, 40, 150))
def use_other_bucket(world, _rng, *, node, how, seconds):
    """Run a node with an empty bucket for a while."""
    chosen = world.member(node)
    if not (world.setup.is_cluster or _knows_its_bucket(world, chosen)):
        raise NotPossible
    world.buckets.setdefault("other", MemoryStore())
    with _misconfigured(world, chosen, how, {BUCKET: "other"}):
        world.last(seconds)


@step(
    0.5,
    share=0.4,
    fits=in_cluster,
    is_exclusive=True,
    node=NODES,
    how=ENDINGS,
    wrong=("store", "address", "setting"),
)
def misconfigure(world, rng, *, node, how, wrong):
    """Give a node a copy of the bucket, a wrong address or setting; check /ring."""
    heal(world)
    chosen = world.member(node, "ingester" if wrong == "address" else "")
    if wrong == "store" and world.members("ingester") == [chosen]:
        raise NotPossible  # that is how a cluster moves to a copy
    if not (others := [each for each in world.members() if each is not chosen]):
        raise NotPossible
    world.buckets["copy"] = copy = MemoryStore()
    for key in world.objects.list(""):
        copy.put(key, world.objects.get(key))
    mistakes = {
        "store": {BUCKET: "copy"},
        "address": {"common.instance_addr": "10.0.9.9"},
        "setting": {"auth_enabled": "false", "tenants_enabled": "true"},
    }
    with _misconfigured(world, chosen, how, mistakes[wrong]):
        period_s = world.config.common.ring.heartbeat_period_ns / 1e9
        SCHEDULER.sleep(GRACE_HEARTBEATS * period_s + NOTICE_S)
        if wrong == "setting":
            _check_all_warn(world)
        else:
            use_all_nodes(world, rng)
        ring = rng.choice(others).server.request("GET", "/ring").json()
        found = [each["kind"] for each in ring["cluster"]["misconfigurations"]]
        if found != [wrong] or chosen.is_ready != (wrong == "setting"):
            raise Violation(f"a mistake is not reported: {found}; {chosen.server}")
    heal(world)
    SCHEDULER.sleep(2)  # warnings end a second after the problem


@step(1, share=0.4, fits=in_cluster, node=NODES, how=ENDINGS, seconds=(0, 0, 20))
def rename_node(world, rng, *, node, how, seconds=0):
    """Restart a node on its own disk, under a new instance id."""
    chosen = world.member(node)
    # Until the ring knows its disk, the former name would have to be forgotten.
    if (
        not chosen.is_ready
        or chosen.name in world.lost_disks
        or not chosen.disk.is_sound
    ):
        raise NotPossible
    with chosen.reserved():
        world.disturb()
        chosen.end(how)
        chosen.instance_id = f"{chosen.name}-{rng.getrandbits(16):04x}"
        world.last(seconds)
        chosen.run_until_ready()


@step(0.4, share=0.4, fits=in_cluster, is_exclusive=True, node=NODES, how=ENDINGS)
def run_alone(world, rng, *, node, how):
    """Stop the cluster, push to one ingester as a single process, and start again."""
    heal(world)
    chosen = world.member(node, "ingester")
    with _all_down(world, how):
        chosen.mistakes, world.weakest_factor = ALONE, 1
        chosen.run_until_ready()
        push(world, rng, node=chosen.number, tenant="small", lines=3)
        chosen.end(how)
        chosen.mistakes = {}
        chosen.run_until_ready()  # before that, the others cannot know
        _start_in_turn(world, rng)


@step(0.4, share=0.4, fits=in_cluster, is_exclusive=True, node=NODES, how=ENDINGS)
def empty_etcd(world, rng, *, node, how):
    """One node misses a push; then all restart in turn, with an empty etcd."""
    recover(world, rng)
    SCHEDULER.sleep(REFRESH_NS / 1e9 + 2)  # a disk that has failed stores its history
    with (first := world.member(node, "ingester")).reserved():
        world.disturb()
        first.end(how)
        use_all_nodes(world, rng)
        with _all_down(world, how):
            SCHEDULER.sleep(1)
            world.etcd.wipe()
            world.weakest_factor = 1
            # Older histories would bring back holders that must then be forgotten.
            for each in world.nodes:
                each.backup = None
                if not each.is_member:
                    each.disk.erase()
            _start_in_turn(world, rng)
            SCHEDULER.sleep(2)


@step(0.5, share=0.3, is_exclusive=True, tenant=TENANTS, how=("reload", *ENDINGS))
def mistype_retention(world, rng, *, tenant, how):
    """Set a tenant's retention to minutes for a while; that must change no result."""
    heal(world)
    wait_for_overrides(world)
    run_compactors(world)
    world.mistyped = tenant
    world.write_overrides()
    wait_for_overrides(world)
    if how != "reload":
        restart_all(world, rng, how=how)
        heal(world)
    compact(world, rng, node=0, closed="true")
    SCHEDULER.sleep(world.config.compactor.grace_ns / 1e9)
    compact(world, rng, node=0, closed="true")
    node = world.serving(rng.choice(NODES), "querier")
    check_query(world, node, world.tenants[tenant], all_of(world))
    world.mistyped = ""
    world.write_overrides()
    wait_for_overrides(world)


def _knows_its_bucket(world: World, node: Node) -> bool:
    has_record = read_record(world.config_of(node)) is not None
    return world.setup.store == "bucket" and node.is_ready and has_record


@contextlib.contextmanager
def _misconfigured(world: World, node: Node, how: str, mistakes: dict):
    with node.reserved():
        world.disturb()
        node.end(how)
        node.mistakes = mistakes
        node.start()
        yield
        node.end(how)
        node.mistakes = {}


@contextlib.contextmanager
def _all_down(world: World, how: str):
    world.disturb()
    with contextlib.ExitStack() as stack:
        for node in world.members():
            if not node.is_reserved:
                stack.enter_context(node.reserved())
                node.end(how)
        yield


def _start_in_turn(world: World, rng) -> None:
    for node in rng.sample(nodes := world.members(), len(nodes)):
        node.run_until_ready()
        use_all_nodes(world, rng)


def _check_all_warn(world: World) -> None:
    for node in world.members("querier"):
        params = all_of(world).params()
        response = node.server.request("GET", QUERY_RANGE, "tiny", **params)
        if response.is_ok and "auth_enabled" not in str(
            response.json().get("warnings")
        ):
            raise Violation(f"a mistake is not reported: {node} does not warn")
