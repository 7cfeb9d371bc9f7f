"""Deletion is suspended (held) if retention may have been shortened by mistake.

This happens if a tenant's override vanishes, or if another installation that uses the
same object store has a longer retention.
"""

import asyncio
import json

import pytest
from fakes.compactors import DAY, World
from fakes.format_pages import json_example
from fakes.memory_kv import MemoryKv

from loki_py.compaction import installations
from loki_py.compaction.retention_rules import ActiveRetentionRules
from loki_py.config.limits import Limits, StaticOverrides
from loki_py.config.runtime_files import parse_runtime_files
from loki_py.datadir.installation import id_in_directory
from loki_py.ring.identity import id_in_cluster

SHORT, LONG = {"retention_period": "48h"}, {"retention_period": "2400h"}
ALL, RECENT = 30, 15


def by_stream(selector, period):
    return {"retention_stream": [{"selector": selector, "period": period}]}


@pytest.fixture
def world(world):
    """Two tenants, each with lines from five days ago and from yesterday."""
    for tenant in "tu":
        world.flush(-96, tenant=tenant)
        world.flush(0, tenant=tenant)
    return world


def beside(world, installation, **limits):
    other = World(world.space.folder, world.store, installation=installation)
    other.clock, other.space = world.clock, world.space
    other.set_limits(**limits)
    other.restart()
    return other


def records(world):
    return list(world.store.list(installations.PREFIX))


@pytest.mark.parametrize("start", ["running", "restart", "new disk"])
@pytest.mark.parametrize(
    ("defaults", "override"),
    [
        (SHORT, LONG),
        (SHORT, {"retention_period": "0s"}),
        (SHORT, by_stream('{app=~".+"}', "2400h")),
        ({"retention_bytes": 1}, {"retention_bytes": "1GB"}),
    ],
)
async def test_vanished_override_suspends_deletion_for_its_tenant_only(
    world, defaults, override, start
):
    world.set_limits(**defaults)
    world.set_overrides(t=override, u=override)
    await world.run()

    world.set_overrides(
        t={"max_line_size": 100}, u=override | defaults | {"retention_stream": []}
    )
    if start == "new disk":
        world.installation = f"{2:026}"
    for _ in range(3):  # long enough for the old disk's record to count as abandoned
        if start != "running":
            world.restart()
        await world.run()
        await world.run(after=4 * DAY)

    assert len(world.lines_on_disk("t")) == len(await world.rows("t")) == ALL
    assert len(await world.rows("u")) < ALL
    [reason] = world.compactor.held()
    assert f"no longer set {next(iter(override))} for 't'" in reason
    assert world.metric("loki_compactor_deletion_held") == 1


@pytest.mark.parametrize("end", ["override is back", "confirmed"])
async def test_deletion_resumes_once_the_override_returns_or_an_operator_confirms(
    world, end
):
    world.set_limits(**SHORT)
    world.set_overrides(t=LONG)
    await world.run()
    world.set_overrides()
    request = world.delete('{app="app0"}')
    await world.settle()
    assert (len(world.lines_on_disk()), world.states()) == (ALL, ["received"])
    world.cancel(request)

    if end == "confirmed":
        await beside(world, 1, **SHORT).compactor.confirm()  # same installation id
    else:
        world.set_overrides(t=LONG)
    await world.settle()

    assert len(world.lines_on_disk()) == (RECENT if end == "confirmed" else ALL)
    assert world.compactor.held() == []
    assert world.metric("loki_compactor_deletion_held") == 0


async def switch_retention_off(world):
    world.restart(is_enabled=False)
    await world.run()


async def confirm_elsewhere(world):
    await beside(world, 2, **LONG).compactor.confirm()


async def pause_beside_another(world):
    other = beside(world, 2, **LONG)
    await other.run()
    await other.run(after=installations.ABANDONED_NS + DAY)
    other.set_limits(**SHORT)
    other.compactor.tools.policy.holds.update()


async def cut_the_record(world):
    [key] = records(world)
    world.store.put(key, world.store.get(key)[:40])


@pytest.mark.parametrize(
    "event",
    [switch_retention_off, confirm_elsewhere, pause_beside_another, cut_the_record],
)
async def test_deletion_hold_for_a_vanished_override_survives_unrelated_events(
    world, event
):
    world.set_limits(**SHORT)
    world.set_overrides(t=LONG)
    await world.run()
    world.set_overrides()
    await world.run()

    await event(world)
    world.restart()
    await world.settle()
    await world.settle()

    assert len(world.lines_on_disk()) == ALL
    assert any("'t'" in reason for reason in world.compactor.held())


async def test_deletion_hold_is_reported_before_the_first_compaction_round(world):
    beside(world, 2)
    world.set_limits(**SHORT)
    world.restart()

    await world.compactor.start()
    async with asyncio.timeout(30):
        while not world.metric("loki_compactor_deletion_held"):  # noqa: ASYNC110
            await asyncio.sleep(0.005)
    await world.compactor.stop()

    assert len(world.compactor.held()) == 2


@pytest.mark.parametrize("change", [(b'"version":1', b'"version":2'), (b"{", b"?")])
async def test_unreadable_installation_record_suspends_deletion_until_confirmed(
    world, change
):
    beside(world, 2, **SHORT)
    [key] = [key for key in records(world) if key.endswith("02.json")]
    world.store.put(key, world.store.get(key).replace(*change))
    world.set_limits(**SHORT)

    await world.settle()
    assert len(world.lines_on_disk()) == ALL
    assert f"{key} cannot be read" in world.compactor.held()[0]

    await world.compactor.confirm()
    await world.settle()
    assert len(world.lines_on_disk()) == RECENT


async def test_nothing_expires_if_another_installation_has_retention_disabled(world):
    production = beside(world, 2, **SHORT)
    await switch_retention_off(production)
    world.set_limits(**SHORT)

    await world.settle()

    assert len(world.lines_on_disk()) == ALL
    assert production.compactor.held() == []


async def test_number_of_abandoned_installation_records_is_bounded(world, monkeypatch):
    monkeypatch.setattr(installations, "RECORDS_MAX", 2)
    for number in range(2, 7):
        beside(world, number)
    await world.run()

    await world.run(after=installations.ABANDONED_NS + DAY)

    assert len(records(world)) <= 3


async def test_no_lines_are_erased_if_an_override_vanishes_during_the_deletion_delay(
    world,
):
    world.set_limits(retention_period="1h")
    world.set_overrides(t=SHORT)
    await world.run()

    world.set_overrides()
    await world.settle()

    assert len(world.lines_on_disk()) == ALL


async def test_vanished_override_with_a_shorter_retention_does_not_suspend_deletion(
    world,
):
    world.set_limits(**LONG)
    world.set_overrides(t=SHORT)
    await world.run()
    world.set_overrides()
    await world.run()

    world.set_limits(**SHORT)
    await world.settle()

    assert (len(world.lines_on_disk()), world.compactor.held()) == (RECENT, [])


@pytest.mark.parametrize("theirs", [{}, LONG, SHORT | by_stream('{a="b"}', "100h")])
async def test_other_installation_with_a_longer_retention_suspends_deletion(
    world, theirs
):
    production = beside(world, 2, **theirs)
    world.set_limits(**SHORT)

    for _ in range(3):
        production.compactor.tools.policy.holds.update()
        await world.run()
        await world.run(after=4 * DAY)

    assert len(world.lines_on_disk()) == len(await world.rows()) == ALL
    assert f"(c-0 with id {2:026}, last seen 2023" in world.compactor.held()[0]
    assert len(records(world)) == 2


async def test_deletion_is_suspended_only_for_tenants_retained_longer_elsewhere(world):
    production = beside(world, 2, **SHORT)
    production.set_overrides(t=LONG)
    production.compactor.tools.policy.holds.update()
    world.set_limits(**SHORT)

    await world.settle()

    assert [len(world.lines_on_disk(tenant)) for tenant in "tu"] == [ALL, RECENT]


async def test_installation_that_appears_during_the_deletion_delay_prevents_deletion(
    world,
):
    world.set_limits(**SHORT)
    await world.run()
    production = beside(world, 2)

    await world.settle()
    assert len(world.lines_on_disk()) == ALL

    await production.run()
    assert len(await world.rows()) == ALL


@pytest.mark.parametrize("end", ["confirmed", "abandoned"])
async def test_deletion_resumes_on_confirmation_or_if_other_installation_is_abandoned(
    world, end
):
    beside(world, 2)
    world.set_limits(**SHORT)
    await world.run()

    if end == "confirmed":
        await world.compactor.confirm()
    else:
        await world.run(after=installations.ABANDONED_NS + DAY)
    await world.settle()

    assert len(world.lines_on_disk()) < ALL
    assert world.compactor.held() == []


@pytest.mark.parametrize(
    ("ours", "theirs", "is_shorter"),
    [
        (SHORT, SHORT, False),
        (LONG, SHORT, False),
        ({}, SHORT, False),
        (by_stream('{a="b"}', "48h"), {}, True),
        (LONG, LONG | by_stream('{a="b"}', "48h"), False),
        (LONG | by_stream('{a="b"}', "72h"), LONG | by_stream('{a="b"}', "48h"), False),
        (LONG | by_stream('{a="b"}', "48h"), LONG | by_stream('{a="b"}', "72h"), True),
        (LONG | by_stream('{a="b"}', "48h"), LONG | by_stream('{a="c"}', "48h"), True),
        ({"retention_bytes": 5}, {"retention_bytes": 4}, False),
        ({"retention_bytes": 5}, {}, True),
    ],
)
def test_retention_rules_count_as_shorter_if_any_stream_may_lose_entries(
    ours, theirs, is_shorter
):
    own, other = (
        ActiveRetentionRules(StaticOverrides(Limits.from_mapping(each)))()
        for each in (ours, theirs)
    )

    assert own.is_shorter_than(other, "t") == is_shorter


def test_retention_with_a_disk_usage_limit_counts_as_shorter_than_without():
    limited, unlimited = (
        ActiveRetentionRules(StaticOverrides(), share)() for share in (0.5, 0)
    )

    assert limited.is_shorter_than(unlimited, "t")
    assert not unlimited.is_shorter_than(limited, "t")


async def test_installation_record_matches_the_example_in_the_docs(world):
    world.set_limits(**SHORT)
    world.set_overrides(t=LONG)
    await world.compactor.confirm()

    [key] = records(world)

    assert world.store.get(key) == json_example("compactor.md", "installation")


async def test_installation_keeps_its_first_id(world, tmp_path):
    first, second, kv = f"{1:026}", f"{2:026}", MemoryKv(world.clock)

    assert [id_in_directory(tmp_path, each) for each in (first, second)] == [first] * 2
    assert [await id_in_cluster(kv, "a/", each) for each in (first, second)] == [
        first
    ] * 2
    assert await id_in_cluster(kv, "b/", second) == second


async def test_confirmation_outlasts_starts_with_empty_disks(world):
    await beside(world, 2, **LONG).run()
    world.clock.advance(10**9)
    await beside(world, 3, **SHORT).compactor.confirm()

    for installation in (4, 5):
        world.clock.advance(10**9)
        restarted = beside(world, installation, **SHORT)
        await restarted.run()

        assert restarted.compactor.held() == []


def upgrade(world, *files, has_records=True):
    """Restart with these runtime files, in a store that release 0.3.0 has used."""
    for key in records(world):
        record = json.loads(world.store.get(key))
        del record["misread"]
        world.store.delete(key)
        if has_records:
            world.store.put(key, json.dumps(record).encode())
    texts = {
        str(number): json.dumps({"overrides": each})
        for number, each in enumerate(files)
    }
    world.tenants = parse_runtime_files(texts, world.defaults).tenants
    world.restart()


TWO_FILES = {"t": SHORT, "u": SHORT}, {"t": {"ingestion_rate_mb": 9}}


@pytest.mark.parametrize("has_records", [True, False])
async def test_corrected_reading_that_shortens_retention_waits_for_an_operator(
    world, has_records
):
    upgrade(world, *TWO_FILES, has_records=has_records)
    for _ in range(3):
        await world.run()
        await world.run(after=4 * DAY)
        world.restart()
    await world.run()

    assert len(world.lines_on_disk("t")) == ALL
    assert len(await world.rows("u")) < ALL
    [reason] = world.compactor.held()
    assert "may read a shorter retention for 't'" in reason

    world.compactor.tools.policy.holds.confirm()
    world.restart()
    await world.run()

    assert world.compactor.held() == []
    assert len(await world.rows("t")) < ALL


async def test_override_without_a_value_that_now_inherits_a_period_is_held(world):
    world.set_limits(**SHORT)

    upgrade(world, {"t": {"retention_period": None}}, has_records=False)
    await world.run()

    assert (len(await world.rows("t")), len(await world.rows("u"))) == (ALL, RECENT)


async def test_two_files_are_not_held_in_a_store_that_this_release_has_used(world):
    texts = {
        str(n): json.dumps({"overrides": each}) for n, each in enumerate(TWO_FILES)
    }
    world.tenants = parse_runtime_files(texts, world.defaults).tenants

    await world.run()

    assert len(await world.rows("t")) == RECENT


@pytest.mark.parametrize("is_former", [False, True])
async def test_single_process_that_became_a_member_is_no_other_installation(
    world, is_former
):
    world.set_limits(**LONG)
    await world.run()
    member = beside(world, f"{2:026}", **SHORT)
    own = member.compactor.tools.policy.holds.installations
    own.former_id = world.installation if is_former else ""

    await member.run()

    assert ("another installation" in own.reason("t")) != is_former
