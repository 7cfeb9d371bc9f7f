"""Steps that lose, unmount or restore disks, following the documented procedures."""

import os
import shutil
from dataclasses import dataclass, field
from pathlib import Path

from simulation.administration import POLL_S, can_spare
from simulation.model import Absence, DeleteRequest
from simulation.nodes import ENDINGS, Node
from simulation.platform.scheduler import SCHEDULER
from simulation.steps import NODES, NotPossible, in_cluster, step
from simulation.world import World

from loki_py.storage.backup import back_up

COPY_S_MAX = 0.05
"""The maximum time to copy one file of a backup."""


@dataclass
class DiskBackup:
    """The files of a backup, by path.

    Attributes:
        safe: each tenant's `TenantModel.safe` entries when the copy began.
        etcd_faults: the number of etcd faults before the copy began.
    """

    safe: dict[str, set]
    etcd_faults: int
    files: dict[Path, bytes] = field(default_factory=dict)


@step(1.5, node=NODES, how=ENDINGS, seconds=(0, 0, 20))
def lose_disk(world, _rng, *, node, how, seconds=0):
    """Take a node down, and restart it with an empty disk."""
    chosen = world.member(node, "ingester")
    with chosen.reserved():
        _take_down(world, chosen, how)
        chosen.disk.erase()
        if world.setup.store == "directory":
            _note_other_directory(world)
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
        _take_down(world, chosen, "kill")
        chosen.disk.erase()
        world.note_lost_disk(chosen)
        _forget(world, chosen)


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
        _take_down(world, chosen, how)
        if not folder.exists():
            return
        folder.rename(unmounted)
        chosen.disk.sync_all()
        absences = _note_missing_volume(world, chosen)
        chosen.start()
        world.last(seconds)
        _stop_cleanly(chosen)
        if volume == "blocks":
            shutil.copytree(folder, unmounted, dirs_exist_ok=True)
        shutil.rmtree(folder)
        unmounted.rename(folder)
        chosen.disk.sync_all()
        if world.setup.is_cluster:
            world.note_lost_disk(chosen)
        world.note_old_files()
        for tenant, absence in absences:
            tenant.forget(absence, has_destroyed=False)


def _note_missing_volume(world: World, node: Node) -> list:
    if world.setup.is_cluster:
        world.note_lost_disk(node)
        return []
    absences = []
    for tenant in world.tenants.values():
        unflushed = set(tenant.sent.values()) - world.flushed(tenant)
        absences.append((tenant, Absence(unflushed, since_s=SCHEDULER.now_s)))
        tenant.add(absences[-1][1])
    return absences


def _stop_cleanly(node: Node) -> None:
    while True:
        node.run_until_ready()
        node.end("stop")
        if node.server.has_stopped_cleanly and not any(node.data.glob("wal/*.wal")):
            return
        SCHEDULER.sleep(POLL_S)


@step(1.5, share=0.3, node=NODES)
def back_up_disk(world, rng, *, node):
    """Back up a data directory while the store runs, as `loki-py backup` does."""
    chosen = world.member(node, "ingester")
    safe = {name: set(each.safe) for name, each in world.tenants.items()}
    backup = DiskBackup(safe, _etcd_faults_of(world))
    sources = {part: chosen.data / part for part in _parts_of(world)}
    (target := world.folder / "backups" / chosen.name).mkdir(
        parents=True, exist_ok=True
    )
    with chosen.reserved():
        if not all(map(Path.is_dir, sources.values())):
            raise NotPossible
        back_up(
            sources, target, lambda _: SCHEDULER.sleep(rng.random() ** 4 * COPY_S_MAX)
        )
    for path in sorted(filter(Path.is_file, target.rglob("*"))):
        backup.files[chosen.data / path.relative_to(target)] = path.read_bytes()
    chosen.backup = backup


@step(1, share=1, follows="back_up_disk", node=NODES, how=ENDINGS)
def restore_disk(world, _rng, *, node, how):
    """Stop a node that has a backup, restore the backup, and restart the node."""
    backed_up = [each for each in world.members() if each.backup is not None]
    if not backed_up:
        raise NotPossible
    chosen = backed_up[node % len(backed_up)]
    with chosen.reserved():
        _take_down(world, chosen, how)
        is_recent = _serial_of(chosen) <= _serial_of(chosen, chosen.backup.files) + 1
        for part in _parts_of(world):
            shutil.rmtree(chosen.data / part, ignore_errors=True)
        for path, data in chosen.backup.files.items():
            path.parent.mkdir(parents=True, exist_ok=True)
            path.write_bytes(data)
            os.utime(path, ns=(SCHEDULER.true_ns(),) * 2)
        chosen.disk.sync_all()
        world.note_old_files()
        if not world.setup.is_cluster:
            _note_restored_process(world, chosen.backup)
            return
        world.note_lost_disk(chosen)
        # The cluster mistakes a restored backup for the original disk if the backup is
        # very recent or etcd had faults since. So tell the ring to forget the node; see
        # "Known limitations" in docs/operate/cluster-failures.md.
        if is_recent or _etcd_faults_of(world) > chosen.backup.etcd_faults:
            _forget(world, chosen)


def _note_restored_process(world: World, backup: DiskBackup) -> None:
    is_directory = world.setup.store == "directory"
    for name, tenant in world.tenants.items():
        with tenant.changing():
            tenant.safe &= backup.safe[name] | (
                set() if is_directory else world.flushed(tenant)
            )
    if is_directory:
        _note_other_directory(world)


def _etcd_faults_of(world: World) -> int:
    return sum(n for what, n in world.reached.items() if what.startswith("etcd: "))


def _serial_of(node: Node, files: dict[Path, bytes] | None = None) -> int:
    path = node.data / "wal" / "disk-id"
    on_disk = {path: path.read_bytes()} if path.exists() else {}
    return int((on_disk if files is None else files).get(path, b"0").split()[-1])


def _parts_of(world: World) -> tuple[str, ...]:
    return ("wal", "blocks", *["chunks"] * (world.setup.store == "directory"))


def _take_down(world: World, node: Node, how: str) -> None:
    """Shut down or kill the node's server, and also end its merge process."""
    world.disturb()
    node.end(how)
    node.end("stop")
    # Wait for running pushes, or the model would record them after the disk is lost.
    while world.pushes_count and not world.setup.is_cluster:
        SCHEDULER.sleep(0.01)


def _forget(world: World, node: Node) -> None:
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


def _note_other_directory(world: World) -> None:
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
