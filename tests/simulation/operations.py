"""What clients do: push, query and tail. Every response is compared with the model."""

import contextlib
import json
import random
from collections import Counter
from collections.abc import Iterator
from functools import partial

from simulation.entries import (
    DAY_NS,
    HOUR_NS,
    ID,
    SECOND_NS,
    SERVICES,
    Entry,
    push_body,
    random_entries,
)
from simulation.model import DeleteRequest, Retention, TenantModel
from simulation.nodes import Node
from simulation.platform.scheduler import SCHEDULER, Signal
from simulation.queries import (
    EVERYTHING,
    LIVE_PANELS,
    RESTRICTION,
    Filter,
    LogQuery,
    PatternQuery,
    Query,
    SeriesQuery,
    dashboard,
    live_panels,
    random_filter,
    random_query,
    some_of,
)
from simulation.servers import Response
from simulation.steps import NODES, TENANTS, NotPossible, Violation, step
from simulation.world import World

PUSH, BACKFILL = "/loki/api/v1/push", "/loki/api/v1/backfill"
QUERY_RANGE, SERIES = "/loki/api/v1/query_range", "/loki/api/v1/series"
PARTIAL = "allow_partial_response"

LINES_MAX = {"large": 4_000, "small": 400, "tiny": 20}
"""Each tenant's line budget in a history; beyond it, its pushes have a single line."""

DASHBOARD_DAYS = 12
RETRY_S = 2.0
TAIL_LAG_S = 3.0
"""How long a line may take from its acknowledgement to a tail, without faults."""

TAILS_MAX = 9
"""Open tails of a tenant. The store allows ten, and may still be closing one."""

RESTRICTED_EVERY = 5
AFRESH_EVERY = 3

PATTERNS = "/loki/api/v1/patterns"

OPTIMIZATIONS = {
    "Bloom filters": ("skipped", "rowGroups", "withoutText"),
    "searched blocks": ("skipped", "blocks", "searched"),
    "rollups": ("skipped", "lines", "summedUp"),
    "lines replaced by shapes": ("skipped", "lines", "promoted"),
    "metadata first": ("skipped", "lines", "otherMetadata"),
    "timestamps only": ("skipped", "units", "timesOnly"),
    "early end at the limit": ("skipped", "units", "limitReached"),
    "repeated fragments": ("skipped", "units", "repeated"),
    "hot tier": ("skipped", "chunks", "heldLocally"),
    "equal replicas": ("skipped", "chunks", "otherReplicas"),
    "result cache": ("cache", "result", "entriesFound"),
    "refreshes": ("cache", "result", "queryLengthServed"),
    "shards": ("summary", "shards"),
}
"""For each optimization, the path of the query statistic that shows its use."""


@step(
    120,
    share=1,
    node=NODES,
    tenant=TENANTS,
    lines=(1, 3, 10, 40),
    age_hours=(0, 0, 0, 0, 2, 30),
    retries=(0, 3, 3),
)
def push(world, rng, *, node, tenant, lines, age_hours=0, retries=0):
    """Push new lines of up to three services, with timestamps `age_hours` ago."""
    lines = 1 if tenant == "tiny" else lines
    services = rng.sample(SERVICES, rng.randint(1, 3))
    entries = _new_entries(world, rng, tenant, services, lines, age_hours)
    send(world, node, world.tenants[tenant], entries, PUSH, retries)


@step(8, share=0.8, node=NODES, clients=(2, 5, 14), retries=(0, 3))
def push_at_once(world, rng, *, node, clients, retries):
    """Push from several tenants at once, so that the distributor groups the pushes."""
    world.serving(node, "distributor")
    left, finished = [clients], Signal()

    def client(tenant: str, entries: list[Entry]) -> None:
        with contextlib.suppress(NotPossible):
            send(world, node, world.tenants[tenant], entries, PUSH, retries)
        left[0] -= 1
        finished.notify()

    for tenant in rng.choices(TENANTS, k=clients):
        services = rng.sample(SERVICES, rng.randint(1, 2))
        entries = _new_entries(world, rng, tenant, services, rng.choice((1, 3)), 0)
        world.in_background(partial(client, tenant, entries))
    finished.wait_for(lambda: not left[0])


@step(2, share=0.8, node=NODES, pushes=(1, 3))
def use_alike(world, rng, *, node, pushes):
    """Two tenants push to streams with equal labels, and open the same dashboard."""
    tenants, service = rng.sample(TENANTS, 2), rng.choice(SERVICES)
    streams: dict[str, set] = {tenant: set() for tenant in tenants}
    for tenant in tenants * pushes:
        entries = _new_entries(world, rng, tenant, [service], 6, 0)
        streams[tenant].update(entry.stream for entry in entries)
        send(world, node, world.tenants[tenant], entries, PUSH, retries=0)
    panel = _panel_of(world, rng)
    for tenant in tenants:
        check_query(world, world.serving(node, "querier"), world.tenants[tenant], panel)
    if set.intersection(*streams.values()):
        world.reach("tenants with equal label sets")


@step(
    4,
    share=0.8,
    node=NODES,
    tenant=("large", "large", "small"),
    lines=(20, 100, 600),
    age_hours=(1, 5, 30, 54, 80),
)
def backfill(world, rng, *, node, tenant, lines, age_hours):
    """Import new lines of one service through the backfill route."""
    services = [rng.choice(("api", "web", *SERVICES))]
    entries = _new_entries(world, rng, tenant, services, lines, age_hours)
    send(world, node, world.tenants[tenant], entries, BACKFILL, retries=3)


@step(3, node=NODES, tenant=TENANTS, lines=(1, 10, 100))
def push_again(world, rng, *, node, tenant, lines):
    """Resend entries, even deleted ones, as a late retry or a second import would."""
    sent = list(world.tenants[tenant].sent.values())
    if not sent:
        raise NotPossible
    entries = rng.choices(sent[-rng.choice((20, len(sent))) :], k=lines)
    path = rng.choice((PUSH, BACKFILL))
    send(world, node, world.tenants[tenant], entries, path, retries=0)


@step(
    40,
    share=1,
    node=NODES,
    tenant=("large", *TENANTS),
    kind=(
        "random",
        "random",
        "random",
        "dashboard",
        "everything",
        "series",
        "patterns",
    ),
)
def query(world, rng, *, node, tenant, kind):
    """Send a query, and compare its response with the model."""
    model = world.tenants[tenant]
    if kind == "dashboard":
        chosen = _panel_of(world, rng)
    elif kind == "random" and model.sent:
        chosen = random_query(rng, rng.choice(list(model.sent.values())))
    elif kind == "patterns":
        start_ns = world.first_day_ns
        chosen = PatternQuery(start_ns, start_ns + DASHBOARD_DAYS * DAY_NS)
    else:
        chosen = all_of(world, series=kind == "series")
    check_query(world, world.serving(node, "querier"), model, chosen)


@step(
    6,
    share=0.8,
    node=NODES,
    tenant=TENANTS,
    times=(2, 4, 8),
    every_seconds=(1, 5),
    step_seconds=(2, 60, 3_600),
)
def refresh(world, rng, *, node, tenant, times, every_seconds, step_seconds):
    """Keep panels open whose range moves with the time, while lines arrive late too."""
    model, step_ns = world.tenants[tenant], step_seconds * SECOND_NS
    number = rng.randrange(LIVE_PANELS)
    for _ in range(times):
        for panel in live_panels(number, SCHEDULER.true_ns(), step_ns):
            check_query(world, world.serving(node, "querier"), model, panel)
        for _ in range(rng.randrange(3)):
            late_ns = rng.choice((0, 0, 3, 20)) * step_ns
            end_ns = SCHEDULER.true_ns() - late_ns
            span = range(end_ns - SECOND_NS, end_ns)
            entries = random_entries(rng, 2, service=rng.choice(SERVICES), span=span)
            path = BACKFILL if late_ns > HOUR_NS else PUSH
            send(world, rng.randrange(len(world.nodes)), model, entries, path, 0)
        SCHEDULER.sleep(every_seconds)


@step(1.5, is_exclusive=True, times=(2, 4), every_seconds=(2, 5))
def watch(world, rng, *, times, every_seconds):
    """Use all nodes at intervals, while the faults and repairs go on.

    Most other steps follow each other too quickly to meet a fault's later phases.
    """
    for _ in range(times):
        SCHEDULER.sleep(every_seconds)
        use_all_nodes(world, rng)


@step(5, share=0.3, node=NODES, tenant=("large", *TENANTS), after_ms=(1, 3, 10, 30))
def abandon_query(world, rng, *, node, tenant, after_ms):
    """The client disconnects before the response; later queries must be unaffected."""
    chosen = _panel_of(world, rng)
    server = world.serving(node, "querier").server
    response = server.abandon(after_ms / 1e3, QUERY_RANGE, tenant, **chosen.params())
    world.reached["query abandoned"] += not response.is_whole


@step(1.5, node=NODES, tenant=TENANTS, seconds=(5, 20))
def tail(world, rng, *, node, tenant, seconds):
    """Tail a tenant, and meanwhile some of its lines; the tails share their work."""
    (sample,) = random_entries(rng, 1, service=rng.choice(SERVICES), span=range(1))
    with _checked_tail(world, node, tenant, EVERYTHING):
        world.last(seconds / 2)
        with (
            contextlib.suppress(NotPossible),
            _checked_tail(world, node, tenant, random_filter(rng, sample)),
        ):
            world.last(seconds / 2)


@contextlib.contextmanager
def _tail_slot(world: World, tenant: str) -> Iterator[None]:
    if world.open_tails[tenant] >= TAILS_MAX:
        raise NotPossible
    world.open_tails[tenant] += 1
    try:
        yield
    finally:
        world.open_tails[tenant] -= 1


@contextlib.contextmanager
def _checked_tail(
    world: World, node: int, tenant: str, chosen: Filter
) -> Iterator[None]:
    """Check that no line is invented or repeated; without a fault, none is missing."""
    model, server = world.tenants[tenant], world.serving(node, "querier").server
    params = {"query": chosen.text, "start": SCHEDULER.true_ns(), "limit": 1}
    may_be_refused = world.may_report_loss  # like a query, until the loss is accepted
    with (
        _tail_slot(world, tenant),
        world.watching() as was_calm,
        server.websocket("/loki/api/v1/tail", tenant, **params) as socket,
    ):
        world.last(TAIL_LAG_S)
        before = set(model.sent.values())
        yield
        due = {e for e in model.bounds().must - before if e in world.live_entries}
        SCHEDULER.sleep(TAIL_LAG_S)
        due = set(filter(chosen.matches, due & model.bounds().must))
        is_complete = was_calm()
    frames = [json.loads(frame) for frame in socket.frames]
    lines = (v[1] for f in frames for stream in f["streams"] for v in stream["values"])
    shown = Counter(ID.search(line.encode())[0].decode() for line in lines)
    world.note(f"  tail of {tenant}: {shown.total()} lines")
    # If the client repeats a push, a tail may show its lines again.
    allowed = Counter(e.id for e in model.sendings.elements() if chosen.matches(e))
    if extra := shown - allowed:
        raise Violation(f"a tail has lines too often: {tenant}: {some_of(extra)}")
    if not is_complete or (may_be_refused and socket.status != 101):
        return
    if socket.status != 101:
        raise Violation(f"a tail ends without a fault: {tenant}: {socket}")
    world.reached["tailed lines required"] += len(due)
    if missing := [e for e in due if e.id not in shown]:
        raise Violation(f"a tail misses lines: {tenant}: {some_of(missing)}")


def _panel_of(world: World, rng: random.Random) -> Query:
    start_ns = world.first_day_ns
    return rng.choice(dashboard(start_ns, start_ns + DASHBOARD_DAYS * DAY_NS))


def use_all_nodes(world: World, rng: random.Random) -> None:
    """Push to one node, and query every running one for all of that tenant's lines."""
    with contextlib.suppress(NotPossible):
        push(world, rng, node=rng.choice(NODES), tenant="small", lines=3)
    for node in world.members("querier"):
        if node.is_running:
            check_query(world, node, world.tenants["small"], all_of(world))


def all_of(world: World, *, series: bool = False) -> Query:
    span = world.first_day_ns, SCHEDULER.true_ns() + DAY_NS
    return SeriesQuery(*span) if series else LogQuery(EVERYTHING, *span)


def send(
    world: World,
    number: int,
    tenant: TenantModel,
    entries: list[Entry],
    path: str,
    retries: int,
) -> None:
    """Push to node `number`; each retry after a failure goes to the next node."""
    body, is_new = push_body(entries), not tenant.sendings[entries[0]]
    for attempt in range(retries + 1):
        try:
            node = world.serving((number + attempt) % len(world.nodes), "distributor")
        except NotPossible:
            if attempt:
                return
            raise
        tenant.send(entries)
        world.pushes_count, began_s = world.pushes_count + 1, SCHEDULER.now_s
        response = world.request(node, "POST", path, tenant.name, body=body)
        world.pushes_count -= 1
        world.note(f"  {len(entries)} lines of {tenant.name} to {node}: {response}")
        refusals = _refusals_in(response, path)
        if response.is_ok and not refusals:
            tenant.acknowledge(entries, began_s)
            world.live_entries.update(entries if path == PUSH and is_new else ())
            world.reach("push acknowledged")
            return
        if refusals:
            check_refusal(world, refusals, path, tenant)
            return
        world.reach("push without a clear outcome")
        SCHEDULER.sleep(RETRY_S)


def check_refusal(world: World, refusals: str, path: str, tenant: TenantModel) -> None:
    is_late = path == PUSH and "too far behind" in refusals
    rules = {type(rule) for rule in (*tenant.rules, *tenant.lifted)}
    is_hidden = ("the delete request" in refusals and DeleteRequest in rules) or (
        "the retention period" in refusals and Retention in rules
    )
    world.reached["hidden lines refused"] += is_hidden
    if not (is_late or is_hidden or ("too new" in refusals and world.skew_span_ns[0])):
        raise Violation(f"a valid push is refused: {refusals[:300]}")


def _refusals_in(response: Response, path: str) -> str:
    if response.is_ok and path == BACKFILL:
        return "; ".join(response.json()["errors"])
    return response.body.decode() if response.is_refused else ""


def check_query(
    world: World, node: Node, tenant: TenantModel, chosen: Query
) -> Response:
    """Check a query; repeat some as a restricted reader, who finds the caches warm.

    Some are repeated without the cache of results, which changes their plan. A query
    whose error offers a partial response is repeated as one.
    """
    response = _check_response(world, node, tenant, chosen)
    if not response.is_ok and PARTIAL.encode() in response.body:
        _check_response(world, node, tenant, chosen, allows_partial=True)
    if world.queries_count % AFRESH_EVERY == 0 and node.is_running:
        _check_response(world, node, tenant, chosen, afresh=True)
    world.queries_count += 1
    if world.queries_count % RESTRICTED_EVERY == 0 and node.is_running:
        _check_response(world, node, tenant, chosen, RESTRICTION)
    return response


def _check_response(
    world: World,
    node: Node,
    tenant: TenantModel,
    chosen: Query,
    selectors=(),
    *,
    allows_partial: bool = False,
    afresh: bool = False,
) -> Response:
    path = {SeriesQuery: SERIES, PatternQuery: PATTERNS}.get(type(chosen), QUERY_RANGE)
    params = chosen.params() | {"afresh": afresh}
    params |= {PARTIAL: "true"} if allows_partial else {}
    if selectors:
        params["selectors"] = [each.text for each in selectors]
    with tenant.observed() as bounds:
        response = world.request(node, "GET", path, tenant.name, **params)
    what = f"{tenant.name} at {node}, {params}"
    if not response.is_ok:
        world.note(f"  query of {what}: {response}")
        world.reach("query failed")
        if response.is_refused:
            raise Violation(f"a valid query is refused: {what}: {response}")
        return response
    body = response.json()
    result = body["data"]["result"] if path == QUERY_RANGE else body["data"]
    size = sum(len(each.get("values", "1")) for each in result)
    world.note(f"  query of {what}: {size} of {len(bounds.must)}..{len(bounds.may)}")
    warnings = body.get("warnings", [])
    if warnings and not (allows_partial and warnings[0].startswith("partial response")):
        raise Violation(f"a response warns without cause: {what}: {warnings}")
    if warnings and all(
        "accept-loss" in each and "absent" not in each for each in warnings
    ):
        world.reach("response with a loss compared")
        bounds.must -= bounds.at_risk
    elif warnings:
        world.reach("partial response compared")
        bounds.must.clear()
    must, may = (
        {e for e in each if any(s.matches(e) for s in selectors)} if selectors else each
        for each in (bounds.must, bounds.may)
    )
    if difference := chosen.difference(result, must, may):
        raise Violation(f"{difference}; {what}")
    world.reach("responses compared")
    if selectors:
        world.reach("restricted responses compared")
    if path == QUERY_RANGE:
        _note_optimizations(world, body["data"]["stats"])
    return response


def _new_entries(
    world: World,
    rng: random.Random,
    tenant: str,
    services: list[str],
    lines: int,
    age_hours: int,
) -> list[Entry]:
    if len(world.tenants[tenant].sent) + lines > LINES_MAX[tenant]:
        lines = 1
    end_ns = SCHEDULER.true_ns() - age_hours * HOUR_NS
    length_ns = rng.choice((1, 3)) * HOUR_NS if age_hours else SECOND_NS
    span, count = range(end_ns - length_ns, end_ns), -(-lines // len(services))
    options = {"span": span, "is_tidy": lines > 50 and rng.random() < 0.7}
    made = (random_entries(rng, count, service=each, **options) for each in services)
    return [entry for entries in made for entry in entries]


def _note_optimizations(world: World, stats: dict) -> None:
    for name, path in OPTIMIZATIONS.items():
        value = stats
        for key in path:
            value = value[key]
        if value:
            world.reach(f"optimization: {name}")
    skipped = stats["skipped"]
    if skipped["lines"]["withoutText"] and not skipped["rowGroups"]["withoutText"]:
        world.reach("rows sifted by shapes")
