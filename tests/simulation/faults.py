"""Temporary faults of processes, disks, links, servers and clocks."""

import contextlib
from functools import partial

from simulation import administration, operations
from simulation.entries import SECOND_NS
from simulation.nodes import ENDINGS
from simulation.platform.network import KEEPALIVE_S, Weather
from simulation.platform.scheduler import SCHEDULER
from simulation.recovery import end_steps, heal
from simulation.steps import NODES, TENANTS, NotPossible, in_cluster, step, with_bucket
from simulation.world import World

from loki_py.base.runtime.tasks import RESTART_S_MAX

SECONDS = (1, 8, 30, 150)
"""The possible fault durations; the longest exceeds heartbeat timeout and lease."""

DOWN_SECONDS = (0, 0, 2, 20, 150)
CRASH_S_MAX = 5.0
"""How long a process may take to reach its crash point before it is killed anyway."""

TOLERATED_S_MAX = 600

BACKOFF_S = 6.0
"""How long requests may keep failing after a disk or a link works again."""


@step(4, share=0.9, node=NODES, how=("stop", *ENDINGS), seconds=DOWN_SECONDS)
def restart(world, _rng, *, node, how, seconds=0):
    """Stop or kill a process, and restart it after `seconds`."""
    chosen = world.member(node)
    with chosen.reserved():
        world.disturb()
        chosen.end(how)
        world.last(seconds)


@step(0.5, share=0.4, fits=in_cluster, how=ENDINGS)
def restart_all(world, _rng, *, how):
    """Stop or kill all processes at once, and restart them."""
    nodes = [node for node in world.members() if not node.is_reserved]
    world.disturb()
    with contextlib.ExitStack() as stack:
        for node in nodes:
            stack.enter_context(node.reserved())
            if how == "stop" and node.is_running:
                node.server.terminate()
        for node in nodes:
            node.end(how)


@step(
    3,
    share=0.6,
    node=NODES,
    how=("kill", "power", "power"),
    during=("push", "flush", "flush", "compact", "clean", "stop", "start"),
    write=(1, 2, 3, 4, 5, 6, 8, 10, 13, 16, 20, 25, 32),
    seconds=DOWN_SECONDS,
)
def crash(world, rng, *, node, how, during, write, seconds=0):
    """Crash a process at its nth write during an activity.

    With `during=clean`, hours pass first, so that the crash hits the deletion of
    objects.
    """
    chosen = world.serving(node)
    with chosen.reserved():
        world.disturb()
        if during == "start":
            chosen.end(rng.choice(ENDINGS))
            chosen.start()
        elif during == "clean" and not world.is_healing:
            # No time is skipped during a recovery, whose deadline would then pass.
            administration.skip(world, rng, hours=3)
        count = 1 + write % 4 if during in {"push", "clean"} else write
        is_selective = during == "clean" and world.setup.store == "bucket"
        chosen.crash_at(count, how, "delete" if is_selective else "")
        if during == "stop":
            chosen.server.terminate()
        elif during != "start":
            world.in_background(partial(_cause_writes, world, rng, chosen, during))
        chosen.wait_for_end(CRASH_S_MAX)
        chosen.crash_at(0)
        chosen.end(how)
        world.last(seconds)


def _cause_writes(world: World, rng, node, by: str) -> None:
    with contextlib.suppress(NotPossible):
        if by == "push":
            operations.push(world, rng, node=node.number, tenant="large", lines=10)
        elif by == "flush":
            administration.flush(world, rng, node=node.number)
        else:
            administration.compact(world, rng, node=node.number, closed="true")


@step(
    2,
    share=0.4,
    node=NODES,
    where=("task", "ingester", "write"),
    times=(1, 1, 2, 8),
    seconds=(8, 30),
)
def raise_exception(world, rng, *, node, where, times, seconds):
    """Raise unexpected exceptions in any task, an ingester's task, or a write."""
    chosen = world.serving(node)
    if where == "write":
        with _fault(world, seconds, lingers_s=RESTART_S_MAX):
            chosen.failing_writes = times
        chosen.failing_writes = 0
        return
    tasks = chosen.server.tasks
    names = sorted({t.get_name() for t in tasks if where in f"task {t.get_name()}"})
    if not names:
        raise NotPossible
    world.note(f"  {(name := rng.choice(names))} of {chosen} will fail")
    work = rng.choice([tasks[each] for each in tasks if each.get_name() == name])
    with _fault(world, seconds, lingers_s=RESTART_S_MAX):
        work.failures = times
    work.failures = 0


@step(1, share=0.4, node=NODES, seconds=SECONDS)
def pause(world, _rng, *, node, seconds):
    """Freeze a process, as SIGSTOP or a suspended machine does."""
    process = world.serving(node).server.process
    if process.is_paused:
        raise NotPossible
    with _fault(world, seconds):
        SCHEDULER.pause(process)
    SCHEDULER.resume(process)
    world.resumed_s = SCHEDULER.now_s


def _with_workers(setup) -> bool:
    return setup.workers > 0


def _worker_of(world, rng, node):
    running = [w for w in world.serving(node).server.workers if w.process.is_alive]
    if not running:
        raise NotPossible
    return rng.choice(running)


@step(
    8,
    share=1,
    fits=_with_workers,
    node=NODES,
    during=("nothing", "push", "query", "query", "flush", "flush"),
)
def kill_worker(world, rng, *, node, during):
    """Kill a worker. That is no fault: only its own requests may fail."""
    worker, tenant = _worker_of(world, rng, node), rng.choice(TENANTS)
    work = {
        "nothing": lambda *_, **__: None,
        "push": partial(operations.push, tenant=tenant, lines=30),
        "query": partial(operations.query, tenant=tenant, kind="everything"),
        "flush": administration.flush,
    }[during]

    def kill() -> None:
        if worker.process.is_alive and worker.wired:
            world.ended_workers += 1
            worker.kill()

    after_s = rng.uniform(0, 0.05 if during == "flush" else 40 * SCHEDULER.jitter_s)
    SCHEDULER.call_at(SCHEDULER.now_s + after_s, kill)
    with contextlib.suppress(NotPossible):
        work(world, rng, node=node)
    SCHEDULER.sleep(after_s)


@step(
    1,
    share=0.6,
    fits=_with_workers,
    node=NODES,
    how=("freeze", "stop"),
    seconds=SECONDS,
)
def disturb_worker(world, rng, *, node, how, seconds):
    """Send SIGSTOP or SIGTERM to one worker."""
    worker = _worker_of(world, rng, node)
    if worker.process.is_paused or not worker.wired:
        raise NotPossible
    with _fault(world, seconds):
        if how == "freeze":
            SCHEDULER.pause(worker.process)
        else:
            worker.loop.call_soon_threadsafe(worker.wired.stop)
    SCHEDULER.resume(worker.process)
    world.resumed_s = SCHEDULER.now_s


@step(
    1.5,
    share=0.4,
    node=NODES,
    state=("nearly_full", "full", "full", "failing", "failing", "slow"),
    seconds=SECONDS,
)
def disk_trouble(world, rng, *, node, state, seconds):
    """Make a disk nearly full, full, prone to I/O errors, or slow to sync."""
    disk = world.member(node).disk
    if not disk.is_sound:
        raise NotPossible
    with _fault(world, seconds):
        if state == "failing":
            disk.error_ratio = rng.choice((0.05, 0.3, 1))
        elif state == "slow":
            disk.slowness = rng.choice((50, 1_000))
        else:
            disk.used_ratio = 1 if state == "full" else 0.97
    disk.repair()


@step(
    2,
    share=0.6,
    fits=in_cluster,
    node=NODES,
    of=("node", "node", "nodes", "etcd", "bucket", "everything"),
    seconds=SECONDS,
)
def partition(world, rng, *, node, of, seconds):
    """Cut a node off from one node, all nodes, etcd, the bucket, or everything."""
    host = world.member(node).name
    peers = [each.name for each in world.nodes if each.name != host]
    others = {
        "node": [
            rng.choice([n.name for n in world.members() if n.name != host] or peers)
        ],
        "nodes": peers,
        "everything": [*peers, "etcd", "bucket"],
    }.get(of, [of])
    cuts = [frozenset((host, other)) for other in others]
    with _fault(world, seconds, lingers_s=KEEPALIVE_S):
        world.network.cuts += cuts
    for cut in cuts:
        world.network.cuts.remove(cut)


WEATHER = {
    "lossy": Weather(lost=0.1),
    "very_lossy": Weather(lost=0.4),
    "down": Weather(lost=1),
    "slow": Weather(delayed=1, delay_s=0.5),
    "erratic": Weather(lost=0.02, delayed=0.1, delay_s=12),
}


@step(1.5, fits=in_cluster, state=(*WEATHER, "repeating"), seconds=SECONDS)
def network_trouble(world, _rng, *, state, seconds):
    """Messages between all nodes are lost, delayed or repeated."""
    weather = Weather(repeated=0.3) if state == "repeating" else WEATHER[state]
    _bad_weather(world, "nodes", weather, seconds)


@step(1.5, fits=with_bucket, state=tuple(WEATHER), seconds=SECONDS)
def bucket_trouble(world, _rng, *, state, seconds):
    """Requests to the bucket and their responses are lost or delayed."""
    _bad_weather(world, "bucket", WEATHER[state], seconds)


LIES = {
    "forgetting": Weather(forgotten=1),
    "forgetful": Weather(forgotten=0.3),
    "cutting": Weather(cut=0.5),
    "denying": Weather(denied=0.8),
}


@step(1.5, fits=with_bucket, state=tuple(LIES), seconds=SECONDS)
def bucket_lies(world, _rng, *, state, seconds):
    """The bucket loses acknowledged writes, cuts listings, or denies listed files."""
    _bad_weather(world, "bucket", LIES[state], seconds)


@step(1.5, fits=in_cluster, state=(*WEATHER, "refusing", "full"), seconds=SECONDS)
def etcd_trouble(world, _rng, *, state, seconds):
    """Lose or delay etcd's messages, or make etcd refuse all calls or all writes."""
    if state in WEATHER:
        _bad_weather(world, "etcd", WEATHER[state], seconds)
        return
    if world.etcd.kv.is_full or not world.etcd.kv.is_reachable:
        raise NotPossible
    with _fault(world, seconds):
        world.etcd.set_state(is_reachable=state == "full", is_full=state == "full")
    world.etcd.set_state()


@step(
    1,
    share=0.3,
    node=NODES,
    by_seconds=(-400 * 86_400, -600, -20, 20, 600, 3_600, 10 * 86_400, 400 * 86_400),
    seconds=SECONDS,
)
def jump_clock(world, _rng, *, node, by_seconds, seconds):
    """Skew a node's wall clock for a while, then correct it."""
    chosen = world.member(node)
    if chosen.skew_ns:
        raise NotPossible
    with _fault(world, seconds):
        _set_skew(world, chosen, by_seconds * SECOND_NS)
    _set_skew(world, chosen, 0)


@step(
    1.5,
    share=0.4,
    fits=in_cluster,
    node=NODES,
    taken_by=NODES,
    how=ENDINGS,
    seconds=SECONDS,
)
def reuse_address(world, rng, *, node, taken_by, how, seconds):
    """Take a node down, and restart another node at the first node's address."""
    first = world.member(node)
    second = world.member(taken_by, other_than=first)
    with first.reserved():
        with second.reserved():
            world.disturb()
            first.end(how)
            second.end("kill")
            first.address, second.address = second.address, first.address
            second.run_until_ready()
        operations.use_all_nodes(world, rng)
        world.last(seconds)


@step(
    0.7,
    fits=in_cluster,
    is_exclusive=True,
    node=NODES,
    fault=(*ENDINGS, "pause", "partition", "bucket", "etcd"),
    seconds=(0, 0, 70),
)
def tolerate(world, rng, *, node, fault, seconds=0):
    """Check that pushes and queries succeed with one of three replicas or etcd down."""
    if fault != "etcd" and world.factor < 3:
        raise NotPossible
    heal(world)
    chosen = world.member(node, "ingester")
    causes = {
        "pause": partial(pause, node=chosen.number),
        "partition": partial(partition, node=chosen.number, of="everything"),
        "bucket": partial(partition, node=chosen.number, of="bucket"),
        "etcd": partial(etcd_trouble, state="down"),
    }
    cause = causes.get(fault, partial(restart, node=chosen.number, how=fault))
    world.in_background(partial(cause, world, rng, seconds=TOLERATED_S_MAX))
    SCHEDULER.sleep(seconds + 1)
    # Clients of the other nodes must not notice the fault, so no request may fail.
    world.is_calm = True
    for other in world.members():
        options = {"node": other.number, "tenant": "large"}
        if other is not chosen and other.has("distributor"):
            operations.push(world, rng, lines=3, **options)
        if other is not chosen and other.has("querier"):
            for kind in ("random", "dashboard", "dashboard"):
                operations.query(world, rng, kind=kind, **options)
    world.is_calm = False
    end_steps(world)


def _set_skew(world: World, node, skew_ns: int) -> None:
    with contextlib.ExitStack() as stack:
        for tenant in world.tenants.values():
            stack.enter_context(tenant.changing())
        node.skew_ns = skew_ns
        span = (*world.skew_span_ns, skew_ns)
        world.skew_span_ns = min(span), max(span)


def _bad_weather(world: World, link: str, weather: Weather, seconds: int) -> None:
    if link in world.network.weather:
        raise NotPossible
    with _fault(world, seconds, lingers_s=max(weather.delay_s, KEEPALIVE_S)):
        world.network.weather[link] = weather
    del world.network.weather[link]


@contextlib.contextmanager
def _fault(world: World, seconds: int, *, lingers_s: float = 0):
    """Start a fault in the block; on exit, wait until the fault should end."""
    world.disturb()
    yield
    world.last(seconds)
    world.quiet_s = max(world.quiet_s, SCHEDULER.now_s + lingers_s + BACKOFF_S)
