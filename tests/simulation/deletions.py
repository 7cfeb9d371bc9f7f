"""Steps that hide and remove entries: delete requests, retention and size limits."""

import math
from contextlib import suppress

from simulation.administration import compact
from simulation.entries import DAY_NS, HOUR_NS, MINUTE_NS, SECOND_NS
from simulation.model import DeleteRequest, Retention, Rule, SizeLimit, TenantModel
from simulation.platform.scheduler import SCHEDULER
from simulation.queries import random_filter
from simulation.steps import NODES, TENANTS, NotPossible, step
from simulation.world import DEFAULT_RETENTION_HOURS, Violation, World

DELETE = "/loki/api/v1/delete"

SPREAD_S, SLOW_SPREAD_S = 2, 30
"""How long until all nodes know a delete request, with etcd up and with etcd down.

The figures are from docs/reference/delete-requests.md.
"""


@step(3, node=NODES, tenant=("large", *TENANTS))
def delete(world, rng, *, node, tenant):
    """Request deletion with a random filter, in a time range around a pushed line."""
    model, server = world.tenants[tenant], world.serving(node, "querier")
    if not model.sent:
        raise NotPossible
    sample = rng.choice(list(model.sent.values()))
    lengths_ns = (SECOND_NS, 10 * MINUTE_NS, HOUR_NS, 2 * DAY_NS)
    start_s = (sample.timestamp_ns - rng.choice(lengths_ns)) // SECOND_NS
    end_ns = min(sample.timestamp_ns + rng.choice(lengths_ns), SCHEDULER.true_ns())
    end_s = max(end_ns // SECOND_NS, start_s + 1)
    request = DeleteRequest(
        random_filter(rng, sample),
        start_s * SECOND_NS,
        end_s * SECOND_NS,
        since_s=SCHEDULER.now_s,
    )
    others = (*model.rules_of(DeleteRequest), *model.lifted)
    if any(identity_of(other) == identity_of(request) for other in others):
        raise NotPossible
    request.note_sent(model.sent.values())
    if world.is_calm and not world.pushes_count:
        request.earlier = request.matched & model.safe
    model.add(request)
    params = {"query": request.filter.text, "start": start_s, "end": end_s}
    response = world.request(server, "POST", DELETE, tenant, **params)
    world.note(f"  delete {len(request.matched)} of {tenant}, {params}: {response}")
    # A node whose clock is behind may refuse the range as ending in the future.
    if response.is_refused and not world.skew_span_ns[0]:
        raise Violation(f"a valid delete request is refused: {response}")
    if response.is_ok:
        request.id, request.is_in_doubt = response.headers["x-delete-request-id"], False
        _wait_until_known(world)
        with model.changing():
            request.is_certain = not (request.has_ended or request.is_in_doubt)


@step(2, share=0.7, follows="delete", node=NODES, force=("false", "true"))
def cancel(world, rng, *, node, force):
    """Cancel one of the two newest active delete requests."""
    requests = [
        (request.since_s, tenant.name, request)
        for tenant in world.tenants.values()
        for request in tenant.active(DeleteRequest)
        if not request.is_in_doubt
    ]
    if not requests:
        raise NotPossible
    _, name, request = rng.choice(sorted(requests, key=lambda each: each[:2])[-2:])
    server = world.serving(node, "querier")
    cancel_request(world, server, world.tenants[name], request, force=force)


def cancel_request(world: World, node, tenant: TenantModel, request, *, force) -> None:
    with tenant.changing():
        was_certain, request.is_certain = request.is_certain, False
        request.is_in_doubt = True
    params = {"request_id": request.id, "force": force}
    response = world.request(node, "DELETE", DELETE, tenant.name, **params)
    world.note(f"  cancel {params} of {tenant.name}: {response}")
    behind_ns, ahead_ns = world.skew_span_ns
    age_ns = (SCHEDULER.now_s - request.since_s) * 1e9 + ahead_ns - behind_ns
    is_late = age_ns >= world.config.compactor.cancel_ns
    if response.is_refused:
        if force == "true" or not is_late:
            raise Violation(f"a valid cancellation is refused: {response}")
        with tenant.changing():
            request.is_certain, request.is_in_doubt = was_certain, False
    elif response.is_ok:
        request.is_in_doubt = False
        tenant.end(request, SCHEDULER.now_s)
        if not is_late:
            request.destroys = False
            _wait_until_known(world)
            if request in tenant.rules and not request.is_in_doubt:
                tenant.forget(request, has_destroyed=False)
                world.reach("delete request cancelled in time")


@step(1.5, tenant=TENANTS, hours=(0, 0, 24, 48, 72), jobs_hours=(0, 0, 24, 96))
def set_retention(world, _rng, *, tenant, hours, jobs_hours=0):
    """Set a tenant's retention (0 is unlimited); `jobs_hours` is for service `jobs`."""
    rule = Retention(hours, jobs_hours, since_s=SCHEDULER.now_s)
    model = world.tenants[tenant]
    _replace(world, model, rule, [r for r in model.active(Retention) if r.destroys])
    emptied = world.overrides_emptied
    wait_for_overrides(world)
    with model.changing():
        is_written = emptied == world.overrides_emptied
        rule.is_certain = is_written and not (
            rule.has_ended or world.are_overrides_empty
        )


@step(1, share=0.3, tenant=("large", "large", "small"), kilobytes=(0, 0, 1, 30, 100))
def limit_size(world, _rng, *, tenant, kilobytes):
    """Set `retention_bytes`; 0 lifts the limit."""
    rule = SizeLimit(kilobytes << 10, since_s=SCHEDULER.now_s) if kilobytes else None
    model = world.tenants[tenant]
    _replace(world, model, rule, model.active(SizeLimit))


@step(0.5, share=0.2, seconds=(15, 120))
def empty_overrides(world, rng, *, seconds):
    """Empty the overrides file for a while, and compact before it is restored.

    The short default retention then hides lines, but must not destroy them.
    """
    if world.are_overrides_empty:
        raise NotPossible
    world.are_overrides_empty = True
    world.overrides_emptied += 1
    rules = {}
    for tenant in world.tenants.values():
        with tenant.changing():
            for own in tenant.rules_of(Retention):
                own.is_certain = False
        rules[tenant] = Retention(
            DEFAULT_RETENTION_HOURS, since_s=SCHEDULER.now_s, destroys=False
        )
        tenant.add(rules[tenant])
    world.write_overrides()
    world.last(seconds)
    with suppress(NotPossible):
        compact(world, rng, node=0, closed="false")
    world.are_overrides_empty = False
    world.write_overrides()
    for tenant, rule in rules.items():
        tenant.end(rule, SCHEDULER.now_s)


def identity_of(request: DeleteRequest) -> tuple:
    """Return the key that identifies a request in the list of delete requests."""
    return (
        request.filter.text,
        request.start_ns // SECOND_NS,
        request.end_ns // SECOND_NS,
    )


def compare_requests(world: World, tenant: TenantModel) -> list[DeleteRequest]:
    """Check the model's delete requests against the store; return those processed.

    The store's list also settles the requests whose outcome was unknown.
    """
    node = world.serving(0, "querier")
    listed = {
        (each["query"], int(each["start_time"]), int(each["end_time"])): each
        for each in world.request(node, "GET", DELETE, tenant.name).json()
    }
    processed = []
    for request in tenant.rules_of(DeleteRequest):
        found = listed.pop(identity_of(request), None)
        if not request.is_in_doubt and request.has_ended != (found is None):
            raise Violation(f"a delete request is lost or back: {request.id}: {found}")
        if request.is_in_doubt:
            request.is_in_doubt = False
            request.ended_s = math.inf if found else SCHEDULER.now_s
            request.spared.clear()
        if found is not None:
            request.id = found["request_id"]
            processed += [request] * (found["status"] == "processed")
    if listed:
        raise Violation(f"a delete request is lost or back: {list(listed.values())}")
    return processed


def was_processed(world: World, tenant: TenantModel, request: DeleteRequest) -> bool:
    """Return whether the bucket marks the delete request as processed.

    The API cannot tell, since it does not list cancelled requests.
    """
    keys = world.objects.list(f"{tenant.name}/deletes/")
    return any(key.endswith(f"-{request.id}.processed") for key in keys)


def wait_for_overrides(world: World) -> None:
    world.wait_unpaused(world.config.runtime.period_ns / 1e9 + 1)


def _replace(world: World, tenant: TenantModel, new: Rule | None, old: list) -> None:
    for rule in old:
        tenant.end(rule, SCHEDULER.now_s)
    if new is not None:
        tenant.add(new)
    world.write_overrides()


def _wait_until_known(world: World) -> None:
    if world.setup.is_cluster:
        with world.watching() as was_calm:
            SCHEDULER.sleep(SPREAD_S)
            if not was_calm():
                SCHEDULER.sleep(SLOW_SPREAD_S)
