"""Steps that back up, restore or damage the object store.

Backup, restore and repair follow the documented procedures.
"""

from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import replace
from pathlib import Path

from simulation.administration import compact, flush
from simulation.buckets import BucketReader
from simulation.deletions import cancel_request
from simulation.model import Absence, DeleteRequest, Retention, SizeLimit
from simulation.operations import all_of, check_query, push
from simulation.platform.scheduler import SCHEDULER
from simulation.recovery import (
    accept_losses,
    heal,
    recover,
    run_compactors,
    wait_for_index,
)
from simulation.steps import NODES, TENANTS, NotPossible, Violation, step, with_bucket
from simulation.world import World

from loki_py.compaction.catalog import written_ns_of
from loki_py.ingester.blocks.flush_records import FlushRecord, decode_record
from loki_py.ingester.flush.hot_tier import UNSEEN_NS_MAX

DELAY_ROUNDS_MAX = 5
MARGIN_NS = 10 * 10**9

CHAINED_MERGES = (0, 3, 3)
"""Merges in a row before a pack is lost. Random steps rarely make one keep a pack."""

HOT_BYTES_MIN = 10**6
"""With a smaller hot tier, a single process may drop a flush at once."""

FOREIGN_KEYS = (
    "notes.txt",
    "other/packs/readme",
    "{tenant}/packs/2025-06-10/export.parquet",
    "{tenant}/index/2025-06-10/_SUCCESS",
    "{tenant}/packs/copy/1.parquet",
)


@step(3, share=0.3)
def back_up_objects(world, _rng):
    """Add the packs and index files to an incremental backup."""
    for key in world.objects.list(""):
        is_data = "/packs/" in key or "/index/" in key
        if is_data and key not in world.reader.ignored:
            world.backup.put(key, world.objects.get(key))


@step(
    0.7,
    share=1,
    follows="back_up_objects",
    is_exclusive=True,
    tenant=("large", *TENANTS),
)
def restore_objects(world, rng, *, tenant):
    """Restore a tenant's objects as in docs/operate/backup.md."""
    model, keys = world.tenants[tenant], list(world.backup.list(f"{tenant}/"))
    if not keys:
        raise NotPossible
    recover(world, rng)
    for request in model.active(DeleteRequest):
        cancel_request(world, world.serving(0, "querier"), model, request, force="true")
    for rule in (*model.active(Retention), *model.active(SizeLimit)):
        model.end(rule, SCHEDULER.now_s)
    world.write_overrides()
    recover(world, rng)
    _compact_until_deleted(world, tenant)
    for key in sorted(keys, key=lambda key: "/index/" in key):
        _put(world, key, world.backup.get(key))
    world.note_old_files()
    model.add(absence := Absence(set(model.sent.values()), since_s=SCHEDULER.now_s))
    run_compactors(world)
    wait_for_index(world)
    contents = BucketReader(world.backup).contents(tenant)
    indexed = set().union(*(file.packs for file in contents.index.values()))
    restored = model.entries_of(contents.rows(indexed))
    world.reached["lines restored"] += len(restored - model.safe)
    model.safe |= restored
    model.forget(absence, has_destroyed=False)
    recover(world, rng)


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
    """Delete an index file; that is no loss, and its packs are indexed again."""
    model = world.tenants[tenant]
    recover(world, rng)
    run_compactors(world)
    if not (live := world.reader.contents(tenant).live_index()):
        raise NotPossible
    with _vanishing(world, model, [rng.choice(live)]):
        check_query(world, world.serving(0, "querier"), model, all_of(world))
    recover(world, rng)


@step(
    1,
    share=0.3,
    is_exclusive=True,
    tenant=("large", *TENANTS),
    what=("pack", "both", "both", "all"),
    then=("restore", "accept"),
    restart=(0, 1),
)
def lose_packs(world, rng, *, tenant, what, then, restart):
    """Delete packs, maybe with index files; each result is then exact, or fails."""
    model = world.tenants[tenant]
    recover(world, rng)
    for _ in range(2):  # a round may cause flushes, which only the next one records
        run_compactors(world)
    contents = world.reader.contents(tenant)
    if _is_compacting(world) or not contents.live_packs():
        raise NotPossible
    packs = {rng.choice(sorted(contents.live_packs()))}
    packs = set(contents.packs) if what == "all" else packs
    index = [key for key, file in contents.index.items() if file.packs & packs]
    keys = [*sorted(packs), *sorted(index if what != "pack" else ())]
    saved = {key: world.objects.get(key) for key in keys}
    world.has_vanished = True
    with model.changing():
        model.at_risk |= model.entries_of(contents.rows(packs))
    with _vanishing(world, model, keys, restart=restart):
        check_query(world, world.serving(0, "querier"), model, all_of(world))
    for node in world.members("querier"):
        check_query(world, node, model, all_of(world))
    if then == "restore":
        for key, data in saved.items():
            _put(world, key, data)
        run_compactors(world, may_set_aside=True)
        wait_for_index(world)
        world.has_vanished = False
        world.reach("vanished packs restored")
    else:
        model.unflushed_at_loss = set(model.at_risk)
        accept_losses(world)
    recover(world, rng)


@step(0.7, share=1, follows="delete", is_exclusive=True, tenant=TENANTS, restart=(0, 1))
def lose_delete_object(world, rng, *, tenant, restart):
    """Delete a request or one of its markers; no line may come back, or be hidden."""
    model = world.tenants[tenant]
    if not any(world.objects.list(f"{tenant}/deletes/")):
        raise NotPossible
    recover(world, rng)
    run_compactors(world)
    key = rng.choice(sorted(world.objects.list(f"{tenant}/deletes/")))
    data, world.has_vanished = world.objects.get(key), key.endswith(".request")
    with _vanishing(world, model, [key], restart=restart):
        if world.setup.store == "directory":
            check_query(world, world.serving(0, "querier"), model, all_of(world))
    for node in world.members("querier"):
        check_query(world, node, model, all_of(world))
    _put(world, key, data)
    run_compactors(world)
    wait_for_index(world)
    world.has_vanished = False
    recover(world, rng)


@contextmanager
def _vanishing(world: World, model, keys, *, restart: int = 0) -> Iterator[None]:
    """Delete objects; in a bucket, that is unknown until a round after the block."""
    absence = Absence(set(model.sent.values()), since_s=SCHEDULER.now_s)
    model.add(
        absence if world.setup.store == "bucket" else replace(absence, entries=set())
    )
    absence = model.rules[-1]
    world.disturb()
    world.note_old_files()
    for key in keys:
        world.objects.delete(key)
    world.nodes[0].disk.sync_all()
    world.reach("accident: an object is lost")
    for node in world.members() if restart else ():
        with node.reserved():
            node.end("stop")
    heal(world)
    world.disturb()
    yield
    run_compactors(world, may_set_aside=True)
    wait_for_index(world)
    model.forget(absence, has_destroyed=False)


def _index_strays(world: World) -> None:
    """Let the compactors index the packs that have no index file."""
    for _ in range(2):
        world.skip(3)
        heal(world)
        run_compactors(world)


@step(0.7, share=0.3, is_exclusive=True, tenant=("large", *TENANTS))
def lose_merged_pack(world, rng, *, tenant):
    """Delete a pack while its merge can be undone; `compact` must bring all back."""
    recover(world, rng)
    for _ in range(rng.choice(CHAINED_MERGES)):
        push(world, rng, node=rng.choice(NODES), tenant=tenant, lines=3)
        flush(world, rng, node=0, everywhere=1)
        compact(world, rng, node=0, closed="true")
    if _is_compacting(world) or not (packs := _merged_packs(world, tenant)):
        raise NotPossible  # a running round may have verified the pack already
    index = world.reader.contents(tenant).index.values()
    kept = [key for key in packs if sum(key in file.packs for file in index) > 1]
    world.reached["kept pack lost"] += bool(kept)
    world.disturb()
    world.note_old_files()
    world.objects.delete(lost := rng.choice(kept or packs))
    world.reach("accident: an object is lost")
    run_compactors(world, may_set_aside=True)
    if lost in world.reader.contents(tenant).live_packs():
        raise Violation(f"a lost pack is not replaced by its sources: {lost}")
    wait_for_index(world)
    recover(world, rng)


@step(
    0.5,
    share=0.3,
    fits=with_bucket,
    is_exclusive=True,
    node=NODES,
    what=("packs", "index", "all"),
    then=("flush", "kill", "power"),
)
def lose_flush(world, rng, *, node, what, then):
    """Delete the objects of a flush that is still hot; it must be uploaded again."""
    may_leave = world.config.ingester.hot_tier_bytes_max < HOT_BYTES_MIN
    if may_leave and not world.setup.is_cluster:
        raise NotPossible
    recover(world, rng)
    chosen, before = world.serving(node, "ingester"), set(world.objects.list(""))
    world.request(chosen, "POST", "/flush")
    folder = Path(world.config_of(chosen).block_directory)
    records = [decode_record(p.read_bytes()) for p in sorted(folder.glob("*.flushed"))]
    if _is_compacting(world):
        raise NotPossible
    new = [r for r in records if before.isdisjoint(r.keys) and _may_lose(world, r)]
    if not new:
        raise NotPossible
    record = rng.choice(new)
    model = world.tenants[record.tenant]
    lost = model.entries_of(world.reader.contents(record.tenant).rows(record.packs))
    world.disturb()
    world.note_old_files()
    for key in record.keys:
        if what in {"all", key.split("/")[1]}:
            world.objects.delete(key)
    world.has_vanished = True  # until the flush is uploaded again
    # Other members cannot know of the loss while this one is down.
    model.add(absence := Absence(lost, since_s=SCHEDULER.now_s))
    if then != "flush":
        with chosen.reserved():
            chosen.end(then)
    heal(world)
    SCHEDULER.sleep(UNSEEN_NS_MAX / 1e9)
    check_query(world, world.serving(chosen.number, "querier"), model, all_of(world))
    world.request(chosen, "POST", "/flush")
    if may_leave and what == "index":
        _index_strays(world)  # a flush that leaves the hot tier needs only its packs
    run_compactors(world)
    wait_for_index(world)
    world.has_vanished = False
    model.forget(absence, has_destroyed=False)
    recover(world, rng)


def _may_lose(world: World, record: FlushRecord) -> bool:
    """Whether no merge has the flush, and no rule keeps lines from coming back."""
    model = world.tenants.get(record.tenant)
    if (
        not (model and record.packs)
        or model.active(Retention)
        or model.active(SizeLimit)
    ):
        return False
    return record.index_key in world.reader.contents(record.tenant).live_index()


def _is_compacting(world: World) -> bool:
    responses = (n.server.request("GET", "/status") for n in world.members("compactor"))
    members = (m for each in responses if each.is_ok for m in each.json()["members"])
    return any(
        each["compactor"] and each["compactor"]["is_running"] for each in members
    )


def _merged_packs(world: World, tenant: str) -> list[str]:
    """Return the live packs of merges that are not about to be finished."""
    contents = world.reader.contents(tenant)
    since_ns = world.clocks_ns()[1] - world.config.compactor.grace_ns + MARGIN_NS
    recent = (key for key in contents.index if written_ns_of(key) > since_ns)
    written = set().union(*map(contents.written_by, recent))
    return sorted(written & contents.live_packs())


@step(0.5, share=0.2, tenant=TENANTS)
def put_foreign_object(world, rng, *, tenant):
    """Put an unrelated object into the bucket; the store must not delete it."""
    key = rng.choice(FOREIGN_KEYS).format(tenant=tenant)
    world.reader.ignored.add(key)
    world.foreign.add(key)
    _put(world, key, b"not written by the store")


def _put(world: World, key: str, data: bytes) -> None:
    if world.setup.store == "bucket":
        world.objects.put(key, data)
        return
    path = world.nodes[0].data / "chunks" / key
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_bytes(data)
    world.nodes[0].disk.sync_all()
