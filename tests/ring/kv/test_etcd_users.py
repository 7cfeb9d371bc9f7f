"""Connections to a real etcd: users that change, a restore, TLS and proxies."""

import asyncio
from contextlib import suppress

import pytest
from aetcd import rpc
from fakes.certificates import Authority
from fakes.etcd_server import EtcdServer

from loki_py.config.certificates import read_client_files
from loki_py.config.ring_schema import EtcdConfig
from loki_py.ring.kv.abc import KvUnavailable
from loki_py.ring.kv.etcd import EtcdKv

pytestmark = pytest.mark.slow


class Root:
    """An etcd administrator with a separate channel."""

    def __init__(self, endpoint):
        self._kv = EtcdKv(
            EtcdConfig(endpoints=(endpoint,), username="root", password="r")
        )

    async def auth_call(self, method, **fields):
        request = getattr(rpc, f"Auth{method.removeprefix('Auth')}Request")(**fields)
        await self._kv.call(
            lambda channel, metadata: getattr(rpc.AuthStub(channel), method)(
                request, metadata=metadata
            )
        )

    async def close(self):
        await self._kv.close()


@pytest.fixture
def etcd(tmp_path):
    """Yield a server that issues signed tokens (JWT), which name their user."""
    key = tmp_path / "key"
    key.write_bytes(b"k" * 32)
    server = EtcdServer(tmp_path, f"--auth-token=jwt,priv-key={key},sign-method=HS256")
    server.start()
    yield server
    server.stop()


async def first_listing(kv):
    async with asyncio.timeout(60):
        while True:
            with suppress(KvUnavailable):
                return await kv.read("/")
            await asyncio.sleep(0.1)


async def test_client_keeps_working_when_etcd_users_change(etcd):
    """Calls succeed before and after enabling authentication and adding a user."""
    root = Root(etcd.endpoint)
    kv = EtcdKv(EtcdConfig(endpoints=(etcd.endpoint,), username="root", password="r"))

    await kv.write({"/a": b"off"})
    await root.auth_call("UserAdd", name="root", password="r")
    await root.auth_call("UserGrantRole", user="root", role="root")
    await root.auth_call("AuthEnable")
    await kv.write({"/a": b"on"})
    await root.auth_call("UserAdd", name="other", password="o")
    await kv.write({"/a": b"changed"})

    assert (await kv.read("/")).entries["/a"].value == b"changed"
    await kv.close()
    await root.close()


async def test_client_logs_in_again_after_a_restore_from_before_its_token(
    tmp_path, request
):
    """etcd's simple tokens name a position in its log, for which a call waits."""
    etcd = EtcdServer(tmp_path, "--bcrypt-cost=4")
    etcd.start()
    request.addfinalizer(etcd.stop)
    root = Root(etcd.endpoint)
    await root.auth_call("UserAdd", name="root", password="r")
    await root.auth_call("UserGrantRole", user="root", role="root")
    await root.auth_call("AuthEnable")
    await root.close()
    snapshot = etcd.snapshot()
    login = {"username": "root", "password": "r", "call_ns_max": 3 * 10**9}
    kv = EtcdKv(EtcdConfig(endpoints=(etcd.endpoint,), **login))
    for _ in range(50):
        await kv.write({"/a": b"later"})
    await kv.close()
    await kv.read("/")

    etcd.restore(snapshot)

    assert (await first_listing(kv)).entries == {}
    await kv.close()


async def test_authority_of_the_system_is_trusted_beside_those_of_grpc(
    tmp_path, request, monkeypatch
):
    authority = Authority(tmp_path)
    certificate, key = authority.issue("etcd")
    etcd = EtcdServer(
        tmp_path, f"--cert-file={certificate}", f"--key-file={key}", scheme="https"
    )
    etcd.start()
    request.addfinalizer(etcd.stop)
    monkeypatch.delenv("GRPC_DEFAULT_SSL_ROOTS_FILE_PATH", raising=False)
    monkeypatch.setenv("SSL_CERT_FILE", str(authority.file))
    monkeypatch.setenv("SSL_CERT_DIR", str(tmp_path))
    config = EtcdConfig(
        endpoints=(etcd.endpoint,), tls_enabled=True, tls_server_name="localhost"
    )
    kv = EtcdKv(config)

    found = await first_listing(kv)

    assert found.revision > 0
    assert read_client_files(config, ())[0].count(b"BEGIN CERTIFICATE") > 50
    await kv.close()


async def test_http_proxy_variables_are_ignored_for_etcd(etcd, monkeypatch):
    for name in ("http_proxy", "grpc_proxy", "https_proxy"):
        monkeypatch.setenv(name, "http://127.0.0.1:9")
    for name in ("no_proxy", "NO_PROXY", "no_grpc_proxy"):
        monkeypatch.delenv(name, raising=False)
    kv = EtcdKv(EtcdConfig(endpoints=(etcd.endpoint,)))

    assert await kv.write({"/a": b"b"}) > 0
    await kv.close()
