"""The final check of a run: the store must finish its background work unaided."""

import random
from collections import Counter
from pathlib import Path

from simulation.buckets import Contents
from simulation.entries import DAY_NS
from simulation.model import DeleteRequest, Retention, SizeLimit, TenantModel
from simulation.platform.scheduler import SCHEDULER
from simulation.queries import some_of
from simulation.recovery import recover, wait_for_index
from simulation.steps import Violation
from simulation.world import World

from loki_py.compaction.holds import FAR_NS

TEMPORARY = ("flush", "compactor", "chunks/.unfinished")

ROUND_HOURS, ROUND_S, ROUNDS_MAX = 13, 6.0, 80
"""The time allowed for background work, in at most `ROUNDS_MAX` rounds.

Each round skips `ROUND_HOURS` hours, then lets the servers run for `ROUND_S` seconds.
Tiny merge jobs can divide a day into hundreds of windows, and a round merges about 20.
"""


def finish(world: World) -> None:
    """Let time pass until all pending flushes, merges and deletions are done."""
    rng = random.Random(world.setup.seed)
    for node in world.members():
        # A temporary file that a failing disk could not delete stays until the next
        # start; see docs/reference/delete-requests.md.
        if node.disk.has_failed:
            world.disturb()
            with node.reserved():
                node.end("stop")
    recover(world, rng)
    for node in world.members("compactor"):
        # Only an operator can tell downtime from a wrong clock; see `compaction.holds`.
        waits = "expiry_waits" in str(world.request(node, "GET", "/status").json())
        if waits or world.skew_span_ns[1] > FAR_NS:
            world.request(node, "POST", "/compactor/confirm")
    wait_for_index(world)
    expired_ns = SCHEDULER.true_ns()
    for _ in range(ROUNDS_MAX):
        left = [_leftovers(world, each, expired_ns) for each in world.tenants.values()]
        left += [f"a temporary file: {path}" for path in _temporary_files(world)]
        if not any(left):
            break
        world.skip(ROUND_HOURS)
        SCHEDULER.sleep(ROUND_S)
    else:
        raise Violation(f"the housekeeping does not finish: {[*filter(None, left)]}")
    recover(world, rng)
    if gone := world.foreign.difference(world.objects.list("")):
        raise Violation(f"a foreign object was deleted: {min(gone)}")


def _temporary_files(world: World) -> list[Path]:
    """Return the temporary files on all nodes; none may remain at the end.

    They are compressed, so `World.on_disks` would not find deleted lines in them.
    """
    folders = (node.data / name for node in world.members() for name in TEMPORARY)
    return [path for each in folders for path in each.rglob("*") if path.is_file()]


def _leftovers(world: World, tenant: TenantModel, expired_ns: int) -> str:
    """Describe the store's unfinished background work for a tenant; "" if none."""
    contents = world.reader.contents(tenant.name)
    rows = contents.rows(contents.packs)
    if foreign := [row for row in rows if row not in tenant.sent]:
        raise Violation(f"stored rows were never pushed: {some_of(foreign)}")
    stored, sent = tenant.entries_of(rows), tenant.sent.values()
    deleted = set().union(*(each.matched for each in tenant.active(DeleteRequest)))
    rules = tenant.active(Retention)
    expired = set().union(*(each.hidden(sent, expired_ns) for each in rules))
    left = {
        "unflushed entries": tenant.bounds().must - stored,
        "unused or missing packs": contents.packs.keys() ^ contents.live_packs(),
        "entries stored twice": [row[1:3] for row, n in Counter(rows).items() if n > 1],
        "packs with entries of other days": _misplaced(contents),
        "deleted or expired entries": (deleted | expired) & stored,
        "days beyond the size limit": _days_beyond_limit(tenant, contents),
    }
    if not any(left.values()) and deleted:
        left["deleted entries on disks"] = world.on_disks(deleted)
    found = (f"{what}: {some_of(items)}" for what, items in left.items() if items)
    return "; ".join(f"{tenant.name}: {each}" for each in found)


def _misplaced(contents: Contents) -> list[str]:
    return [
        key
        for key, pack in contents.packs.items()
        if any(row[1] // DAY_NS != pack.day for row in pack.rows)
    ]


def _days_beyond_limit(tenant: TenantModel, contents: Contents) -> list[int]:
    size_bytes = sum(pack.size_bytes for pack in contents.packs.values())
    is_over = any(size_bytes > each.size_bytes for each in tenant.active(SizeLimit))
    return (
        sorted({pack.day for pack in contents.packs.values()})[:-1] if is_over else []
    )
