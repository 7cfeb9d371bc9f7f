"""Lost files, backups and restores, each handled as the documentation says."""

import contextlib
import shutil
from dataclasses import dataclass, field
from pathlib import Path

from simulation.administration import POLL_S, can_spare
from simulation.buckets import BucketReader
from simulation.deletions import cancel_request
from simulation.model import Absence, DeleteRequest, Retention, SizeLimit
from simulation.nodes import ENDINGS, Node
from simulation.platform.scheduler import SCHEDULER
from simulation.recovery import heal, recover, run_compactors, wait_for_index
from simulation.steps import NODES, TENANTS, NotPossible, in_cluster, step
from simulation.world import Violation, World

COPY_S_MAX = 0.05
"""For one file of a backup."""

DELAY_ROUNDS_MAX = 5

FOREIGN_KEYS = (
    "notes.txt",
    "other/packs/readme",
    "{tenant}/packs/2025-06-10/export.parquet",
    "{tenant}/index/2025-06-10/_SUCCESS",
    "{tenant}/packs/copy/1.parquet",
)


@dataclass
class DiskBackup:
    """The files by their paths, and by tenant what was safe when the copy began."""

    safe: dict[str, set]
    files: dict[Path, bytes] = field(default_factory=dict)


@step(1, share=0.4, node=NODES, how=ENDINGS, seconds=(0, 0, 20))
def lose_disk(world, _rng, *, node, how, seconds=0):
    """The node returns with an empty disk."""
    chosen = world.member(node, "ingester")
    with chosen.reserved():
        _take_down(world, chosen, how)
        chosen.disk.erase()
        if world.setup.store == "directory":
            _doubt_requests(world)
            world.reader.foreign.clear()
        world.note_lost_disk()
        world.last(seconds)


@step(0.5, share=0.3, fits=in_cluster, node=NODES)
def forget_node(world, _rng, *, node):
    """The node is gone for good, with its disk."""
    chosen = world.member(node, "ingester")
    if not can_spare(world, chosen):
        raise NotPossible
    with chosen.reserved():
        chosen.is_member = False
        _take_down(world, chosen, "kill")
        chosen.disk.erase()
        world.note_lost_disk()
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
    """The node starts without one of its volumes; see docs/one-process.md."""
    chosen = world.member(node, "ingester")
    folder, unmounted = chosen.data / volume, world.folder / f"{chosen}-volume"
    with chosen.reserved():
        _take_down(world, chosen, how)
        if not folder.exists():
            return
        folder.rename(unmounted)
        chosen.disk.sync_all()
        absences = _note_missing_volume(world)
        chosen.start()
        world.last(seconds)
        _stop_cleanly(chosen)
        if volume == "blocks":
            shutil.copytree(folder, unmounted, dirs_exist_ok=True)
        shutil.rmtree(folder)
        unmounted.rename(folder)
        chosen.disk.sync_all()
        if world.setup.is_cluster:
            world.note_lost_disk()
        world.has_old_files = True
        for tenant, absence in absences:
            tenant.forget(absence, has_destroyed=False)


def _note_missing_volume(world: World) -> list:
    if world.setup.is_cluster:
        world.note_lost_disk()
        return []
    absences = []
    for tenant in world.tenants.values():
        unflushed = set(tenant.sent.values()) - world.flushed(tenant)
        absences.append((tenant, Absence(unflushed, since_s=SCHEDULER.now_s)))
        tenant.add(absences[-1][1])
    return absences


def _stop_cleanly(node: Node) -> None:
    while True:
        if not node.is_running:
            node.start()
        while node.is_running and not node.is_ready:
            SCHEDULER.sleep(POLL_S)
        node.end("stop")
        if node.server.has_stopped_cleanly and not any(node.data.glob("wal/*.wal")):
            return
        SCHEDULER.sleep(POLL_S)


@step(1.5, share=0.3, node=NODES)
def back_up_disk(world, rng, *, node):
    """Copy the parts of a data directory in order, while the store runs."""
    chosen = world.member(node, "ingester")
    backup = DiskBackup({name: set(each.safe) for name, each in world.tenants.items()})
    with chosen.reserved():
        for part in _parts_of(world):
            for path in sorted((chosen.data / part).rglob("*")):
                SCHEDULER.sleep(rng.random() ** 4 * COPY_S_MAX)
                with contextlib.suppress(FileNotFoundError, IsADirectoryError):
                    backup.files[path] = path.read_bytes()
    chosen.backup = backup


@step(1, share=1, follows="back_up_disk", node=NODES, how=ENDINGS)
def restore_disk(world, _rng, *, node, how):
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
        chosen.disk.sync_all()
        world.has_old_files = True
        if not world.setup.is_cluster:
            _note_restored_process(world, chosen.backup)
            return
        world.note_lost_disk()
        if is_recent:  # docs/operations.md, "Known limitations"
            _forget(world, chosen)


def _note_restored_process(world: World, backup: DiskBackup) -> None:
    is_directory = world.setup.store == "directory"
    for name, tenant in world.tenants.items():
        with tenant.changing():
            tenant.safe &= backup.safe[name] | (
                set() if is_directory else world.flushed(tenant)
            )
    if is_directory:
        _doubt_requests(world)
        world.reader.foreign.clear()


def _serial_of(node: Node, files: dict[Path, bytes] | None = None) -> int:
    path = node.data / "wal" / "disk-id"
    on_disk = {path: path.read_bytes()} if path.exists() else {}
    return int((on_disk if files is None else files).get(path, b"0").split()[-1])


@step(3, share=0.3)
def back_up_objects(world, _rng):
    """Add the packs and index files to an incremental backup."""
    for key in world.objects.list(""):
        is_data = "/packs/" in key or "/index/" in key
        if is_data and key not in world.reader.foreign:
            world.backup.put(key, world.objects.get(key))


@step(
    0.7,
    share=1,
    follows="back_up_objects",
    is_exclusive=True,
    tenant=("large", *TENANTS),
)
def restore_objects(world, _rng, *, tenant):
    """Follow docs/compaction.md, "Restore from a backup"."""
    model, keys = world.tenants[tenant], list(world.backup.list(f"{tenant}/"))
    if not keys:
        raise NotPossible
    recover(world)
    for request in model.in_force(DeleteRequest):
        cancel_request(world, world.serving(0, "querier"), model, request, force="true")
    for rule in (*model.in_force(Retention), *model.in_force(SizeLimit)):
        model.end(rule)
    world.write_overrides()
    recover(world)
    _compact_until_deleted(world, tenant)
    for key in sorted(keys, key=lambda key: "/index/" in key):
        _put(world, key, world.backup.get(key))
    world.has_old_files = True
    model.add(absence := Absence(set(model.sent.values()), since_s=SCHEDULER.now_s))
    run_compactors(world)
    wait_for_index(world)
    contents = BucketReader(world.backup).contents(tenant)
    indexed = set().union(*(file.packs for file in contents.index.values()))
    restored = model.entries_of(contents.rows(indexed))
    world.reached["lines restored"] += len(restored - model.safe)
    model.safe |= restored
    model.forget(absence, has_destroyed=False)
    recover(world)


def _compact_until_deleted(world: World, tenant: str) -> None:
    for _ in range(DELAY_ROUNDS_MAX):
        run_compactors(world)
        waiting = [
            each
            for node in world.members("compactor")
            for each in world.request(node, "POST", "/compactor/plan").json()["objects"]
            if each["reason"] == "delete_request" and each["key"].startswith(tenant)
        ]
        if not waiting:
            return
        world.skip(3)
        heal(world)
    raise Violation(f"the housekeeping does not finish: {waiting[0]}")


@step(0.4, share=0.3, is_exclusive=True, tenant=TENANTS)
def lose_index_file(world, rng, *, tenant):
    """Its packs must outlive the delete delay, and be indexed again."""
    model = world.tenants[tenant]
    if not world.reader.contents(tenant).index:
        raise NotPossible
    recover(world)
    model.add(absence := Absence(set(model.sent.values()), since_s=SCHEDULER.now_s))
    world.disturb()
    world.has_old_files = True
    for key in rng.sample(
        live := world.reader.contents(tenant).live_index(), bool(live)
    ):
        world.objects.delete(key)
    for _ in range(2):
        world.skip(3)
        heal(world)
        run_compactors(world)
    wait_for_index(world)
    model.forget(absence, has_destroyed=False)
    recover(world)


@step(0.5, share=0.2, tenant=TENANTS)
def put_foreign_object(world, rng, *, tenant):
    key = rng.choice(FOREIGN_KEYS).format(tenant=tenant)
    world.reader.foreign[key] = b"not written by the store"
    _put(world, key, world.reader.foreign[key])


def _put(world: World, key: str, data: bytes) -> None:
    if world.setup.store == "bucket":
        world.objects.put(key, data)
        return
    path = world.nodes[0].data / "chunks" / key
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_bytes(data)
    world.nodes[0].disk.sync_all()


def _parts_of(world: World) -> tuple[str, ...]:
    return ("wal", "blocks", *["chunks"] * (world.setup.store == "directory"))


def _take_down(world: World, node: Node, how: str) -> None:
    """End the server, and its merge process too."""
    world.disturb()
    node.end(how)
    node.end("stop")


def _forget(world: World, node: Node) -> None:
    """Repeat the request until a node confirms it."""
    while True:
        others = [each for each in world.members() if each.is_ready]
        if others:
            server = SCHEDULER.rng.choice(others).server
            response = server.request("POST", "/ring", forget=node.name)
            world.note(f"  forget {node}: {response}")
            if response.is_ok or not world.etcd.holds(node.name):
                return
        elif world.members() == [node]:
            return
        SCHEDULER.sleep(POLL_S)


def _doubt_requests(world: World) -> None:
    """The delete requests are in the directory that was lost or replaced."""
    for tenant in world.tenants.values():
        with tenant.changing():
            tenant.rules += tenant.lifted
            tenant.lifted = []
            for request in tenant.rules_of(DeleteRequest):
                request.is_certain, request.is_in_doubt = False, True
                request.destroys = True
