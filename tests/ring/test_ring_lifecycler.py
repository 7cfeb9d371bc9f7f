"""The lifecycler: joining, heartbeats, leaving, and outages of the store."""

import asyncio
from unittest.mock import AsyncMock

import pytest
from fakes.memory_kv import MemoryKv
from fakes.rings import NS_PER_S

from loki_py.base.runtime.clock import ManualClock
from loki_py.ring.desc import InstanceState
from loki_py.ring.encoding import decode_instance, encode
from loki_py.ring.kv.abc import KvUnavailable
from loki_py.ring.lifecycler import InstanceSuperseded, Lifecycler
from loki_py.ring.settings import OwnInstance, RingSettings
from loki_py.ring.tokens import shares_of

SETTINGS = RingSettings("ingester")
TOKENS_COUNT = 8


@pytest.fixture
def clock():
    return ManualClock()


@pytest.fixture
def kv(clock):
    return MemoryKv(clock)


@pytest.fixture
def spawn(kv, clock):
    """Return a factory of lifecyclers, each standing for a new process."""

    def make(name="ingester-0", *, path=None, address="here:1"):
        clock.advance(1)
        own = OwnInstance(name, address, tokens_count=TOKENS_COUNT)
        return Lifecycler(kv, SETTINGS, own, clock=clock, tokens_path=path)

    return make


async def written(kv, name="ingester-0"):
    """Return the instance as others see it, or None if it has no entry."""
    entry = (await kv.read(SETTINGS.instances_prefix)).entries.get(
        SETTINGS.instance_key(name)
    )
    return None if entry is None else decode_instance(entry.value)


async def joined(lifecycler):
    lifecycler.join()
    await lifecycler.beat()
    return lifecycler


async def states_seen(kv, during):
    """Return the states that a watch sees while `during` runs."""
    revision = (await kv.read(SETTINGS.instances_prefix)).revision
    watch = kv.watch(SETTINGS.instances_prefix, after_revision=revision)
    await anext(watch)
    await during
    changes = await anext(watch)
    await watch.aclose()
    return [decode_instance(c.entry.value).state for c in changes]


async def test_new_instance_registers_as_pending_without_tokens(spawn, kv):
    lifecycler = spawn()
    await lifecycler.beat()

    assert (await written(kv)).state is InstanceState.PENDING
    assert (await written(kv)).tokens == ()
    assert "PENDING" in lifecycler.reason_not_ready()


async def test_joining_instance_is_seen_joining_and_then_active(spawn, kv):
    lifecycler = spawn()
    await lifecycler.beat()
    lifecycler.join()

    seen = await states_seen(kv, lifecycler.beat())

    assert seen[-2:] == [InstanceState.JOINING, InstanceState.ACTIVE]
    assert len((await written(kv)).tokens) == TOKENS_COUNT
    assert lifecycler.reason_not_ready() is None


async def test_leaving_instance_keeps_its_tokens_and_is_not_ready(spawn, kv):
    lifecycler = await joined(spawn())
    tokens = lifecycler.desc.tokens

    lifecycler.leave()
    await lifecycler.beat()

    assert (await written(kv)).state is InstanceState.LEAVING
    assert (await written(kv)).tokens == tokens
    assert "leaving" in lifecycler.reason_not_ready()


async def test_stopped_instance_is_removed_from_the_ring(spawn, kv):
    lifecycler = await joined(spawn())

    await lifecycler.stop()

    assert await written(kv) is None


async def test_heartbeat_updates_the_timestamp_and_renews_the_entry(spawn, kv, clock):
    lifecycler = await joined(spawn())
    for _ in range(20):
        clock.advance(60 * NS_PER_S)
        await lifecycler.beat()

    assert (await written(kv)).heartbeat_ns == clock.now_ns()


async def test_silent_instance_is_forgotten_without_an_operator(spawn, kv, clock):
    await joined(spawn())

    clock.advance((SETTINGS.lease_s + 1) * NS_PER_S)

    assert await written(kv) is None


async def test_restarted_instance_takes_its_tokens_from_the_ring(spawn, kv):
    tokens = (await joined(spawn())).desc.tokens

    again = await joined(spawn())

    assert again.desc.tokens == tokens == (await written(kv)).tokens


async def test_forgotten_instance_takes_its_tokens_from_its_file(spawn, tmp_path):
    path = tmp_path / "tokens.json"
    first = await joined(spawn(path=path))
    await first.stop()
    await joined(spawn("ingester-1"))

    again = await joined(spawn(path=path))

    assert again.desc.tokens == first.desc.tokens


async def test_restarted_instance_publishes_its_tokens_while_still_pending(
    spawn, kv, tmp_path
):
    """The tokens tell readers that the instance may hold entries."""
    path = tmp_path / "tokens.json"
    first = await joined(spawn(path=path))
    await first.stop()

    await spawn(path=path).beat()

    assert (await written(kv)).state is InstanceState.PENDING
    assert (await written(kv)).tokens == first.desc.tokens


@pytest.mark.parametrize(
    "text", ["", "{", '{"version":2,"tokens":[1]}', '{"version":1,"tokens":[-1]}']
)
async def test_damaged_tokens_file_leads_to_new_tokens(spawn, tmp_path, text):
    path = tmp_path / "tokens.json"
    path.write_text(text)

    lifecycler = await joined(spawn(path=path))

    assert len(lifecycler.desc.tokens) == TOKENS_COUNT


async def test_instance_replaces_tokens_that_another_took_while_it_was_away(
    spawn, clock
):
    """Two instances never have a token in common."""
    first = await joined(spawn())
    clock.advance((SETTINGS.lease_s + 1) * NS_PER_S)
    thief = spawn("thief")
    thief.desc = type(thief.desc)(
        "thief", "there:1", InstanceState.PENDING, tokens=first.desc.tokens[:3]
    )
    await joined(thief)

    await first.beat()

    assert first.desc.state is InstanceState.ACTIVE
    assert not set(first.desc.tokens) & set(thief.desc.tokens)
    assert len(first.desc.tokens) == TOKENS_COUNT


async def test_instance_stays_ready_in_an_outage_and_registers_again(spawn, kv, clock):
    lifecycler = await joined(spawn())
    tokens = lifecycler.desc.tokens
    kv.is_reachable = False
    for _ in range(3):
        clock.advance(60 * NS_PER_S)
        with pytest.raises(KvUnavailable):
            await lifecycler.beat()
    assert lifecycler.reason_not_ready() is None

    kv.is_reachable = True
    assert await written(kv) is None
    await lifecycler.beat()

    assert (await written(kv)).state is InstanceState.ACTIVE
    assert (await written(kv)).tokens == tokens


async def test_start_during_a_store_outage_is_reported_in_readiness(spawn, kv):
    kv.is_reachable = False
    lifecycler = spawn()
    await lifecycler.start()
    lifecycler.join()

    assert "PENDING: the key-value store in memory is away" in (
        lifecycler.reason_not_ready()
    )
    await lifecycler.stop()


async def test_live_instance_registers_again_after_it_was_forgotten(spawn, kv):
    lifecycler = await joined(spawn())
    await kv.delete(SETTINGS.instance_key("ingester-0"))

    await lifecycler.beat()

    assert (await written(kv)) == lifecycler.desc


async def test_instance_recognises_its_own_write_after_the_response_was_lost(spawn, kv):
    lifecycler = await joined(spawn())
    key = SETTINGS.instance_key("ingester-0")
    await kv.write({key: encode(lifecycler.desc)}, lease=lifecycler._lease)

    await lifecycler.beat()

    assert lifecycler.reason_not_ready() is None


async def test_second_process_with_the_same_id_supersedes_the_first(spawn, kv):
    first = await joined(spawn())
    await joined(spawn(address="there:2"))

    with pytest.raises(InstanceSuperseded, match="used by another process, at there:2"):
        await first.beat()
    assert (await written(kv)).address == "there:2"
    with pytest.raises(InstanceSuperseded):
        await first.beat()
    first._note_error("superseded")
    assert first.reason_not_ready() == "ingester ring: superseded"


async def test_instance_replaces_its_outdated_entry_after_the_store_is_restored(
    spawn, kv
):
    await joined(spawn())
    snapshot = kv.snapshot()
    second = await joined(spawn(address="there:2"))

    kv.restore(snapshot)
    await second.beat()

    assert (await written(kv)).address == "there:2"
    assert second.reason_not_ready() is None


async def test_instance_that_gave_up_its_tokens_restarts_without_tokens(
    spawn, kv, tmp_path
):
    """Otherwise reads would count it as missing at startup, although it has no data."""
    first = await joined(spawn(path=tmp_path / "tokens"))
    await first.give_up_tokens()
    assert await written(kv) is None

    await spawn(path=tmp_path / "tokens").beat()

    assert (await written(kv)).tokens == ()


async def test_superseded_process_does_not_delete_its_successors_entry(spawn, kv):
    first = await joined(spawn())
    await joined(spawn(address="there:2"))
    with pytest.raises(InstanceSuperseded):
        await first.beat()

    await first.stop()

    assert (await written(kv)).address == "there:2"


async def test_five_concurrent_joiners_choose_tokens_one_at_a_time(spawn):
    """Each instance chooses tokens from a ring that includes all earlier choices."""
    five = [spawn(f"ingester-{n}") for n in range(5)]

    await asyncio.gather(*(joined(lifecycler) for lifecycler in five))

    shares = shares_of({i.desc.instance_id: i.desc.tokens for i in five})
    assert max(shares.values()) < 0.25
    assert all(i.desc.state is InstanceState.ACTIVE for i in five)


async def test_many_concurrent_joiners_need_few_reads_each(spawn, kv, monkeypatch):
    monkeypatch.setattr(kv, "read", AsyncMock(wraps=kv.read))

    await asyncio.gather(*(joined(spawn(f"ingester-{n}")) for n in range(40)))

    assert kv.read.await_count < 40 * 15


async def test_tokens_are_not_chosen_while_a_ring_entry_has_a_newer_version(spawn, kv):
    """Tokens chosen without knowing all other tokens could collide with them."""
    await joined(spawn("ingester-9"))
    key = SETTINGS.instance_key("ingester-9")
    desc = await written(kv, "ingester-9")
    newer = encode(desc).replace(b":1,", b":7,", 1)
    await kv.write({key: newer})
    lifecycler = spawn()
    await lifecycler.start()

    assert "version 7" in lifecycler.reason_not_ready()
    await lifecycler.stop()


async def test_background_task_sends_a_heartbeat_immediately_after_join(spawn, kv):
    lifecycler = spawn()
    await lifecycler.start()
    watch = kv.watch(SETTINGS.instances_prefix, after_revision=1)

    lifecycler.join()
    async with asyncio.timeout(30):
        async for changes in watch:
            if [c for c in changes if b"ACTIVE" in c.entry.value]:
                break

    await watch.aclose()
    await lifecycler.stop()
    assert await written(kv) is None
