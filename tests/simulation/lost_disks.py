"""Steps that lose or unmount disks, following the documented procedures."""

import shutil

from simulation.administration import POLL_S, can_spare
from simulation.model import Absence, DeleteRequest
from simulation.nodes import ENDINGS, Node
from simulation.operations import QUERY_RANGE, all_of, check_query, push
from simulation.platform.scheduler import SCHEDULER
from simulation.recovery import heal, recover
from simulation.steps import NODES, NotPossible, Violation, in_cluster, step
from simulation.world import ACCEPT_LOSS, World

from loki_py.base.system.durable_files import TEMPORARY_SUFFIX
from loki_py.datadir.volumes import Volumes
from loki_py.ingester.blocks.unflushed import unflushed_parts
from loki_py.ingester.service import TICK_SECONDS


@step(1.5, node=NODES, how=ENDINGS, seconds=(0, 0, 20))
def lose_disk(world, _rng, *, node, how, seconds=0):
    """Take a node down, and restart it with an empty disk."""
    chosen = world.member(node, "ingester")
    with chosen.reserved():
        take_down(world, chosen, how)
        chosen.disk.erase()
        world.reach("accident: a disk is lost")
        if world.setup.store == "directory":
            note_other_directory(world)
        world.note_lost_disk(chosen)
        world.last(seconds)


@step(0.5, share=0.3, fits=in_cluster, node=NODES)
def forget_node(world, _rng, *, node):
    """Lose a node and its disk permanently, and remove the node from the ring."""
    chosen = world.member(node, "ingester")
    if not can_spare(world, chosen):
        raise NotPossible
    with chosen.reserved():
        chosen.is_member = False
        take_down(world, chosen, "kill")
        chosen.disk.erase()
        world.reach("accident: a disk is lost")
        world.note_lost_disk(chosen)
        forget_in_ring(world, chosen)


@step(
    1.5,
    share=0.4,
    node=NODES,
    volume=("wal", "wal", "blocks"),
    how=ENDINGS,
    seconds=(2, 10, 30),
)
def mount_late(world, _rng, *, node, volume, how, seconds):
    """The node starts without one of its volumes; see docs/operate/one-process.md."""
    chosen = world.member(node, "ingester")
    folder, unmounted = chosen.data / volume, world.folder / f"{chosen}-volume"
    with chosen.reserved():
        take_down(world, chosen, how)
        if not folder.exists():
            return
        folder.rename(unmounted)
        world.reach("accident: a volume is missing")
        chosen.disk.sync_all()
        records = chosen.data.glob(f"volumes/{volume}-*")
        is_recorded = any(path.suffix != TEMPORARY_SUFFIX for path in records)
        absences = _note_missing_volume(world, chosen, is_recorded=is_recorded)
        chosen.start()
        world.last(seconds)
        if is_recorded and not world.setup.is_cluster:
            _check_reported(world, chosen)
        _stop_cleanly(chosen)
        if volume == "blocks":
            shutil.copytree(folder, unmounted, dirs_exist_ok=True)
        shutil.rmtree(folder)
        unmounted.rename(folder)
        if chosen.disk.has_failed:  # it may have kept the record of the empty folder
            for record in Volumes(world.config_of(chosen)).missing():
                record.path.unlink()
        chosen.disk.sync_all()
        if world.setup.is_cluster:
            world.note_lost_disk(chosen)
        world.note_old_files()
        for tenant, absence in absences:
            tenant.forget(absence, has_destroyed=False)


@step(
    0.7,
    share=0.3,
    is_exclusive=True,
    node=NODES,
    flushed=(0, 1),
    harm=("cut", "byte", "delete"),
)
def damage_block_file(world, rng, *, node, flushed, harm):
    """Damage a block file; that is a loss only if no pack or replica has its lines."""
    recover(world, rng)
    chosen = world.serving(node, "ingester")
    with chosen.reserved():
        take_down(world, chosen, "stop")
        unflushed = {path for _, path in unflushed_parts(chosen.data / "blocks")}
        files = sorted(chosen.data.glob("blocks/*.blocks"))
        if not (paths := [p for p in files if (p in unflushed) != bool(flushed)]):
            return
        data = bytearray((path := rng.choice(paths)).read_bytes())
        data[len(data) // 3] ^= 0xFF
        path.write_bytes(data[:-9] if harm == "cut" else data)
        if harm == "delete":
            path.unlink()
        chosen.disk.sync_all()
        world.reach("accident: a block file is damaged")
        if not flushed:
            _note_damage(world)
    heal(world)
    for tenant in world.tenants.values():
        world.disturb()  # a query may fail until the file is flushed
        check_query(world, world.serving(node, "querier"), tenant, all_of(world))
    world.request(chosen, "POST", "/flush")
    SCHEDULER.sleep(POLL_S)
    recover(world, rng)
    for path in chosen.data.glob("blocks/*.damaged*"):
        path.unlink()
    chosen.disk.sync_all()


@step(0.5, share=0.3, is_exclusive=True, node=NODES, harm=("delete", "empty", "cut"))
def lose_segment(world, rng, *, node, harm):
    """Lose a WAL segment after a crash; that is a loss unless replicas have it."""
    recover(world, rng)
    chosen = world.serving(node, "ingester")
    push(world, rng, node=chosen.number, tenant="small", lines=3)
    SCHEDULER.sleep(2 * TICK_SECONDS)  # the segment's length is recorded
    with chosen.reserved():
        take_down(world, chosen, "kill")
        if not (paths := sorted(chosen.data.glob("wal/*.wal"))):
            return
        data = (path := paths[-1]).read_bytes()
        path.write_bytes(data[: len(data) // 2] if harm == "cut" else b"")
        if harm == "delete":
            path.unlink()
        chosen.disk.sync_all()
        world.reach("accident: a segment is lost")
        _note_damage(world)
    heal(world)
    for tenant in world.tenants.values():
        world.disturb()
        check_query(world, world.serving(node, "querier"), tenant, all_of(world))
    recover(world, rng)
    shutil.rmtree(chosen.data / "wal/quarantine", ignore_errors=True)
    chosen.disk.sync_all()


def _note_damage(world: World) -> None:
    if world.setup.is_cluster and world.factor > 1:
        return
    world.has_vanished = True
    for tenant in world.tenants.values():
        with tenant.changing():
            tenant.unflushed_at_loss |= set(tenant.sent.values()) - world.flushed(
                tenant
            )
            tenant.at_risk |= tenant.unflushed_at_loss


def _note_missing_volume(world: World, node: Node, *, is_recorded: bool) -> list:
    if world.setup.is_cluster:
        world.note_lost_disk(node)
        return []
    absences, world.lost_s = [], SCHEDULER.now_s
    for tenant in world.tenants.values():
        unflushed = set(tenant.sent.values()) - world.flushed(tenant)
        tenant.at_risk |= unflushed
        if not is_recorded:
            absences.append((tenant, Absence(unflushed, since_s=SCHEDULER.now_s)))
            tenant.add(absences[-1][1])
    return absences


def _check_reported(world: World, node: Node) -> None:
    node.run_until_ready()
    response = node.server.request(
        "GET", QUERY_RANGE, "small", **all_of(world).params()
    )
    if response.is_ok:
        raise Violation("a missing volume is not reported")
    world.reached["missing volume reported"] += ACCEPT_LOSS in response.body


def _stop_cleanly(node: Node) -> None:
    while True:
        node.run_until_ready()
        node.end("stop")
        if node.server.has_stopped_cleanly and not any(node.data.glob("wal/*.wal")):
            return
        SCHEDULER.sleep(POLL_S)


def take_down(world: World, node: Node, how: str) -> None:
    """Shut down or kill the node's server, and also end its merge process."""
    world.disturb()
    node.end(how)
    node.end("stop")
    # Wait for running pushes, or the model would record them after the disk is lost.
    while world.pushes_count and not world.setup.is_cluster:
        SCHEDULER.sleep(0.01)


def forget_in_ring(world: World, node: Node) -> None:
    """Ask the ring to forget the node, and retry until that succeeds."""
    while True:
        others = [each for each in world.members() if each.is_ready]
        if others:
            server = SCHEDULER.rng.choice(others).server
            response = server.request("POST", "/ring", forget=node.instance_id)
            world.note(f"  forget {node}: {response}")
            if response.is_ok or not world.etcd.holds(node.instance_id):
                return
        elif world.members() == [node]:
            return
        SCHEDULER.sleep(POLL_S)


def note_other_directory(world: World) -> None:
    """Update the model after the object store directory was lost or replaced.

    That directory also holds the delete requests, so their state is now unknown.
    """
    world.foreign.intersection_update(world.objects.list(""))
    for tenant in world.tenants.values():
        with tenant.changing():
            tenant.rules += tenant.lifted
            tenant.lifted = []
            for request in tenant.rules_of(DeleteRequest):
                request.is_certain, request.is_in_doubt = False, True
                request.destroys = True
