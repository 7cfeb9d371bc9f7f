"""Steps that run `loki-py backup`, and restore its copy as docs/operate/backup.md says.

The command is a process with a disk of its own, and can crash at any write to that.
"""

import os
import random
import shutil
from dataclasses import dataclass
from pathlib import Path

from simulation.lost_disks import forget_in_ring, note_other_directory, take_down
from simulation.nodes import ENDINGS, Node
from simulation.platform.scheduler import SCHEDULER, Process, Signal
from simulation.recovery import recover
from simulation.steps import NODES, NotPossible, Violation, step
from simulation.world import World

from loki_py.backup.command import back_up_store
from loki_py.errors import ConfigInvalid

COPY_S_MAX = 0.05
"""The maximum time to copy one file of a backup."""

CRASHES = ("no", "no", "no", "kill", "power")
CRASH_KINDS = ("", "", "rename", "rename", "unlink", "sync")

ACCIDENTS = ("disk", "power cut", "accident")
"""How the entries of `World.reached` begin that may make a store lose a file."""

HARMS = {
    "pack": "chunks/*/packs/*/*",
    "index": "chunks/*/index/*/*",
    "day": "chunks/*/packs/*",
    "block": "blocks/*.blocks",
    "segment": "wal/*.wal",
    "volume": "[bcw]*",
}


@dataclass
class Backup:
    """What is known about the last complete backup of a node.

    Attributes:
        safe: each tenant's `TenantModel.safe` entries when it began.
        etcd_faults, accidents: the number of these before it began.
    """

    safe: dict[str, set]
    etcd_faults: int
    accidents: int


@step(1.5, share=0.3, node=NODES, crash=CRASHES)
def back_up_disk(world, rng, *, node, crash="no"):
    """Back up a data directory while the store runs."""
    chosen = world.member(node, "ingester")
    safe = {name: set(each.safe) for name, each in world.tenants.items()}
    backup = Backup(safe, _count(world, "etcd: "), _count(world, ACCIDENTS))
    with chosen.reserved():
        losses = _run(world, rng, chosen, crash)
        known = chosen.backup.accidents if chosen.backup else 0
        if losses and _count(world, ACCIDENTS) == known:
            raise Violation(f"a backup fails without cause: {losses}")
        if isinstance(losses, ConfigInvalid):
            chosen.backup_disk.erase()
            chosen.backup = None
        if losses:
            losses = _run(world, rng, chosen, "no", accepts_losses=True)
    if isinstance(losses, list):
        chosen.backup = backup


@step(1, share=1, follows="back_up_disk", node=NODES, how=ENDINGS)
def restore_disk(world, _rng, *, node, how):
    """Stop a node that has a backup, restore the backup, and restart the node."""
    backed_up = [each for each in world.members() if each.backup is not None]
    if not backed_up:
        raise NotPossible
    chosen = backed_up[node % len(backed_up)]
    with chosen.reserved():
        take_down(world, chosen, how)
        _restore(world, chosen)


@step(
    1,
    share=1,
    follows="back_up_disk",
    fits=lambda setup: not setup.is_cluster,
    is_exclusive=True,
    how=ENDINGS,
    harm=tuple(HARMS),
    crash=CRASHES,
)
def back_up_damaged(world, rng, *, how, harm, crash):
    """Damage a store, back it up and restore it; no line of the backup may be lost."""
    [chosen] = world.members()
    if chosen.backup is None or not any(chosen.data.glob(HARMS[harm])):
        raise NotPossible
    recover(world, rng)
    with chosen.reserved():
        take_down(world, chosen, how)
        if not (paths := sorted(chosen.data.glob(HARMS[harm]))):
            return
        world.reach("accident: files are damaged")
        _harm(rng, rng.choice(paths))
        if _run(world, rng, chosen, crash):
            world.reach("backup reports a loss")
            world.has_vanished = True
        _restore(world, chosen)
    recover(world, rng)


def _harm(rng: random.Random, path: Path) -> None:
    """Empty a folder or a day; delete a file, cut it short, or change a byte."""
    if path.is_dir():
        for each in (path, Path(str(path).replace("/packs/", "/index/"))):
            shutil.rmtree(each, ignore_errors=True)
        path.mkdir()
    elif rng.random() < 0.4:
        path.unlink()
    elif data := bytearray(path.read_bytes()):
        at = rng.randrange(len(data))
        data[at] ^= 0xFF
        path.write_bytes(data[:at] if rng.random() < 0.5 else data)


def _run(
    world: World, rng: random.Random, node: Node, crash: str, **options: bool
) -> list[str] | ConfigInvalid | None:
    """Run the command; return its losses or its refusal, or None if it has crashed."""
    disk, ended, results = node.backup_disk, Signal(), []
    kind, writes = rng.choice(CRASH_KINDS), int(40 ** rng.random())

    def on_io(what: str) -> None:
        nonlocal writes
        writes -= crash != "no" and what.endswith(kind)
        if not writes:
            world.reach("backup interrupted")
            SCHEDULER.kill(process)
            SCHEDULER.block()

    def on_file(_: object) -> None:
        SCHEDULER.sleep(rng.random() ** 4 * COPY_S_MAX)

    def command() -> None:
        try:
            done = back_up_store(config, disk.root / "copy", on_file, **options)
            results.append(done.losses)
        except ConfigInvalid as error:
            results.append(error)
        ended.notify()

    config = world.config_of(node)
    process = Process(node.name, disk, on_io=on_io, on_death=[ended.notify])
    SCHEDULER.spawn(process, command)
    ended.wait_for(lambda: results or not process.is_alive)
    if crash == "power":
        disk.cut_power(rng.choice((0, 0.5, 0.9)))
    world.note(f"  backup of {node}: {results}")
    if "there is no folder" in str(results):
        return None
    return results[0] if results else None


def _restore(world: World, node: Node) -> None:
    copy, backup = node.backup_disk.root / "copy", node.backup
    is_recent = _serial_in(node.data) <= _serial_in(copy) + 1
    shutil.rmtree(node.data, ignore_errors=True)
    shutil.copytree(copy, node.data)
    for path in node.data.rglob("*"):
        os.utime(path, ns=(SCHEDULER.true_ns(),) * 2)
    node.disk.sync_all()
    world.note_old_files()
    if not world.setup.is_cluster:
        _note_restored_process(world, backup)
        return
    world.note_lost_disk(node)
    # The cluster mistakes a restored backup for the original disk if the backup is
    # very recent or etcd had faults since. So tell the ring to forget the node; see
    # "Known limitations" in docs/operate/cluster-failures.md.
    if is_recent or _count(world, "etcd: ") > backup.etcd_faults:
        forget_in_ring(world, node)


def _note_restored_process(world: World, backup: Backup) -> None:
    is_directory = world.setup.store == "directory"
    for name, tenant in world.tenants.items():
        with tenant.changing():
            tenant.safe &= backup.safe[name] | (
                set() if is_directory else world.flushed(tenant)
            )
    if is_directory:
        note_other_directory(world)


def _count(world: World, beginnings: str | tuple[str, ...]) -> int:
    return sum(n for what, n in world.reached.items() if what.startswith(beginnings))


def _serial_in(data: Path) -> int:
    ids = (path.read_bytes() for path in data.glob("*/disk-id"))
    return max((int(each.split()[-1]) for each in ids if each), default=0)
