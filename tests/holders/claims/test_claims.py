"""Whatever fails, a holder's claims cover what it acknowledged, or do not count."""

import asyncio
import random

import msgspec
import pytest
from fakes.claims import LAG_NS, SETTINGS, ClaimingProcess, ClaimWorld
from fakes.format_pages import json_example
from fakes.ingester_rig import IngesterRig
from fakes.ingesters import batch_of, group_of

from loki_py.app.ingester import _withdraw_claims
from loki_py.base.time_units import DAY_NS, HOUR_NS, MINUTE_NS
from loki_py.errors import LokiError, Unavailable
from loki_py.holders.claims import ledger
from loki_py.holders.claims import own as own_claims
from loki_py.holders.claims.cleaner import ClaimSweeper, ClaimWithdrawal
from loki_py.holders.claims.desc import UNVOUCHED, claim_for, decode_header
from loki_py.holders.history import History
from loki_py.model.group_batch import GroupBatch


@pytest.fixture
def world():
    return ClaimWorld()


@pytest.fixture
async def a(world):
    process = await world.start("a")
    yield process
    await process.claims.close()


async def test_claim_is_stored_before_the_push_returns(world, a):
    assert await world.claims_of("a") == {}

    assert await a.push("t", "u") == []

    claims, now_ns = await world.claims_of("a"), world.clock.now_ns()
    assert claims.keys() == {"t", "u"}
    assert now_ns - 15 * MINUTE_NS <= claims["t"] <= now_ns - 10 * MINUTE_NS


async def test_only_much_older_lines_need_another_write(world, a):
    for age_ns in (0, -HOUR_NS, 9 * MINUTE_NS):
        await a.push("t", age_ns=age_ns)
    assert a.writes_count == 1

    for hours in range(30 * 24):  # an import that goes back in time
        await a.push("t", age_ns=hours * HOUR_NS)

    assert a.writes_count < 30
    assert (await world.claims_of("a"))["t"] <= a.held["t"]


@pytest.mark.parametrize("skew_ns", [0, 400 * DAY_NS, -400 * DAY_NS])
@pytest.mark.parametrize("oldest_ns", [-(1 << 63), -1, 0, 1 << 60, (1 << 63) - 1])
def test_claim_covers_its_timestamp_whatever_the_clock_says(oldest_ns, skew_ns):
    assert claim_for(oldest_ns, now_ns=(1 << 60) + skew_ns) < oldest_ns


async def test_new_tenants_share_transactions_that_etcd_accepts(world, a, monkeypatch):
    write, sizes = world.kv.write, []
    monkeypatch.setattr(
        world.kv, "write", lambda puts, **o: sizes.append(len(puts)) or write(puts, **o)
    )

    failed = await asyncio.gather(*(a.push(f"t{n}") for n in range(1_000)))

    assert (any(failed), len(await world.claims_of("a"))) == (False, 1_000)
    assert (len(sizes), max(sizes)) == (10, 101)


async def test_claim_is_removed_once_queriers_can_see_the_flush(world, a):
    await a.update(after_s=60)
    await a.push("t", "u", age_ns=DAY_NS)
    a.flush("t")
    a.flush("u")
    await a.push("u")

    await a.update(after_s=30)
    assert max((await world.claims_of("a")).values()) < world.clock.now_ns() - DAY_NS
    await a.update(after_s=10)

    claims = await world.claims_of("a")
    assert claims.keys() == {"u"}
    assert a.held["u"] - 15 * MINUTE_NS <= claims["u"] < a.held["u"]


@pytest.mark.parametrize(
    ("push_min", "flush_min"), [(1, 1), (1, 2), (1, 120), (7, 3), (40, 30), (90, 30)]
)
async def test_steady_tenant_causes_at_most_two_writes_an_hour(a, push_min, flush_min):
    hours = 6
    for minute in range(hours * 60):
        if minute % push_min == 0:
            await a.push("t")
        if minute % flush_min == 0 and a.held:
            a.flush("t")
        await a.update(after_s=60)

    assert 2 < a.writes_count <= 2 * hours + 1


@pytest.mark.parametrize("state", ["is_reachable", "is_full"])
async def test_without_etcd_a_push_succeeds_and_the_holder_claims_all(world, a, state):
    await a.push("t")
    setattr(world.kv, state, state == "is_full")

    assert await a.push("t") == []
    assert [*world.store.list("")] != []  # a known tenant withdraws nothing
    assert await a.push("u") == []

    setattr(world.kv, state, state != "is_full")
    assert await world.claims_of("a") is None
    await a.update()
    assert (await world.claims_of("a")).keys() == {"t", "u"}


async def test_push_does_not_wait_for_an_etcd_that_hangs(world, a, monkeypatch):
    monkeypatch.setattr(own_claims, "WRITE_S_MAX", 0)
    monkeypatch.setattr(own_claims, "WITHDRAWAL_S_MAX", 60)
    write, go_on = world.kv.write, asyncio.Event()

    async def late(*given, **named):
        await go_on.wait()
        return await write(*given, **named)

    monkeypatch.setattr(world.kv, "write", late)
    assert await a.push("t") + await a.push("u") == []
    go_on.set()

    await a.claims._widenings.next()
    assert await world.claims_of("a") is None


async def test_without_the_bucket_pushes_succeed_also_after_a_start(world, a):
    world.store.is_down = True
    b = ClaimingProcess(world, await world.register("b"))
    with pytest.raises(Unavailable):
        await b.update()

    assert await a.push("t") + await b.push("t") == []

    assert await world.claims_of("a") is None  # its voucher cannot be checked
    world.store.is_down = False
    assert ([*await world.claims_of("a")], await world.claims_of("b")) == (["t"], None)


async def test_without_both_stores_only_new_claims_fail(world, a):
    await a.push("t")
    world.kv.is_reachable, world.store.is_down = False, True

    assert await a.push("t", "u") == ["u"]

    world.store.is_down = False
    await a.push("u")
    await a.claims._withdrawals.next()
    assert await a.push("u") == []


@pytest.mark.parametrize("is_named", [False, True])
async def test_voucher_that_a_slow_withdrawal_deletes_is_replaced(
    world, a, monkeypatch, is_named
):
    go_on, remove = asyncio.Event(), a.claims._remove_vouchers

    async def slow(*, but=""):
        if not but:
            await go_on.wait()
        await remove(but=but)

    async def end_withdrawal(*_):
        go_on.set()
        await withdrawal

    async def write_voucher(write, **_):
        monkeypatch.undo()
        voucher = write()
        await end_withdrawal()
        return voucher

    monkeypatch.setattr(a.claims, "_remove_vouchers", slow)
    withdrawal = a.claims._withdrawals.next()
    await asyncio.sleep(0)
    if not is_named:
        monkeypatch.setattr(own_claims, "in_own_thread", write_voucher)
    await a.update(after_s=3_600)
    await end_withdrawal()
    assert await world.claims_of("a") is None

    await a.update(after_s=1)

    assert await world.claims_of("a") == {}


async def test_claims_end_with_their_process(world, a):
    await a.push("t")
    await world.register("a")  # an earlier release, which makes no claims

    assert await world.claims_of("a") is None


async def test_restart_keeps_the_claims_until_it_has_reviewed_them(world, a):
    await a.push("flushed", "held")
    again = ClaimingProcess(world, await world.register("a"))
    again.held = {"held": a.held["held"], "unknown": 5}

    await again.update()
    assert (await world.claims_of("a")).keys() == {"flushed", "held", "unknown"}
    await again.update(after_s=45)

    assert (await world.claims_of("a")).keys() == {"held", "unknown"}
    assert (again.writes_count, len([*world.store.list("")])) == (2, 1)


async def test_disk_that_runs_alone_claims_everything(world, a):
    _withdraw_claims(world.store, History(instance_id="a", keys={"a": a.holder}))

    assert await world.claims_of("a") is None


async def test_holder_with_damaged_files_gives_up_no_claim(world, a):
    await a.push("t")
    a.flush("t")
    a.has_losses = True
    await a.update(after_s=3_600)
    assert [*await world.claims_of("a")] == ["t"]

    again = ClaimingProcess(world, await world.register("a"))
    again.has_losses = True
    await again.update()

    assert await world.claims_of("a") is None


async def test_snapshot_of_etcd_that_lacks_a_claim_has_no_voucher(world, a):
    snapshot = world.kv.snapshot()
    await a.push("t")
    await a.update(after_s=10)

    world.kv.restore(snapshot)

    assert await world.claims_of("a") is None
    await a.update(after_s=10)
    assert [*await world.claims_of("a")] == ["t"]


async def test_process_that_saw_a_claim_notices_its_loss_and_withdraws_all(world, a):
    snapshot = world.kv.snapshot()
    await a.push("t")  # and it is killed at once
    reader = await world.new_reader(watcher := await world.new_watcher())

    world.kv.restore(snapshot)
    for _ in range(9):  # so the revision of the store reveals nothing
        await world.kv.write({"other": b""})
    await watcher.load()

    assert await world.claims_of("a", reader) is None
    await ClaimWithdrawal(world.keys, lambda: 1).withdraw()
    assert await world.claims_of("a") is None


async def test_push_notices_a_rollback_without_the_bucket(world, a):
    snapshot = world.kv.snapshot()
    await a.push("t")
    world.kv.restore(snapshot)
    world.store.is_down = True

    assert await a.push("u") == []

    world.store.is_down = False
    assert await world.claims_of("a") is None


@pytest.mark.parametrize("tenants", [(), ("u",)])
@pytest.mark.parametrize("is_vouched", [True, False])
async def test_withdrawal_that_gets_the_revision_of_a_lost_write_is_noticed(
    world, a, is_vouched, tenants
):
    snapshot = world.kv.snapshot()
    await a.push("t")
    if not is_vouched:
        await world.keys.withdraw_all()
        world.store.is_down = True
        with pytest.raises(Unavailable):
            await a.update(after_s=10)
        world.store.is_down = False
    lost = (await world.keys.read_holders()).headers["a"].revision

    world.kv.restore(snapshot)
    for _ in range(lost - 1 - (await world.kv.read("other")).revision):
        await world.kv.write({"other": b""})
    await world.keys.withdraw_all()
    assert (await world.keys.read_holders()).headers["a"].revision == lost
    await a.push(*tenants)
    await a.update(after_s=10)

    assert sorted(await world.claims_of("a")) == ["t", *tenants]


@pytest.mark.usefixtures("a")
async def test_reader_that_lacks_a_holder_learns_no_claims(world):
    await world.register("b")
    del world.holders["b"]

    assert await world.claims_of("a") is None


async def test_concurrent_reads_share_a_lookup_that_begins_after_them(
    world, a, monkeypatch
):
    reader, read, prefixes = await world.new_reader(), world.kv.read, []
    monkeypatch.setattr(
        world.kv, "read", lambda p, **o: prefixes.append(p) or read(p, **o)
    )
    await asyncio.gather(*(world.claims_of("a", reader) for _ in range(50)))
    await world.claims_of("a", reader)
    assert len(prefixes) == 3  # the claims themselves are cached

    await a.push("t")

    assert [*await world.claims_of("a", reader)] == ["t"]


async def test_sweep_deletes_only_the_claims_of_former_holders(world, a):
    b = await world.start("b")
    await a.push("t")
    await b.push(*map(str, range(300)))
    await world.kv.delete(SETTINGS.of_holders.instance_key("b"))

    await ClaimSweeper(world.keys, world.store).sweep()

    stored = [*(await world.kv.read("p/")).entries, *world.store.list("")]
    assert [key for key in stored if "/b" in key] == []
    assert [*await world.claims_of("a")] == ["t"]


@pytest.mark.parametrize("seed", range(5))
async def test_claims_that_count_cover_all_that_was_acknowledged(world, a, seed):
    """Pushes, updates and lookups interleave, while both stores come and go."""
    rng, acknowledged, counted = random.Random(seed), {}, 0

    async def push():
        tenant, age_ns = f"t{rng.randrange(60)}", rng.randrange(100) * HOUR_NS
        ns = world.clock.now_ns() - age_ns
        if not await a.push(tenant, age_ns=age_ns):
            acknowledged[tenant] = min(ns, acknowledged.get(tenant, ns))

    async def keep():
        while True:
            try:
                await a.update(after_s=4)
            except LokiError:
                await asyncio.sleep(0)

    keeper = asyncio.create_task(keep())
    for _ in range(60):
        world.kv.is_reachable = rng.random() < 0.8
        world.store.is_down = rng.random() < 0.2
        await asyncio.gather(*(push() for _ in range(3)))
        world.kv.is_reachable, world.store.is_down = True, False
        while rng.random() < 0.7:
            if (claims := await world.claims_of("a")) is not None:
                assert all(claims[t] <= ns for t, ns in acknowledged.items())
                counted += 1
    keeper.cancel()

    assert counted


def test_header_has_the_documented_form_and_others_vouch_for_nothing():
    example = json_example("claims.md", "claims-header")
    header = decode_header(example)

    assert (header.started_ns, msgspec.json.encode(header)) == (2, example)
    for value in (example.replace(b":1,", b":2,"), example.replace(b'"01', b'"../')):
        assert decode_header(value) == UNVOUCHED
    assert {decode_header(example[:n]) for n in range(len(example))} == {UNVOUCHED}


async def test_ingester_holds_entries_until_queriers_can_see_their_flush(tmp_path):
    rig = IngesterRig(tmp_path)
    rig.settings = {"index_lag_ns": LAG_NS}
    now_ns = rig.clock.now_ns()
    async with rig.ingester(stop=False) as ingester:
        await ingester.push(group_of("t", rig.batch((0, 0, "a"), (1, -5, "b"))))
        assert ingester.held_from_ns("t") == now_ns - 5 * 10**9
        await ingester.flush()
        rig.clock.advance(LAG_NS - 1)
        await ingester.push(group_of("t", rig.batch((0, 0, "c"))))
        assert ingester.held_from_ns("t") == now_ns - 5 * 10**9
        rig.clock.advance(1)
        assert ingester.held_from_ns("t") == now_ns + LAG_NS - 1
        assert ingester.held_from_ns("u") is None
        await ingester.stop()
    async with rig.ingester() as ingester:  # when the flush was is unknown now
        assert ingester.held_from_ns("t") == now_ns - 5 * 10**9


async def test_push_fails_only_for_the_tenants_without_a_claim(tmp_path):
    class Refusing:
        async def cover(self, oldest_ns):
            self.oldest_ns = oldest_ns
            return ["u"]

    rows = [({"app": "a"}, 7, "x"), ({"app": "a"}, 5, "y"), ({"app": "b"}, 9, "z")]
    one = GroupBatch.of_tenant("t", batch_of(rows))
    group = GroupBatch(one.rows, (0, 2, 3), (0, 1, 2), ("t", "u"), (0, 0))
    async with IngesterRig(tmp_path).ingester() as ingester:
        ingester._intake.claims = claims = Refusing()
        result = await ingester.push(group)

    assert claims.oldest_ns == {"t": 5, "u": 9}
    assert {n: type(e) for n, e in result.rejected.items()} == {1: Unavailable}


def test_review_of_many_claims_is_spread_over_several_calls(monkeypatch):
    monkeypatch.setattr(ledger, "REVIEWS_MAX", 2)
    claims = ledger.ClaimLedger()
    claims.load(dict.fromkeys("abcd", 0), review_ns=0)
    claims.granted["e"] = 0
    claims.note_flush("e", review_ns=0)

    changes = [
        claims.narrow(lambda _: None, now_ns=0, monotonic_ns=n) for n in range(4)
    ]

    assert [[*each] for each in changes] == [["e", "a"], ["b", "c"], ["d"], []]
    assert claims.granted == {}
