"""The ruler service: adding, changing, deleting, moving and scheduling groups."""

import asyncio
import threading
from collections import Counter
from functools import partial
from types import SimpleNamespace

import pytest
from fakes import waiting
from fakes.memory_store import MemoryStore
from fakes.rigs.rule_groups import SHOP, World, named
from fakes.rigs.rulers import INTERVAL_NS, MS, RECORD, Rulers, S
from prometheus_client import generate_latest

from loki_py.base.runtime.clock import SystemClock
from loki_py.errors import LimitExceeded, Unavailable
from loki_py.ruler import service as services
from loki_py.ruler.alert_store import (
    AlertStore,
    StoredAlerts,
    alerts_prefix,
    encode_alerts,
)
from loki_py.ruler.alerts import AlertState
from loki_py.ruler.catalog import RuleCatalog
from loki_py.ruler.group_run import GroupRun
from loki_py.ruler.group_task import last_due_ns, offset_ns_of
from loki_py.ruler.groups import Rule
from loki_py.ruler.service import IDLE_POLLS, Peers

eventually = partial(waiting.eventually, seconds=10)

ALERT = Rule(alert="A", expr="vector(1)")


@pytest.fixture
async def rulers():
    made = Rulers(MemoryStore())
    yield made
    for ruler in made.running:
        await ruler.stop()


@pytest.fixture
def world():
    made = World()
    made.found["vector(1)"] = [SHOP]
    return made


def exposed(ruler):
    return generate_latest(ruler.registry).decode()


def metric(ruler, name):
    return sum(
        sample.value
        for metric in ruler.registry.collect()
        for sample in metric.samples
        if sample.name == f"loki_prometheus_{name}"
    )


async def test_evaluation_offset_is_derived_from_the_group_name(rulers, world):
    rulers.put(RECORD)
    await rulers.start(world)
    await eventually(lambda: len(world.samples) >= 3)

    offset_ns = offset_ns_of("t", "ns", "g", interval_ns=INTERVAL_NS)
    assert {at_ns % INTERVAL_NS for at_ns, _ in world.samples} == {offset_ns}
    assert offset_ns % MS == 0


async def test_added_changed_and_deleted_groups_are_picked_up(rulers, world):
    ruler = await rulers.start(world)
    rulers.put(RECORD)
    await eventually(lambda: world.samples)
    assert [run.group.name for run in ruler.runs("t")] == ["g"]

    rulers.put(Rule(record="c", expr="vector(1)"))
    await eventually(lambda: named("c", SHOP) in world.samples[-1][1])
    assert any(data.get(named("a:b", SHOP), 1) is None for _, data in world.samples)

    rulers.groups.delete("t", "ns", "g")
    await eventually(lambda: world.samples[-1][1] == {named("c", SHOP): None})
    assert ruler.runs("t") == []
    assert metric(ruler, "rule_evaluations_total") == 0


async def test_rule_change_in_this_process_is_applied_without_waiting_for_a_poll(
    rulers, world
):
    ruler = await rulers.start(world, poll_ns=3600 * S)
    rulers.put(RECORD)
    ruler.changed()

    await eventually(lambda: world.samples)


@pytest.mark.parametrize("tenants", [1, 3, 14, 200])
async def test_tenant_without_rules_causes_few_object_store_listings(
    rulers, world, monkeypatch, tenants
):
    """Every tenant is still checked during 60 polls, which is an hour by default."""
    for number in range(tenants):
        rulers.objects.put(f"empty{number}/x", b"")
    ruler = await rulers.start(world, poll_ns=3600 * S)
    await eventually(lambda: ruler._stored)
    await ruler.stop()
    groups, listings = ruler._groups, []
    listed = groups.tenants
    monkeypatch.setattr(groups, "tenants", lambda: listings.append("") or listed())

    for _ in range(60):
        listings += ruler._due_tenants(of_all=False)

    assert len(listings) <= 8 * tenants
    assert Counter(filter(None, listings)) == dict.fromkeys(listed(), 60 // IDLE_POLLS)


async def test_tenant_with_rules_is_checked_in_each_poll(rulers, world, monkeypatch):
    rulers.objects.put("empty/x", b"")
    rulers.put(RECORD)
    ruler = await rulers.start(world)
    await eventually(lambda: world.samples)

    counted = Counter()
    groups = ruler._groups.groups
    monkeypatch.setattr(
        ruler._groups, "groups", lambda name: (counted.update([name]), groups(name))[1]
    )
    await eventually(lambda: counted["empty"] == 2)
    assert counted["t"] >= IDLE_POLLS - 1


async def test_rules_start_while_later_tenants_are_listed_concurrently(
    rulers, world, monkeypatch
):
    monkeypatch.setattr(services, "TENANTS_AT_ONCE", 4)
    rulers.put(RECORD)
    for tenant in ("u1", "u2", "u3", "z1", "z2"):
        rulers.objects.put(f"{tenant}/x", b"")
    listed, waiting, release = rulers.objects.list, set(), threading.Event()

    def slow(prefix):
        if prefix.startswith("z"):
            waiting.add(prefix)
            release.wait(30)
        return listed(prefix)

    monkeypatch.setattr(rulers.objects, "list", slow)
    await rulers.start(world)

    await eventually(lambda: world.samples and len(waiting) == 2)
    release.set()
    assert waiting == {"z1/rules/", "z2/rules/"}


async def test_one_ruler_polls_for_all_unless_they_cannot_hear_it(
    rulers, world, monkeypatch
):
    """The first ruler has every turn, and the second every group."""
    rulers.put(RECORD)
    polling = await rulers.start(world, owns=lambda place: not place[0])
    other = await rulers.start(world, owns=lambda place: bool(place[0]))
    can_hear, listings = True, []

    async def notify(tenant):
        for ruler in (polling, other):
            ruler.changed(tenant)

    polling.peers = other.peers = Peers(notify, lambda: can_hear)
    await eventually(lambda: other.runs("t") and polling._polls > 1)
    groups = other._groups.groups
    monkeypatch.setattr(
        other._groups, "groups", lambda name: listings.append(name) or groups(name)
    )

    rulers.put(RECORD, name="unannounced")
    await eventually(lambda: len(other.runs("t")) == 2 and polling._polls > 20)
    assert listings == ["t"]

    can_hear = False
    rulers.put(RECORD, name="without etcd")
    await eventually(lambda: len(other.runs("t")) == 3)


async def test_failed_read_is_retried_before_the_next_poll(rulers, world, monkeypatch):
    """The ruler is told of a rule change only once, and the next poll is in an hour."""
    monkeypatch.setattr(services, "OWNERSHIP_CHECK_S", 0.01)
    ruler = await rulers.start(world, poll_ns=3600 * S)
    rulers.put(RECORD)
    groups, failures = ruler._groups.groups, [Unavailable("away"), Unavailable("away")]

    def failing(tenant):
        if failures:
            raise failures.pop()
        return groups(tenant)

    monkeypatch.setattr(ruler._groups, "groups", failing)
    ruler.changed("t")

    await eventually(lambda: world.samples)


async def test_tenant_state_is_released_when_its_rules_are_deleted(rulers, world):
    rulers.put(RECORD)
    ruler = await rulers.start(world)
    await eventually(lambda: world.samples)
    assert "loki_ruler_config_last_reload_successful" in exposed(ruler)

    rulers.groups.delete("t", "ns", "g")
    await eventually(lambda: world.forgotten == ["t"])

    assert 'user="t"' not in exposed(ruler)
    assert world.released == ["t"]


async def test_group_that_moves_to_another_ruler_leaves_no_metrics(rulers, world):
    rulers.put(RECORD)
    ruler = await rulers.start(world, owns=lambda _: len(world.samples) < 2)
    await eventually(lambda: world.forgotten == ["t"])

    assert "rule_group=" not in exposed(ruler)


async def test_disabled_tenant_is_not_evaluated(rulers, world):
    rulers.put(RECORD, tenant="off")
    rulers.put(RECORD)
    ruler = await rulers.start(world)
    await eventually(lambda: world.samples)

    assert ruler.runs("off") == []


async def test_slow_group_delays_no_other_and_counts_missed_iterations(rulers, world):
    slow = asyncio.Event()
    real_ask = world.run_query

    async def run_query(tenant, query, at_ns):
        if query == "vector(9)":
            await slow.wait()
        return await real_ask(tenant, query, at_ns)

    world.run_query = run_query
    rulers.put(Rule(record="slow", expr="vector(9)"), name="slow")
    rulers.put(RECORD)
    ruler = await rulers.start(world)
    await eventually(lambda: len(world.samples) >= 5)
    slow.set()
    await eventually(lambda: metric(ruler, "rule_group_iterations_missed_total") >= 2)


async def test_alert_state_stays_in_one_stored_object_across_group_changes(
    rulers, world
):
    rulers.put(ALERT)
    ruler = await rulers.start(world)
    for number in range(3):
        count = len(world.samples)
        await eventually(lambda count=count: len(world.samples) > count + 1)
        rulers.put(ALERT, Rule(record=f"r{number}", expr="vector(1)"))
        await eventually(lambda: len(ruler.runs("t")[0].rules) == 2)
    rulers.put(RECORD)
    await eventually(lambda: len(ruler.runs("t")[0].rules) == 1)
    count = len(world.samples)
    await eventually(lambda: len(world.samples) > count + 1)

    [key] = rulers.objects.list("t/alerts/")
    assert b"alertname" not in rulers.objects.get(key)


async def test_crashed_group_is_restarted(rulers, world, monkeypatch):
    broken = []

    def restore(run, *_, **__):
        broken.append(run)
        monkeypatch.undo()
        raise AssertionError("a mistake of ours")

    rulers.put(ALERT)
    await rulers.start(world)
    await eventually(lambda: list(rulers.objects.list("t/alerts/")))
    monkeypatch.setattr(GroupRun, "restore", restore)
    other = World()
    await rulers.start(other)
    await eventually(lambda: other.samples)
    assert len(broken) == 1


async def test_new_ruler_process_restores_the_alerts_of_a_killed_ruler(rulers, world):
    """The first process is killed, so it has no graceful shutdown."""
    rulers.put(ALERT)
    first = await rulers.start(world)
    await eventually(lambda: list(rulers.objects.list("t/alerts/")))
    [before] = first.runs("t")[0].rules[0].alerts.values()
    for task in (first._task, *(each._task for each in first._tasks.values())):
        task.cancel()

    nothing = World()
    second = await rulers.start(nothing)
    await eventually(lambda: nothing.notifications)
    [alert] = second.runs("t")[0].rules[0].alerts.values()
    assert alert.state is AlertState.RESOLVED
    assert (alert.labels, alert.active_ns) == (before.labels, before.active_ns)


async def test_ruler_stopped_before_loading_alerts_does_not_overwrite_them(
    rulers, world, monkeypatch
):
    rulers.put(ALERT)
    first = await rulers.start(world, owns=lambda _: True)
    await eventually(lambda: world.notifications)
    await rulers.running.pop().stop()
    [before] = stored = list(rulers.objects.list("t/alerts/"))

    read = threading.Event()
    with monkeypatch.context() as patch:
        patch.setattr(AlertStore, "read", lambda _: read.wait(10))
        short = await rulers.start(World(), owns=lambda _: True)
        await eventually(lambda: short.runs("t"))
        await rulers.running.pop().stop()
        read.set()
    assert first.runs("t")
    assert list(rulers.objects.list("t/alerts/")) == stored
    assert b"alertname" in rulers.objects.get(before)


async def test_moved_group_keeps_its_alerts_on_the_new_ruler(rulers, world):
    owners = {"t": 0}
    rulers.put(ALERT)
    other = World()
    other.found = world.found
    first = await rulers.start(world, owns=lambda place: owners[place[0]] == 0)
    second = await rulers.start(other, owns=lambda place: owners[place[0]] == 1)
    await eventually(lambda: world.notifications)
    assert second.runs("t") == []

    owners["t"] = 1
    await eventually(lambda: other.samples)
    await eventually(lambda: not first.runs("t"))
    [before], [after] = (
        world.notifications[:1],
        second.runs("t")[0].rules[0].alerts.values(),
    )
    assert after.fired_ns == before.starts_ns
    # The group's series continue: no stale markers were written.
    assert all(None not in data.values() for _, data in world.samples)


async def test_group_stays_on_its_ruler_while_ownership_is_unknown(rulers, world):
    owned = [True]
    rulers.put(RECORD)
    ruler = await rulers.start(world, owns=lambda _: owned[0])
    await eventually(lambda: world.samples)
    [run] = ruler.runs("t")
    owned[0] = None
    count = len(world.samples)
    await eventually(lambda: len(world.samples) > count + 2)
    assert ruler.runs("t") == [run]

    other = World()
    unassigned = await rulers.start(other, owns=lambda _: None)
    await eventually(lambda: len(world.samples) > count + 4)
    assert unassigned.runs("t") == []


async def test_ruler_reports_the_status_of_groups_it_does_not_own(rulers, world):
    world.found["vector(2)"] = LimitExceeded("too much")
    rulers.put(ALERT, Rule(record="bad", expr="vector(2)"), RECORD)
    await rulers.start(world, owns=lambda _: True)
    other = await rulers.start(World(), owns=lambda _: False)
    catalog = RuleCatalog(
        rulers.groups,
        StoredAlerts(rulers.objects),
        other,
        None,
        SystemClock(),
        INTERVAL_NS,
        None,
    )

    async with asyncio.timeout(10):
        while not (statuses := await catalog.statuses("t"))[0].evaluated_ns:  # noqa: ASYNC110
            await asyncio.sleep(0.01)
    [status] = statuses
    assert [rule.health for rule in status.rules] == ["ok", "err", "ok"]
    assert status.rules[1].error == "rule evaluation failed: too much"
    assert [alert.state for alert in status.rules[0].alerts.values()] == [
        AlertState.FIRING
    ]


def test_alerts_stored_by_other_rulers_are_read_once(monkeypatch):
    """Objects are immutable, so they can be cached."""
    objects = MemoryStore()
    stores = [AlertStore(objects, alerts_prefix("t", "ns", f"g{n}")) for n in range(3)]
    for number, store in enumerate(stores):
        store.write(encode_alerts(number, ()), now_ns=S)
    alerts, read, get = StoredAlerts(objects), [], objects.get
    monkeypatch.setattr(objects, "get", lambda key: (read.append(key), get(key))[1])

    assert sorted(each.at_ns for each in alerts.of("t").values()) == [0, 1, 2]
    with monkeypatch.context() as writing:
        writing.setattr(objects, "get", get)
        stores[1].write(encode_alerts(9, ()), now_ns=2 * S)
    assert sorted(each.at_ns for each in alerts.of("t").values()) == [0, 2, 9]
    assert len(read) == 4


def test_alerts_of_an_idle_tenant_leave_the_cache(monkeypatch):
    now = SimpleNamespace(monotonic=lambda: 0)
    monkeypatch.setattr("loki_py.base.runtime.lru.time", now)
    alerts, prefix = StoredAlerts(MemoryStore()), alerts_prefix("idle", "ns", "g")
    AlertStore(alerts.store, prefix).write(encode_alerts(1, ()), now_ns=S)
    cached = alerts.of("idle")[prefix]

    now.monotonic = lambda: 3_600
    alerts.of("active")

    found = alerts.of("idle")[prefix]
    assert found == cached
    assert found is not cached


async def test_evaluation_continues_while_the_store_is_down(rulers, world, monkeypatch):
    rulers.put(RECORD)
    ruler = await rulers.start(world)
    await eventually(lambda: world.samples)

    def away(_):
        raise Unavailable("the store is away")

    monkeypatch.setattr(rulers.objects, "list", away)
    monkeypatch.setattr(rulers.objects, "folders", away)
    count = len(world.samples)
    await eventually(lambda: len(world.samples) > count + 2)
    assert len(ruler.runs("t")) == 1


def test_last_due_ns_is_the_latest_scheduled_evaluation_at_or_before_now():
    due = [last_due_ns(now, interval_ns=10, offset_ns=3) for now in (12, 13, 14, 23)]

    assert due == [3, 13, 13, 23]


def test_alert_state_written_by_a_newer_release_is_left_alone():
    objects, prefix = MemoryStore(), alerts_prefix("t", "ns", "g")
    AlertStore(objects, prefix).write(b'{"version":2,"at_ns":"other"}', now_ns=S)
    [newer] = objects.list("")

    for at_ns in (1, 2):
        store = AlertStore(objects, prefix)
        store.read()
        store.write(encode_alerts(at_ns, ()), now_ns=S)

    assert AlertStore(objects, prefix).read().at_ns == 2
    assert len(list(objects.list(""))) == 2
    assert newer in objects.list("")


def test_leftover_alerts_are_deleted_by_the_next_write_and_not_by_a_read():
    objects, prefix = MemoryStore(), alerts_prefix("t", "ns", "g")
    for at_ns in (1, 2):
        AlertStore(objects, prefix).write(encode_alerts(at_ns, ()), now_ns=at_ns * S)
    store = AlertStore(objects, prefix)

    assert StoredAlerts(objects).of("t")[prefix].at_ns == store.read().at_ns == 2
    assert len(list(objects.list(""))) == 2
    store.write(encode_alerts(3, ()), now_ns=S)
    assert len(list(objects.list(""))) == 1


def test_foreign_objects_among_rules_and_alerts_are_ignored():
    """On Azure and GCS, an empty folder looks like an empty object."""
    rulers = Rulers(objects := MemoryStore())
    rulers.put(ALERT)
    [key] = objects.list("")
    for foreign in ("t/rules/0folder", "t/alerts/folder", f"{key}.bak"):
        objects.put(foreign, b"")

    assert [each.place for each in rulers.groups.groups("t")] == [("ns", "g")]
    assert StoredAlerts(objects).of("t") == {}
