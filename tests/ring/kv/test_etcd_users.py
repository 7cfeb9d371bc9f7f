"""Authentication against a real etcd whose users change while a client is connected."""

import pytest
from aetcd import rpc
from fakes.etcd_server import EtcdServer

from loki_py.config.ring_schema import EtcdConfig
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


async def test_http_proxy_variables_are_ignored_for_etcd(etcd, monkeypatch):
    for name in ("http_proxy", "grpc_proxy", "https_proxy"):
        monkeypatch.setenv(name, "http://127.0.0.1:9")
    for name in ("no_proxy", "NO_PROXY", "no_grpc_proxy"):
        monkeypatch.delenv(name, raising=False)
    kv = EtcdKv(EtcdConfig(endpoints=(etcd.endpoint,)))

    assert await kv.write({"/a": b"b"}) > 0
    await kv.close()
