"""Rings on a real etcd that is killed, frozen, wiped and cut off."""

import asyncio
import contextlib
import subprocess
import time
from functools import partial

import pytest
import pytest_asyncio
from aetcd import rpc
from fakes import waiting
from fakes.certificates import Authority
from fakes.etcd_server import EtcdServer
from fakes.forwarder import Forwarder
from fakes.required import require

from loki_py.base.runtime.clock import SystemClock
from loki_py.config.ring_schema import EtcdConfig
from loki_py.ring.desc import InstanceState
from loki_py.ring.kv.abc import KvUnavailable
from loki_py.ring.kv.etcd import EtcdKv
from loki_py.ring.lifecycler import Lifecycler
from loki_py.ring.settings import OwnInstance, RingSettings
from loki_py.ring.tokens import shares_of
from loki_py.ring.watcher import RingWatcher

eventually = partial(waiting.eventually, seconds=60)

pytestmark = pytest.mark.slow

NS_PER_S = 1_000_000_000
CALL_NS_MAX = NS_PER_S
RING = RingSettings(
    "ingester",
    heartbeat_period_ns=NS_PER_S // 5,
    heartbeat_timeout_ns=2 * NS_PER_S,
    full_read_period_ns=NS_PER_S,
)
CLOCK = SystemClock()
UNTIL_S_MAX = 60


@pytest.fixture
def etcd(tmp_path):
    server = EtcdServer(tmp_path)
    server.start()
    yield server
    server.stop()


class Cluster:
    """Instances and watchers, each with a connection of its own."""

    def __init__(self, endpoint):
        self.endpoint = endpoint
        self._running = []
        self._stores = []

    def store(self):
        kv = EtcdKv(EtcdConfig(endpoints=(self.endpoint,), call_ns_max=CALL_NS_MAX))
        self._stores.append(kv)
        return kv

    async def instance(self, name, path=None):
        own = OwnInstance(name, f"{name}:9095", tokens_count=16)
        lifecycler = Lifecycler(self.store(), RING, own, clock=CLOCK, tokens_path=path)
        await self.run(lifecycler)
        lifecycler.join()
        return lifecycler

    async def watcher(self):
        return await self.run(RingWatcher(self.store(), RING, clock=CLOCK))

    async def run(self, service):
        await service.start()
        self._running.append(service)
        return service

    async def crash(self, lifecycler):
        """Stop a lifecycler as `kill -9` would, without deregistering it."""
        self._running.remove(lifecycler)
        lifecycler._task.cancel()

    async def stop(self):
        while self._running:
            await self._running.pop().stop()
        while self._stores:
            await self._stores.pop().close()


@pytest_asyncio.fixture
async def cluster(etcd):
    made = Cluster(etcd.endpoint)
    yield made
    await made.stop()


async def stays(condition, seconds):
    deadline_s = time.monotonic() + seconds
    while time.monotonic() < deadline_s:
        assert condition()
        await asyncio.sleep(0.02)


def names_in(watcher):
    return [i.instance_id for i in watcher.writable()]


async def joined(watcher, *instances):
    """Wait until the instances are ready and the watcher sees them.

    Both checks are needed: a watcher may see a write before the writer gets its
    response.
    """
    await eventually(
        lambda: (
            not any(each.reason_not_ready() for each in instances)
            and names_in(watcher) == sorted(i.desc.instance_id for i in instances)
        )
    )


async def test_watcher_sees_instances_join_and_leave(cluster):
    watcher = await cluster.watcher()
    a, b = await cluster.instance("a"), await cluster.instance("b")

    await joined(watcher, a, b)
    a.leave()
    await eventually(lambda: names_in(watcher) == ["b"])
    assert watcher.ring.instances["a"].state is InstanceState.LEAVING


async def test_crashed_instance_becomes_unhealthy_and_is_forgotten(cluster):
    watcher = await cluster.watcher()
    a, b = await cluster.instance("a"), await cluster.instance("b")
    await joined(watcher, a, b)

    await cluster.crash(a)

    await eventually(lambda: names_in(watcher) == ["b"])
    await eventually(lambda: set(watcher.ring.instances) == {"b"})


async def test_entry_of_a_crashed_instance_expires_with_its_lease(cluster):
    watcher, a = await cluster.watcher(), await cluster.instance("a")
    await joined(watcher, a)
    kv = cluster.store()
    listing = await kv.read(RING.instances_prefix)
    await cluster.crash(a)

    seen = []
    watch = kv.watch(RING.instances_prefix, after_revision=listing.revision)
    async with asyncio.timeout(UNTIL_S_MAX):
        async for changes in watch:
            seen.extend(changes)
            if seen and seen[-1].entry is None:
                break
    await watch.aclose()

    assert seen[-1].key == RING.instance_key("a")


async def test_instance_cut_off_from_etcd_stays_ready_and_rejoins_later(cluster, etcd):
    """The watcher forgets the instance meanwhile; it rejoins with the same tokens."""
    wire = Forwarder(etcd.port)
    await wire.open()
    watcher, b = await cluster.watcher(), await cluster.instance("b")
    cluster.endpoint = wire.endpoint
    a = await cluster.instance("a")
    await joined(watcher, a, b)
    tokens = a.desc.tokens

    await wire.cut()
    await eventually(lambda: set(watcher.ring.instances) == {"b"})
    assert a.reason_not_ready() is None
    await wire.open()

    await joined(watcher, a, b)
    assert watcher.ring.instances["a"].tokens == tokens
    await cluster.stop()
    await wire.cut()


async def test_five_instances_that_join_at_once_share_the_ring_evenly(cluster):
    """Each instance chooses tokens from a ring that includes all earlier choices."""
    watcher = await cluster.watcher()

    five = await asyncio.gather(*(cluster.instance(f"i{n}") for n in range(5)))

    await joined(watcher, *five)
    tokens = {i.desc.instance_id: i.desc.tokens for i in five}
    assert len({t for own in tokens.values() for t in own}) == 5 * 16
    assert max(shares_of(tokens).values()) < 0.25


async def test_ring_keeps_working_while_etcd_is_killed(cluster, etcd):
    watcher = await cluster.watcher()
    a, b = await cluster.instance("a"), await cluster.instance("b")
    await joined(watcher, a, b)
    tokens = a.desc.tokens

    etcd.kill()
    await eventually(lambda: watcher.is_unreachable)
    await stays(
        lambda: (
            names_in(watcher) == ["a", "b"]
            and not (a.reason_not_ready() or b.reason_not_ready())
        ),
        2 * RING.lease_s,
    )
    etcd.start()

    await eventually(lambda: not watcher.is_unreachable)
    await stays(lambda: names_in(watcher) == ["a", "b"], 2 * RING.lease_s)
    assert watcher.ring.instances["a"].tokens == tokens == a.desc.tokens


async def test_instances_register_again_after_etcd_loses_its_data(cluster, etcd):
    """The watcher never sees the instances vanish from the ring."""
    watcher = await cluster.watcher()
    instances = [await cluster.instance(name) for name in "abc"]
    await joined(watcher, *instances)
    tokens = {i.desc.instance_id: i.desc.tokens for i in instances}

    etcd.kill()
    etcd.wipe()
    await eventually(lambda: watcher.is_unreachable)
    etcd.start()
    await stays(lambda: names_in(watcher) == ["a", "b", "c"], 2 * RING.lease_s)

    listing = await cluster.store().read(RING.instances_prefix)
    assert len(listing.entries) == 3
    assert {i.desc.instance_id: i.desc.tokens for i in instances} == tokens


async def test_frozen_etcd_blocks_no_call_beyond_its_deadline(cluster, etcd):
    kv = cluster.store()
    await kv.write({"/a": b"1"})
    etcd.pause()

    # etcd stays frozen, so these calls can only end by reaching their deadlines.
    with pytest.raises(KvUnavailable):
        await kv.read("/a")
    with pytest.raises(KvUnavailable):
        await kv.keep_alive(1)
    with pytest.raises(KvUnavailable):
        await anext(kv.watch("/a", after_revision=1))
    etcd.resume()
    assert (await kv.read("/a")).entries["/a"].value == b"1"


async def test_closing_the_connection_fails_calls_that_are_still_connecting(
    cluster, etcd
):
    """A lease renewal that never returned would stop the heartbeats permanently."""
    kv = cluster.store()
    etcd.pause()
    calls = kv.keep_alive(1), kv.read("/a"), anext(kv.watch("/a", after_revision=1))
    ended = asyncio.gather(*calls, return_exceptions=True)
    await asyncio.sleep(0.1)

    await kv.close()

    errors = await asyncio.wait_for(ended, UNTIL_S_MAX)
    assert [type(error) for error in errors] == [KvUnavailable] * 3


@pytest.mark.nightly
async def test_ring_keeps_working_while_etcd_is_frozen(cluster, etcd):
    watcher = await cluster.watcher()
    a = await cluster.instance("a")
    await joined(watcher, a)

    etcd.pause()
    await eventually(lambda: watcher.is_unreachable)
    await stays(lambda: names_in(watcher) == ["a"], 2 * RING.lease_s)
    etcd.resume()

    await eventually(lambda: not watcher.is_unreachable)
    await stays(lambda: names_in(watcher) == ["a"], 2 * RING.lease_s)
    assert a.reason_not_ready() is None


async def test_process_is_not_ready_until_etcd_is_reachable(cluster, etcd):
    # Wait until etcd is up: if it is killed earlier, it stays down.
    await cluster.store().write({"/etcd/is/up": b""})
    etcd.kill()
    watcher, a = await cluster.watcher(), await cluster.instance("a")

    assert "ring is not loaded: etcd at" in watcher.reason_not_ready()
    assert "PENDING: etcd at" in a.reason_not_ready()
    etcd.start()

    await joined(watcher, a)
    assert watcher.reason_not_ready() is None


async def test_restarted_instance_gets_its_tokens_back(cluster, tmp_path):
    path = tmp_path / "tokens.json"
    watcher = await cluster.watcher()
    a = await cluster.instance("a", path)
    await joined(watcher, a)
    await cluster.crash(a)
    await eventually(lambda: not watcher.ring.instances)
    b = await cluster.instance("b")

    again = await cluster.instance("a", path)

    await joined(watcher, again, b)
    assert again.desc.tokens == a.desc.tokens


async def test_next_endpoint_is_used_if_the_first_fails(etcd, tmp_path):
    nobody = EtcdServer(tmp_path / "nobody").endpoint
    endpoints = (nobody, etcd.endpoint)
    kv = EtcdKv(EtcdConfig(endpoints=endpoints, call_ns_max=CALL_NS_MAX))

    with pytest.raises(KvUnavailable):
        await kv.write({"/a": b"1"})

    assert await kv.write({"/a": b"1"})
    await kv.close()


async def test_client_authenticates_and_renews_an_invalid_token(etcd):
    plain = EtcdKv(EtcdConfig(endpoints=(etcd.endpoint,)))
    await plain.write({"/a": b"1"})
    channel, _ = await plain.connected()
    auth = rpc.AuthStub(channel)
    await auth.RoleAdd(rpc.AuthRoleAddRequest(name="root"))
    await auth.UserAdd(rpc.AuthUserAddRequest(name="root", password="secret"))
    await auth.UserGrantRole(rpc.AuthUserGrantRoleRequest(user="root", role="root"))
    await auth.AuthEnable(rpc.AuthEnableRequest())

    with pytest.raises(KvUnavailable):
        await plain.read("/a")
    settings = EtcdConfig(
        endpoints=(etcd.endpoint,), username="root", password="secret"
    )
    kv = EtcdKv(settings)
    assert (await kv.read("/a")).entries["/a"].value == b"1"
    kv._metadata = (("token", "of.yesterday"),)
    assert (await kv.read("/a")).entries["/a"].value == b"1"
    watch = kv.watch("/a", after_revision=1)
    assert await anext(watch) is not None
    await watch.aclose()

    wrong = EtcdKv(
        EtcdConfig(endpoints=(etcd.endpoint,), username="root", password="guess")
    )
    with pytest.raises(KvUnavailable, match="authentication failed"):
        await wrong.read("/a")
    for store in (plain, kv, wrong):
        await store.close()


def make_certificate(folder):
    """Return the paths of a self-signed certificate for 127.0.0.1 and its key."""
    certificate, key = folder / "cert.pem", folder / "key.pem"
    subprocess.run(
        [
            *(require("openssl"), "req", "-x509", "-newkey", "rsa:2048", "-nodes"),
            *("-keyout", key, "-out", certificate, "-days", "2"),
            *("-subj", "/CN=etcd", "-addext", "subjectAltName=IP:127.0.0.1"),
        ],
        check=True,
        capture_output=True,
    )
    return str(certificate), str(key)


async def test_etcd_connection_requires_trusted_certificates_on_both_sides(tmp_path):
    certificate, key = make_certificate(tmp_path)
    server = EtcdServer(
        tmp_path,
        f"--cert-file={certificate}",
        f"--key-file={key}",
        f"--trusted-ca-file={certificate}",
        "--client-cert-auth",
        scheme="https",
    )
    server.start()
    known = EtcdConfig(
        endpoints=(server.endpoint,),
        tls_enabled=True,
        tls_ca_path=certificate,
        tls_cert_path=certificate,
        tls_key_path=key,
    )
    quick = {"call_ns_max": CALL_NS_MAX}
    nameless = {"tls_cert_path": "", "tls_key_path": ""}
    anonymous = known.model_copy(update={**quick, **nameless})
    distrusting = known.model_copy(update={**quick, "tls_ca_path": ""})
    kv = EtcdKv(known)
    await kv.write({"/a": b"1"})
    assert (await kv.read("/a")).entries["/a"].value == b"1"
    await kv.close()

    for settings in (anonymous, distrusting):
        stranger = EtcdKv(settings)
        with pytest.raises(KvUnavailable):
            await stranger.read("/a")
        await stranger.close()
    server.stop()


async def test_renewed_client_certificate_is_used_with_a_single_endpoint(tmp_path):
    authority = Authority(tmp_path)
    served, served_key = authority.issue("server")
    certificate, key = authority.issue("client", days=-0.01)
    options = f"--cert-file={served}", f"--key-file={served_key}", "--client-cert-auth"
    trusted = f"--trusted-ca-file={authority.file}"
    server = EtcdServer(tmp_path, *options, trusted, scheme="https")
    server.start()
    kv = EtcdKv(
        EtcdConfig(
            endpoints=(server.endpoint,),
            tls_enabled=True,
            tls_server_name="localhost",
            tls_ca_path=str(authority.file),
            tls_cert_path=str(certificate),
            tls_key_path=str(key),
        )
    )
    try:
        with pytest.raises(KvUnavailable):
            await kv.read("k")
        authority.issue("client")
        with contextlib.suppress(KvUnavailable):  # the last call on the old channel
            await kv.read("k")

        assert (await kv.read("k")).entries == {}
    finally:
        await kv.close()
        server.stop()
