"""Compaction rounds: failures are isolated per tenant, and idle tenants are cheap."""

import os

import pytest
from fakes.compactors import DAY, DELAY, HOUR, NOON

from loki_py.base.encoding.ulid import ulid_of
from loki_py.compaction.service import IDLE_ROUNDS
from loki_py.compaction.verify import findings_of, rebuild_index
from loki_py.errors import UnknownVersion
from loki_py.index import files
from loki_py.model.object_keys import day_of


def findings(world):
    return findings_of(world.store, "t", lambda *_: None)


def flush_newer(world, monkeypatch):
    with monkeypatch.context() as patch:
        patch.setattr(files, "FORMAT_VERSION", 99)
        return world.flush(5)


@pytest.mark.parametrize("fault", ["bug", "request", "newer index"])
async def test_failure_of_one_tenant_is_counted_and_stops_no_other(
    world, monkeypatch, fault
):
    for tenant in "tu":
        world.flush(0, tenant=tenant)
        world.flush(1, tenant=tenant)
        world.delete('{app="app1"}', tenant)
    name = {
        "bug": lambda: world.objects("packs")[0],
        "request": lambda: world.objects("deletes")[0],
        "newer index": lambda: flush_newer(world, monkeypatch),
    }[fault]()
    if fault == "request":
        world.store.put(name, b"{")
    size = world.store.open_input

    def open_input(key, _tail_bytes=0):
        assert not (fault == "bug" and key == name), name
        return size(key)

    monkeypatch.setattr(world.store, "open_input", open_input)
    before = world.objects()

    done = await world.settle()

    assert [name in work.problem for work in done if work.tenant == "t"] == [True] * 2
    assert world.metric("loki_compactor_failures_total") == 2
    assert world.objects() == before
    assert world.states("u") == ["processed"]
    assert len(world.lines_on_disk("u")) == 20


@pytest.mark.parametrize("kind", ["packs", "index"])
async def test_damaged_object_is_quarantined_and_the_rest_is_merged(world, kind):
    for hour in range(3):
        world.flush(hour)
    key = world.objects(kind)[0]
    data = world.store.get(key)
    world.store.put(key, data[:-30] + bytes(30))

    assert (await world.settle())[0].entries == 30
    [(_, _, problem)] = world.compactor.set_aside()
    assert key in problem
    assert world.metric("loki_compactor_set_aside_objects") == 1

    world.store.put(key, data)
    await world.settle()
    assert world.compactor.set_aside() == []
    assert len(world.lines_on_disk()) == len(await world.rows()) == 45


async def test_compactor_skips_tenants_that_it_does_not_own(world):
    for tenant in "tu":
        world.flush(0, tenant=tenant)
        world.flush(1, tenant=tenant)
    world.restart(owns=lambda tenant: tenant == "u")

    assert [work.tenant for work in await world.run()] == ["u"]


async def test_idle_tenant_is_listed_at_most_four_times_an_hour(world, monkeypatch):
    world.flush(0)
    world.set_limits(retention_period="8760h")
    await world.settle()
    prefixes, listing = [], world.store.list
    monkeypatch.setattr(world.store, "list", lambda p: prefixes.append(p) or listing(p))

    for _ in range(5 * IDLE_ROUNDS):
        world.clock.advance(HOUR // IDLE_ROUNDS)
        await world.compactor.run_scheduled()

    assert 5 <= sum(prefix.startswith("t/") for prefix in prefixes) <= 4 * 5


async def test_expired_pattern_files_are_deleted_after_the_delay(world):
    """This holds even if the tenant has no other objects."""
    for age in (3, 4):
        at_ns = NOON - age * DAY
        ulid = ulid_of(at_ns, bytes(10))
        world.store.put(f"t/patterns/{day_of(at_ns)}/{ulid}-i.parquet", b"")
    world.set_limits(retention_period="24h")

    await world.run()
    assert len(world.objects("patterns")) == 2
    await world.run(after=DELAY)
    assert world.objects("patterns") == []


async def test_preview_is_read_only_and_predicts_the_deletions(world):
    for hour in (-96, -48, 0, 1):
        world.flush(hour)
    world.set_limits(retention_period="96h")
    request = world.requests.create(
        "t", '{app="app1"}', start_ns=0, end_ns=NOON - DAY, now_ns=NOON
    )
    before = {key: world.store.get(key) for key in world.store.list("")}

    async def preview():
        planned, failed = await world.compactor.preview(closed=True)
        assert failed == []
        assert all(each.bytes == len(before[each.key]) for each in planned)
        return planned

    planned = await preview()
    assert list(world.store.list("")) == list(before)
    assert {(each.key.split("/")[2], each.reason, each.detail) for each in planned} == {
        ("2023-11-10", "delete_request", request.id),
        ("2023-11-12", "delete_request", request.id),
        ("2023-11-14", "replaced", ""),
    }
    assert {each.action for each in planned} == {"hide"}
    await world.run()
    assert {each.action for each in await preview()} == {"wait"}
    world.clock.advance(DELAY)
    assert {each.action for each in await preview()} == {"delete"}
    await world.run()
    gone = {key for key in before if key[0] == "t"} - set(world.objects())
    assert gone == {each.key for each in planned}


async def test_preview_shows_days_hidden_and_restored_by_the_size_limit(world):
    old = world.flush(-24)
    world.flush(0)
    world.set_limits(retention_bytes=1)

    async def row():
        planned, _ = await world.compactor.preview()
        [found] = (each for each in planned if each.key == old)
        return found.action, found.reason

    assert await row() == ("hide", "size_limit")
    await world.run()
    world.set_limits()
    assert await row() == ("restore", "size_limit")


@pytest.mark.parametrize("is_merged", [False, True])
@pytest.mark.parametrize("kind", ["index", "packs"])
@pytest.mark.parametrize("is_lost", [False, True])
async def test_each_problem_that_verify_finds_comes_with_a_working_repair(
    world, is_merged, kind, is_lost
):
    world.flush(0)
    world.flush(-24, 1)
    if is_merged:
        await world.run()
    assert findings(world) == []
    file = world.live()[0]
    key = file.key if kind == "index" else file.packs[0].key
    data = world.store.get(key)
    world.store.delete(key)
    if not is_lost:
        world.store.put(key, data[:9] + bytes(9) + data[18:])
    before = world.backup()

    found = findings(world)

    assert world.backup() == before
    assert (file.packs[0].key if is_lost else key) in found[0].problem
    assert ("loki-py compact" in found[0].repair) == (is_merged and kind == "packs")
    if kind == "packs":
        world.store.delete(key)
    days = list(rebuild_index(world.space, "t"))
    assert not any(day.problems for day in days)
    assert [key for day in days for key in day.lost] == [key] * (kind == "packs")
    assert findings(world) == []
    is_lossless = is_merged or kind == "index"
    assert len(await world.rows()) == (45 if is_lossless else 30)


async def test_index_of_a_newer_release_is_reported_and_left_alone(world, monkeypatch):
    key = flush_newer(world, monkeypatch)

    assert f"{key} was written by a newer release" in findings(world)[0].problem
    with pytest.raises(UnknownVersion, match=key):
        list(rebuild_index(world.space, "t"))
    with pytest.raises(AssertionError, match="newer release"):
        await world.rows()
    assert len(world.objects()) == 2


async def test_round_removes_the_files_of_a_merge_that_was_killed(world):
    """Cleanup of these temporary files cannot wait for the next merge.

    That merge may never come, and the files may hold lines that a user deletes later.
    """
    world.restart(scratch=world.space.folder)
    world.space.folder.mkdir(exist_ok=True)
    (leftover := world.space.folder / "20249.parquet").write_bytes(b"secret")

    await world.compactor.run_scheduled()

    assert not leftover.exists()


async def test_round_removes_only_old_merge_files_of_other_instance_ids(
    world, tmp_path
):
    world.restart(scratch=tmp_path / "compactor" / "new-host")
    (other := tmp_path / "compactor" / "old-host").mkdir(parents=True)
    ages = {"1.parquet": 2, "0.arrows": 2, "1.arrows": -400, "2.parquet": 0, "db": 2}
    for name, days in ages.items():
        (other / name).touch()
        os.utime(other / name, ns=(world.clock.now_ns() - days * DAY,) * 2)

    await world.compactor.run_scheduled()

    assert sorted(path.name for path in other.iterdir()) == ["2.parquet", "db"]
