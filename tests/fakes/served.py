"""Serve an ingester through a real gRPC server in the test process."""

import contextlib

from prometheus_client import CollectorRegistry

from loki_py.base.runtime.clock import SystemClock
from loki_py.cluster.transport.grpc_client import CallerIdentity
from loki_py.cluster.transport.grpc_names import CALLS_VERSION
from loki_py.cluster.transport.grpc_server import GrpcServer
from loki_py.cluster.transport.ingester_calls import IngesterCalls
from loki_py.cluster.transport.network import TcpNetwork
from loki_py.cluster.transport.pool import IngesterPool
from loki_py.config.grpc_schema import IngesterClientConfig
from loki_py.config.schema import ServerConfig
from loki_py.querier.exec.executor import QueryExecutor
from loki_py.querier.exec.served import ServedLeaves
from loki_py.querier.memory import QueryMemory
from loki_py.ring.desc import InstanceDesc, InstanceState, Placement


def served_leaves():
    executor = QueryExecutor(threads_count=2, concurrent_max=1, outstanding_max=1)
    return ServedLeaves(executor, QueryMemory())


@contextlib.asynccontextmanager
async def served(
    ingester,
    *,
    client=None,
    tls=None,
    name="i-1",
    callee=None,
    stamp=None,
    grace_s=0,
    calls_max=1_000,
    **entry,
):
    """Serve the ingester over gRPC; yield a client for it, and the server.

    `entry` sets fields of the ingester's ring entry, from which the client is built.
    """
    entry.setdefault("reads", {"calls": CALLS_VERSION})
    calls = IngesterCalls(ingester, leaves=served_leaves())
    given = ServerConfig(
        grpc_listen_port=0,
        grpc_calls_max=calls_max,
        grpc_message_bytes_max=4 << 20,
        **({"grpc_tls_config": tls} if tls else {}),
    )
    server = GrpcServer(
        given,
        lambda: None,
        calls,
        network=TcpNetwork(),
        registry=CollectorRegistry(),
        callee=callee,
        grace_s=grace_s,
    )
    await server.start()
    settings = {"grpc_client_config": {"max_recv_msg_size": 4 << 20}}
    config = IngesterClientConfig.model_validate(settings | (client or {}))
    pool = IngesterPool(
        config,
        network=TcpNetwork(),
        clock=SystemClock(),
        caller=CallerIdentity(Placement(3), lambda: stamp),
    )
    await pool.start()
    address = f"127.0.0.1:{server.port}"
    try:
        yield (
            pool.peer_of(InstanceDesc(name, address, InstanceState.ACTIVE, **entry)),
            server,
        )
    finally:
        await pool.stop()
        await server.stop()
