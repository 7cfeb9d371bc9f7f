"""An ingester behaves the same over gRPC as locally; failed calls report a reason."""

import asyncio
import contextlib
import gc
import shutil
from pathlib import Path

import grpc
import numpy as np
import pytest
from fakes.certificates import Authority
from fakes.ingesters import (
    FakeIngester,
    batch_of,
    following,
    group_of,
    read_all,
    rows_of,
)
from fakes.served import served, served_leaves
from fakes.wires import Wire

from loki_py.base.runtime.clock import ManualClock, SystemClock
from loki_py.base.runtime.tasks import end_task
from loki_py.cluster.protocols import InstanceLost, PushResult
from loki_py.cluster.replicas.partials import counts_of
from loki_py.cluster.transport import grpc_names as names
from loki_py.cluster.transport import pool as pool_module
from loki_py.cluster.transport import tail_calls
from loki_py.cluster.transport.grpc_calls import error_of_call
from loki_py.cluster.transport.grpc_client import CallerIdentity
from loki_py.cluster.transport.grpc_names import RECONNECT_MS_MIN
from loki_py.cluster.transport.ingester_calls import IngesterCalls
from loki_py.cluster.transport.network import TcpNetwork
from loki_py.cluster.transport.pool import POLL_NS, IngesterPool
from loki_py.config.grpc_schema import IngesterClientConfig, ServerTlsConfig
from loki_py.errors import (
    LimitExceeded,
    NotReady,
    TenantInvalid,
    Unavailable,
    UnknownVersion,
    ValidationFailed,
)
from loki_py.model.group_batch import PushKind
from loki_py.model.labels import LabelSet
from loki_py.model.matchers import Matcher, MatchType
from loki_py.ring.desc import InstanceDesc, InstanceState, Placement
from loki_py.scan.prefilter import Prefilter
from loki_py.scan.spec import Columns, ReadStats, Scan, Skipped
from loki_py.wire.messages import ColumnsDesc, FlushRequest, ReadRequest

A, B = {"app": "a"}, {"app": "b", "env": 'x"\n'}
EVERY_APP = (Matcher("app", MatchType.REGEXP, ".+"),)


def read_of(tenant, session):
    return ReadRequest(tenant, session, 0, ColumnsDesc.of(Columns()), None)


def scan_of(*, columns=None, literals=(), matchers=EVERY_APP):
    prefilter = Prefilter.of_literals(*literals)
    return Scan(matchers, 0, 1_000, columns or Columns(), prefilter=prefilter)


async def test_pushed_batch_arrives_as_it_was_sent():
    """Streams, timestamps, lines and metadata are the same."""
    ingester = FakeIngester()
    sent = batch_of(
        [(A, 1, "one"), (B, 2, "zwei ü\n"), (A, 3, "")],
        metadata={"trace": ["t", None, ""]},
    )
    async with served(ingester) as (client, _):
        await client.push(group_of("t", sent))

    assert ingester.held("t") == rows_of(sent)
    arrived = ingester.batches[0][1]
    assert arrived.metadata["trace"].to_pylist() == ["t", None, ""]


async def test_chunks_of_a_leaving_ingester_arrive_like_a_push():
    ingester = FakeIngester()
    ingester.result = PushResult({1: LimitExceeded("too many streams")})
    rows = batch_of([(A, 1, "a"), (B, 2, "b")])
    async with served(ingester) as (client, _):
        response = await client.push(group_of("t", rows, PushKind.HANDOVER))

    assert list(response.rejected) == [1]
    assert isinstance(response.rejected[1], LimitExceeded)
    assert [(t, rows_of(batch)) for t, batch in ingester.taken_over] == [
        ("t", rows_of(rows))
    ]


@pytest.mark.parametrize("error", [ValidationFailed("no"), NotReady("leaving")])
async def test_errors_of_the_ingester_are_raised_in_the_client(error):
    """An error keeps its class, message and status."""
    ingester = FakeIngester()
    ingester.error = error
    async with served(ingester) as (client, _):
        with pytest.raises(type(error), match=str(error)) as raised:
            await client.push(group_of("t", batch_of([(A, 1, "a")])))

    assert raised.value.status == error.status


async def test_unexpected_error_is_reported_as_internal_error():
    """The error's details appear only in the server's log."""
    ingester = FakeIngester()
    ingester.error = ZeroDivisionError("secret")
    async with served(ingester) as (client, _):
        with pytest.raises(Exception, match="internal error") as raised:
            await client.series("t", (), start_ns=0, end_ns=1)

    assert "secret" not in str(raised.value)


async def test_ingester_with_a_slow_handshake_is_reached():
    """A process that has just started is busy, so calls wait instead of failing."""
    ingester = FakeIngester()
    async with served(ingester) as (_, server):
        wire = Wire(server.port)
        wire.cut()
        pool = IngesterPool(
            IngesterClientConfig(),
            network=TcpNetwork(),
            clock=SystemClock(),
            caller=CallerIdentity(Placement(3)),
        )
        address = f"127.0.0.1:{wire.port}"
        client = pool.peer_of(InstanceDesc("i-1", address, InstanceState.ACTIVE))
        push = asyncio.create_task(client.push(group_of("t", batch_of([(A, 1, "a")]))))
        done, _ = await asyncio.wait([push], timeout=3 * RECONNECT_MS_MIN / 1000)
        await asyncio.to_thread(wire.heal)

        assert not done
        await push
        await pool.stop()
        await asyncio.to_thread(wire.stop)
    assert len(ingester.batches) == 1


async def test_selection_is_read_fragment_by_fragment():
    """Remote fragments have the same rows, time bounds, origins and covered packs."""
    ingester = FakeIngester()
    ingester.packs_covered = frozenset({"t/packs/1"})
    for start in (0, 100):
        await ingester.push(
            group_of("t", batch_of([(A, start + 1, "one"), (B, start + 2, "two")]))
        )
    await ingester.push(group_of("other", batch_of([(A, 5, "not yours")])))
    async with served(ingester) as (client, _):
        found = await client.select("t", scan_of())
        stats = ReadStats()
        rows = await asyncio.to_thread(read_all, found, Columns(), stats)

    assert rows == ingester.held("t")
    assert found.packs_covered == {"t/packs/1"}
    assert [fragment.origin for fragment in found.fragments] == [
        "i-1/head/0",
        "i-1/head/1",
    ]
    assert [(fragment.min_ns, fragment.max_ns) for fragment in found.fragments] == [
        (1, 2),
        (101, 102),
    ]
    assert found.fragments[0].runs.min_ns.tolist() == [1, 2]
    assert stats.head_rows == 4


@pytest.mark.parametrize("rows", [[], [(A, 1, "one")]])
async def test_counts_of_skipped_chunks_reach_the_client(rows):
    """The selection is tested both with and without fragments to read."""
    ingester = FakeIngester()
    ingester.skipped = Skipped(outside_time=3, other_streams=4)
    if rows:
        await ingester.push(group_of("t", batch_of(rows)))
    async with served(ingester) as (client, _):
        found = await client.select("t", scan_of())

    assert found.skipped == ingester.skipped


def test_unknown_skip_reasons_of_a_newer_peer_are_ignored():
    counts = {"other_streams": 2, "not_known_yet": 3}

    assert counts_of(Skipped, counts) == Skipped(other_streams=2)


@pytest.mark.parametrize("rows", [[], [(A, 1, "one")]])
async def test_missing_data_warnings_reach_the_client(rows):
    """The selection is tested both with and without fragments to read."""
    ingester = FakeIngester()
    ingester.missing = ("block 7 is set aside",)
    if rows:
        await ingester.push(group_of("t", batch_of(rows)))
    async with served(ingester) as (client, _):
        found = await client.select("t", scan_of())

    assert len(found.fragments) == len(rows)
    assert found.missing == ("block 7 is set aside",)


async def test_fragment_larger_than_a_message_is_read_completely():
    """The fragment's rows arrive in batches below the message size limit."""
    ingester = FakeIngester()
    rows = [(A, n, f"{n:>100000}") for n in range(120)]
    await ingester.push(group_of("t", batch_of(rows)))
    async with served(ingester, client={"remote_timeout": 10**10}) as (client, _):
        found = await client.select("t", scan_of())
        got = await asyncio.to_thread(read_all, found, Columns(), ReadStats())

    assert got == ingester.held("t")


async def test_lines_that_fail_the_prefilter_are_not_sent():
    """Line filters are applied on the ingester."""
    ingester = FakeIngester()
    await ingester.push(group_of("t", batch_of([(A, 1, "a needle"), (A, 2, "hay")])))
    async with served(ingester) as (client, _):
        found = await client.select("t", scan_of(literals=("needle",)))
        stats = ReadStats()
        rows = await asyncio.to_thread(read_all, found, Columns(), stats)

    assert [line for _, _, line in rows] == ["a needle"]
    assert stats.head_rows == 2


async def test_columns_that_are_not_wanted_are_not_sent():
    ingester = FakeIngester()
    await ingester.push(group_of("t", batch_of([(A, 1, "a")], metadata={"m": ["1"]})))
    times = Columns(line=False, metadata=frozenset())
    async with served(ingester) as (client, _):
        found = await client.select("t", scan_of(columns=times))
        batch = await asyncio.to_thread(found.fragments[0].read, times, ReadStats())

    assert batch.line is None
    assert batch.metadata == {}


async def test_session_ends_when_its_fragments_are_garbage_collected():
    """The ingester frees the memory as soon as the query is over."""
    ingester = FakeIngester()
    await ingester.push(group_of("t", batch_of([(A, 1, "a")])))
    async with served(ingester) as (client, server):
        found = await client.select("t", scan_of())
        assert server._calls[0].sessions.size == 1
        del found
        gc.collect()
        async with asyncio.timeout(30):
            while server._calls[0].sessions.size:  # noqa: ASYNC110  # no event for it
                await asyncio.sleep(0.001)


async def test_idle_sessions_end_without_another_query(monkeypatch):
    """A reader may die, and its session keeps deleted block files on the disk."""
    monkeypatch.setattr("loki_py.cluster.replicas.serving.IDLE_S_MAX", 0.05)
    monkeypatch.setattr("loki_py.cluster.replicas.serving.EXPIRY_CHECK_S", 0.01)
    ingester = FakeIngester()
    await ingester.push(group_of("t", batch_of([(A, 1, "a")])))
    async with served(ingester) as (client, server), asyncio.timeout(30):
        for _ in range(2):
            found = await client.select("t", scan_of())
            while server._calls[0].sessions.size:  # noqa: ASYNC110  # no event for it
                await asyncio.sleep(0.001)
            session = found.fragments[0].selection.header.session
            with pytest.raises(Unavailable, match="select again"):
                await client.fetch("Read", read_of("t", session), b"")


async def test_session_of_another_tenant_is_refused():
    """Knowing a session's id does not let another tenant read the session."""
    ingester = FakeIngester()
    await ingester.push(group_of("t", batch_of([(A, 1, "a")])))
    async with served(ingester) as (client, _):
        found = await client.select("t", scan_of())
        session = found.fragments[0].selection.header.session
        with pytest.raises(TenantInvalid):
            await client.fetch("Read", read_of("other", session), b"")
        with pytest.raises(Unavailable):
            await client.fetch("Read", read_of("t", "no such"), b"")
        del found


async def test_invalid_tenant_is_rejected():
    async with served(FakeIngester()) as (client, _):
        with pytest.raises(TenantInvalid):
            await client.push(group_of("../up", batch_of([(A, 1, "a")])))


async def test_message_of_another_version_is_rejected_with_a_clear_error():
    """A newer peer learns why its message was rejected."""
    async with served(FakeIngester()) as (_, server):
        channel = grpc.aio.insecure_channel(f"127.0.0.1:{server.port}")
        call = channel.unary_unary(names.method_of("PushGroup"))
        with pytest.raises(grpc.aio.AioRpcError) as refused:
            await call(b"LP\x02\x00\x00\x00\x00\x00")
        await channel.close()

    assert refused.value.details() == "message has version 2; supported is 1"
    error = error_of_call("i-1", refused.value)
    assert isinstance(error, Unavailable)
    assert str(error) == refused.value.details()
    assert UnknownVersion.__name__ in str(refused.value.trailing_metadata())


async def test_call_to_a_hanging_ingester_times_out():
    """A call ends within its deadline, whatever the other side does."""
    ingester = FakeIngester()
    ingester.hangs = True
    async with served(ingester, client={"remote_timeout": 50_000_000}) as (client, _):
        with pytest.raises(InstanceLost, match="timed out"):
            await client.push(group_of("t", batch_of([(A, 1, "a")])))


async def test_call_to_an_unreachable_ingester_raises_instance_lost():
    pool = IngesterPool(
        IngesterClientConfig(),
        network=TcpNetwork(),
        clock=SystemClock(),
        caller=CallerIdentity(Placement(3)),
    )
    await pool.start()
    gone = InstanceDesc("i-9", "127.0.0.1:1", InstanceState.ACTIVE)
    with pytest.raises(InstanceLost, match="ingester i-9: unreachable"):
        await pool.peer_of(gone).series("t", (), start_ns=0, end_ns=1)
    await pool.stop()


async def test_full_pool_closes_the_least_recently_used_client(monkeypatch):
    """A client that was used again in the meantime is retained."""
    monkeypatch.setattr(pool_module, "CLIENTS_MAX", 2)
    pool = IngesterPool(
        IngesterClientConfig(),
        network=TcpNetwork(),
        clock=SystemClock(),
        caller=CallerIdentity(Placement(3)),
    )
    await pool.start()
    members = [
        InstanceDesc(f"i-{n}", f"127.0.0.1:{n}", InstanceState.ACTIVE)
        for n in (1, 2, 3)
    ]

    first, second = pool.peer_of(members[0]), pool.peer_of(members[1])
    assert pool.peer_of(members[0]) is first
    pool.peer_of(members[2])

    assert pool.peer_of(members[0]) is first
    assert pool.peer_of(members[1]) is not second
    await pool.stop()


async def test_read_from_a_stopped_instance_names_it_in_the_error():
    """The query needs the instance id to retry without that instance."""
    ingester = FakeIngester()
    await ingester.push(group_of("t", batch_of([(A, 1, "a")])))
    async with served(ingester) as (client, server):
        found = await client.select("t", scan_of())
        await server._server.stop(0)
        with pytest.raises(InstanceLost) as lost:
            await asyncio.to_thread(found.fragments[0].read, Columns(), ReadStats())

    assert lost.value.instance_id == "i-1"


async def test_series_and_flush_calls_reach_the_ingester():
    ingester = FakeIngester()
    await ingester.push(group_of("t", batch_of([(A, 1, "a"), (B, 2, "b")])))
    ingester.missing = ("a file is damaged",)
    async with served(ingester) as (client, _):
        found, warnings = await client.series("t", EVERY_APP, start_ns=0, end_ns=9)
        none, _ = await client.series("nobody", EVERY_APP, start_ns=0, end_ns=9)
        await client.flush()

    assert list(found) == [LabelSet.of(A), LabelSet.of(B)]
    assert list(none) == []
    assert warnings == ["a file is damaged"]
    assert ingester.flushed == 1


async def test_flush_continues_when_its_call_is_cancelled():
    """A cancelled flush would leave its threads running while a second flush starts."""
    ingester, began, gate = FakeIngester(), asyncio.Event(), asyncio.Event()
    ended = asyncio.get_running_loop().create_future()

    async def flush():
        began.set()
        try:
            await gate.wait()
        finally:
            ended.set_result(gate.is_set())

    ingester.flush = flush
    call = asyncio.create_task(
        IngesterCalls(ingester, leaves=served_leaves()).flush(FlushRequest(), b"")
    )
    await began.wait()

    await end_task(call)
    gate.set()

    assert await ended


async def test_health_check_reports_serving():
    async with served(FakeIngester()) as (_, server):
        channel = grpc.aio.insecure_channel(f"127.0.0.1:{server.port}")
        check = channel.unary_unary("/grpc.health.v1.Health/Check")

        assert await check(b"") == b"\x08\x01"
        await channel.close()


ONLY_A = (Matcher("app", MatchType.EQUAL, "a"),)


async def until_closed(tail):
    async with asyncio.timeout(30):
        while not tail.closed:  # noqa: ASYNC110  # no event for it
            await asyncio.sleep(0.001)


async def test_tail_gets_entries_and_drops_until_it_is_closed():
    ingester = FakeIngester()
    one, two = batch_of([(A, 1, "one")]), batch_of([(B, 2, "two"), (A, 3, "three")])
    async with served(ingester) as (client, _):
        tail, found = following(client, EVERY_APP), []
        await tail.begun()
        [remote] = ingester.tails
        remote.deliver(one, two)
        remote.deliver(dropped=(one,), dropped_count=5)
        while not (found and found[-1].dropped):
            found.append(await tail.poll())
        tail.close()
        await until_closed(remote)

    assert remote.tenant == "t"
    assert [rows_of(b) for each in found for b in each.batches] == [
        rows_of(one),
        rows_of(two),
    ]
    assert sum(each.dropped_count for each in found) == 5
    assert rows_of(found[-1].dropped[0]) == rows_of(one)


async def test_selectors_of_a_tail_can_change():
    ingester = FakeIngester()
    async with served(ingester) as (client, _):
        tail = following(client, EVERY_APP)
        await tail.begun()
        tail.follow([EVERY_APP, ONLY_A])
        await tail.begun()

        assert [s for each in ingester.tails for s in each.selectors] == [
            EVERY_APP,
            ONLY_A,
        ]
        tail.close()


async def test_poll_brings_the_known_hashes_and_ends_even_without_entries(monkeypatch):
    monkeypatch.setattr(tail_calls, "POLL_WAIT_S", 0.001)
    ingester = FakeIngester()
    async with served(ingester) as (client, _):
        await (tail := following(client)).begun()

        assert not (await tail.poll(np.array([7, 9], np.uint64))).batches
        assert ingester.tails[0].known[0].tolist() == [7, 9]


async def test_subscription_that_is_not_polled_ends_and_is_not_resumed(monkeypatch):
    monkeypatch.setattr(tail_calls, "IDLE_S_MAX", 0.001)
    ingester = FakeIngester()
    async with served(ingester) as (client, _):
        await (tail := following(client)).begun()
        await until_closed(ingester.tails[0])

        for call in (tail.poll, tail.begun):
            with pytest.raises(Unavailable, match="has ended"):
                await call()


async def test_subscription_belongs_to_its_tenant():
    async with served(FakeIngester()) as (client, _):
        await (tail := following(client)).begun()
        tail._tenant = "other"

        with pytest.raises(TenantInvalid):
            await tail.poll()


async def test_tail_of_a_stopped_instance_raises_instance_lost():
    async with served(FakeIngester()) as (client, server):
        tail = following(client, EVERY_APP)
        await tail.begun()
        await server._server.stop(0)
        with pytest.raises(InstanceLost):
            await tail.poll()
        tail.close()


@pytest.mark.parametrize(
    ("name", "found"), [(None, ["app", "env"]), ("app", ["a", "b"])]
)
async def test_labels_are_listed(name, found):
    ingester = FakeIngester()
    await ingester.push(group_of("t", batch_of([(A, 1, ""), (B, 2, "")])))
    async with served(ingester) as (client, _):
        listed = await client.labels("t", EVERY_APP, name=name, start_ns=0, end_ns=9)

    assert sorted(listed.value) == found


@pytest.fixture
def tls_files(tmp_path):
    """Return TLS settings for a server, a trusted client and an untrusted client."""
    ours, theirs = Authority(tmp_path, "ours"), Authority(tmp_path, "theirs")
    server_cert, server_key = ours.issue("server")
    server = ServerTlsConfig(
        cert_file=str(server_cert),
        key_file=str(server_key),
        client_auth_type="RequireAndVerifyClientCert",
        client_ca_file=str(ours.file),
    )

    def client_of(authority):
        cert, key = authority.issue(f"client-of-{authority.name}")
        config = {
            "tls_enabled": True,
            "tls_ca_path": str(ours.file),
            "tls_cert_path": str(cert),
            "tls_key_path": str(key),
            "tls_server_name": "localhost",
        }
        return {"grpc_client_config": config}

    return server, client_of(ours), client_of(theirs)


async def test_peers_with_a_trusted_certificate_are_served(tls_files):
    server_tls, known, _ = tls_files
    ingester = FakeIngester()
    async with served(ingester, client=known, tls=server_tls) as (client, _):
        await client.push(group_of("t", batch_of([(A, 1, "a")])))

    assert len(ingester.held("t")) == 1


@pytest.mark.parametrize("who", ["stranger", "nobody"])
async def test_peers_without_a_trusted_certificate_are_rejected(tls_files, who):
    """Mutual TLS rejects both plaintext and certificates of another CA."""
    server_tls, _, stranger = tls_files
    client = stranger if who == "stranger" else None
    ingester = FakeIngester()
    async with served(ingester, client=client, tls=server_tls) as (client_of, _):
        with pytest.raises(InstanceLost):
            await client_of.push(group_of("t", batch_of([(A, 1, "a")])))

    assert ingester.held("t") == []


def trust_too(file, name):
    """Append the CA certificates in the sibling file `name` to `file`."""
    file.write_bytes(file.read_bytes() + file.with_name(name).read_bytes())


async def test_rotated_certificates_are_picked_up_by_both_sides(tls_files):
    """No restart is needed; a certificate that does not match its key is not used."""
    server_tls, known, stranger = tls_files
    trusted, untrusted = (each["grpc_client_config"] for each in (known, stranger))
    ingester, clock = FakeIngester(), ManualClock()
    settings = IngesterClientConfig.model_validate(known)
    async with served(ingester, tls=server_tls) as (_, server):
        pool = IngesterPool(
            settings,
            network=TcpNetwork(),
            clock=clock,
            caller=CallerIdentity(Placement(3)),
        )
        await pool.start()
        address = f"127.0.0.1:{server.port}"
        instance = InstanceDesc("i-1", address, InstanceState.ACTIVE)
        first = pool.peer_of(instance)
        await first.push(group_of("t", batch_of([(A, 1, "a")])))

        shutil.copy(untrusted["tls_cert_path"], trusted["tls_cert_path"])
        clock.advance(POLL_NS)
        assert pool.peer_of(instance) is first
        shutil.copy(untrusted["tls_key_path"], trusted["tls_key_path"])
        clock.advance(POLL_NS)
        with pytest.raises(InstanceLost):
            await pool.peer_of(instance).push(group_of("t", batch_of([(A, 2, "b")])))

        trust_too(Path(server_tls.client_ca_file), "theirs.pem")
        clock.advance(POLL_NS)
        await pool.peer_of(instance).push(group_of("t", batch_of([(A, 3, "c")])))
        await pool.stop()

    assert len(ingester.held("t")) == 2


@contextlib.asynccontextmanager
async def replaced(ingester):
    """Yield a client of an instance, and a function that closes its channel."""
    async with served(ingester) as (_, server):
        pool = IngesterPool(
            IngesterClientConfig(),
            network=TcpNetwork(),
            clock=SystemClock(),
            caller=CallerIdentity(Placement(3)),
        )
        address = f"127.0.0.1:{server.port}"
        client = pool.peer_of(InstanceDesc("i-1", address, InstanceState.ACTIVE))
        yield client, pool.stop


@pytest.mark.parametrize(
    "ask",
    [
        lambda client: client.push(group_of("t", batch_of([(A, 1, "a")]))),
        lambda client: client.select("t", scan_of()),
        lambda client: client.series("t", (), start_ns=0, end_ns=1),
    ],
    ids=["push", "select", "series"],
)
async def test_client_of_a_replaced_process_raises_instance_lost(ask):
    """A caller with a stale client must try other replicas, not fail internally."""
    async with replaced(FakeIngester()) as (client, close):
        await close()

        with pytest.raises(InstanceLost, match="i-1"):
            await ask(client)


async def test_call_ended_by_a_closed_connection_raises_instance_lost():
    """A closed connection must not be mistaken for a cancelled task."""
    ingester = FakeIngester()
    ingester.hangs = True
    async with replaced(ingester) as (client, close):
        push = asyncio.create_task(client.push(group_of("t", batch_of([(A, 1, "a")]))))
        await asyncio.wait([push], timeout=0.05)
        await close()

        with pytest.raises(InstanceLost, match="i-1"):
            await push
